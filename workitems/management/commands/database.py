"""`fencewatch database`: add more databases to an installation, and see whether they agree."""

import os
import re
from argparse import ArgumentParser
from typing import Any

import psycopg
from django.core.management import call_command
from django.core.management.base import CommandError
from django.db import connections
from psycopg.conninfo import make_conninfo

from fencewatch.workitems.cluster.sharding import joining, metadata_sync, permission_expiry
from fencewatch.workitems.conf import databases
from fencewatch.workitems.db import shards
from fencewatch.workitems.db.shards import MAIN
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.maintenance.per_shard import selected
from fencewatch.workitems.management.terminal import PlainCommand
from fencewatch.workitems.onboarding.project import database_setup, environment_file
from fencewatch.workitems.text.times import duration_in

OTHERS = "FENCEWATCH_OTHER_DATABASES"


class Command(PlainCommand):
    help = (
        "Add more databases, list them, and give all of them the same people, rights and job types (as the owner role)."
    )
    requires_system_checks: list[str] = []

    def add_arguments(self, parser: ArgumentParser) -> None:
        verbs = parser.add_subparsers(dest="verb", required=True)
        add = verbs.add_parser("add", help="prepare an empty database for tenants; to repeat it does no harm")
        add.add_argument("name", help="what people call it, such as east")
        add.add_argument("--admin-url", metavar="URL", help="as postgresql://postgres:...@db2:5432/fencewatch")
        add.add_argument(
            "--at", metavar="ADDRESS", help="where programs reach it, as db2:5432/fencewatch (default: as --admin-url)"
        )
        add.add_argument("--print", action="store_true", help="write the script for a DBA, and change no database")
        add.add_argument(
            "--new-passwords", action="store_true", help="replace the passwords of roles that its server has already"
        )
        verbs.add_parser("list", help="list all databases; exits with 1 if one is away, behind or misnamed")
        verbs.add_parser("sync", help="carry people, rights and job types to all databases now")
        limit = verbs.add_parser(
            "limit",
            help="show or set for how long a database honours people's rights without hearing from main",
            description="While main is away, this sets the limit in each database that answers, until main is back.",
        )
        limit.add_argument(
            "--minutes",
            type=duration_in("minutes", example=60),
            help="the new limit, from 5 minutes to 30 days (at first: 60)",
        )
        limit.add_argument("--reason", default="", help="why, for the audit log; needed with --minutes")

    def handle(self, *args: Any, **options: Any) -> None:
        connections["owner"]  # without its address, the command line says what is missing
        try:
            if options["verb"] == "add":
                self._add(options["name"], options)
            elif options["verb"] == "list":
                self._list()
            elif options["verb"] == "limit":
                self._limit(options["minutes"], reason=options["reason"])
            elif faults := joining.renew():
                raise CommandError(metadata_sync.not_yet(faults))
            else:
                self.stdout.write("All databases have the same people, rights and job types.")
        except FencewatchError as error:
            raise CommandError(str(error)) from None

    def _add(self, name: str, options: dict[str, Any]) -> None:
        if name == MAIN or not re.fullmatch(databases.NAME_PATTERN, name):
            raise CommandError(
                "a name has up to 30 small letters, digits and hyphens, begins with a letter, and is not main."
            )
        if missing := [variable for variable in database_setup.VARIABLES.values() if not os.environ.get(variable)]:
            raise CommandError(
                f"the new database gets the passwords of all roles, but these are missing: {', '.join(missing)}."
            )
        scripts = database_setup.statements(None, database_setup.passwords(os.environ), database="")
        if options["print"]:
            self.write_script("\n".join(scripts))
            self.stderr.write(
                f"Let a DBA run this in the new database. Then: fencewatch database add {name} --at ADDRESS"
            )
            return
        address = _register(name, options["at"], options["admin_url"])
        self._make_roles(address, scripts, options)
        joining.require_free(name)
        self.stdout.write("Making the tables ...")
        with shards.on_shard(name):
            call_command("migrate", verbosity=0)
        joining.join(name)
        if known := environment_file.read():
            environment_file.write(known | {OTHERS: os.environ[OTHERS]})
        self.stdout.write(
            f"The database {name} is ready. Every host needs this line"
            f"{f', which {environment_file.path()} has now' if known else ''}:\n\n"
            f'  {OTHERS}="{os.environ[OTHERS]}"\n\n'
            f"Start pages, workers, keepers and intakes again. Then: fencewatch tenant add ID --to {name}"
        )

    def _make_roles(self, address: dict[str, Any], scripts: list[str], options: dict[str, Any]) -> None:
        place = {"port": "", "hostaddr": "", **address}
        there = {name: make_conninfo(os.environ[name], **place) for name in database_setup.VARIABLES.values()}
        if database_setup.is_prepared(there, None):
            return
        if not options["admin_url"]:
            raise CommandError(
                "the roles of Fencewatch cannot use this database. Check its address. Then name an administrator with"
                " --admin-url, or let a DBA run the script that --print writes."
            )
        try:
            with psycopg.connect(options["admin_url"], connect_timeout=5, autocommit=True) as connection:
                owner = database_setup.check(connection, knows_passwords=True)
                if not options["new_passwords"] and _has_other_roles(
                    connection, there["FENCEWATCH_OWNER_DATABASE_URL"]
                ):
                    raise CommandError(
                        "this server has the roles of Fencewatch, but ours cannot sign in. Another installation may use"
                        " them. If none does, check pg_hba.conf, and repeat this with --new-passwords."
                    )
                self.stdout.write(f"Making the roles, as {connection.info.user} ...")
                passwords = database_setup.passwords(os.environ)
                for remark in database_setup.commit(connection, scripts, as_member_of=owner, passwords=passwords):
                    self.stdout.write(f"  note: {remark}")
        except psycopg.ProgrammingError as error:  # libpq would quote the password
            raise CommandError(
                f"PostgreSQL refused: {error}" if error.sqlstate else "--admin-url is no PostgreSQL address."
            ) from None
        except psycopg.Error as error:
            raise CommandError(f"the administrator could not make the roles: {' '.join(str(error).split())}") from None
        if not database_setup.is_prepared(there, None):
            raise CommandError(
                "the new roles cannot sign in. Check --at, and let pg_hba.conf accept passwords of the roles fencewatch_*."
            )

    def _limit(self, minutes: int | None, *, reason: str) -> None:
        if not shards.is_sharded():
            raise CommandError("there is only one database, so a withdrawn right ends at once.")
        states, faults = metadata_sync.survey(among=selected())
        if minutes is not None and states:
            deciding = [name for name, found in states.items() if name != MAIN or not found.is_suspended]
            permission_expiry.set_limit(minutes, reason=reason, among=deciding or [MAIN])
            faults = metadata_sync.sync()
        for name, lease in permission_expiry.leases(list(states)).items():
            self.stdout.write(f"{name}: {lease}{'. It refuses all people' if lease.is_expired else ''}")
        if not states:
            raise CommandError(metadata_sync.about(faults))
        if faults:
            self.stderr.write(metadata_sync.about(faults))

    def _list(self) -> None:
        states, faults = metadata_sync.survey()
        tenants = shards.query_each(_count_tenants, seconds=metadata_sync.SECONDS, among=states).found
        faults |= metadata_sync.differing(states)
        for name in shards.names():
            at = connections.settings[shards.alias("owner", name)]
            says = metadata_sync.FAULTS[faults[name]][0] if name in faults else "ok"
            count = f"  tenants: {tenants[name]:,}" if name in tenants else ""
            self.stdout.write(f"{name}  {at['HOST']}:{at['PORT'] or 5432}/{at['NAME']}{count}  {says}")
        if faults:
            raise CommandError(metadata_sync.about(faults))


def _register(name: str, at: str | None, admin_url: str | None) -> dict[str, Any]:
    """Let this process know the database. Returns its address."""
    known = dict(word.split("=", 1) for word in os.environ.get(OTHERS, "").strip('"').split())
    if at and known.get(name, at) != at:
        raise CommandError(f"{name} is at {known[name]}. Take another name, or change the address in {OTHERS}.")
    address = at or known.get(name) or _address_in(admin_url)
    os.environ[OTHERS] = " ".join(f"{one}={where}" for one, where in (known | {name: address}).items())
    for alias, database in databases.of_all().items():
        connections.settings.setdefault(alias, connections.configure_settings({"default": {}, alias: database})[alias])
    return databases.addresses(OTHERS, "")[name]


def _address_in(admin_url: str | None) -> str:
    """Host, port and database of the administrator's address. Its parameters are the administrator's own."""
    match = re.fullmatch(r"postgres(?:ql)?://(?:[^/]*@)?([^/@?]+/([^/@?]+))(\?.*)?", admin_url or "")
    if not match or match[2] == "postgres":
        raise CommandError("name the new database, as in --admin-url postgresql://postgres:...@db2:5432/fencewatch.")
    return match[1]


def _has_other_roles(administrator: psycopg.Connection[Any], ours: str) -> bool:
    try:
        psycopg.connect(ours, connect_timeout=5).close()
    except psycopg.OperationalError:
        return bool(administrator.execute("SELECT FROM pg_roles WHERE rolname = 'fencewatch_migrator'").rowcount)
    return False


def _count_tenants() -> int:
    with connections["owner"].cursor() as cursor:
        cursor.execute("SELECT count(*) FROM fencewatch.tenant WHERE lives_in IS NULL")
        return int(cursor.fetchone()[0])
