"""`fencewatch backup`: back up an attached installation, create a role for pg_dump, or restore either kind of backup."""

import os
import re
import secrets
from argparse import ArgumentParser
from pathlib import Path
from typing import Any

import psycopg
from django.core.management.base import CommandError
from django.db import connections

from fencewatch.workitems.db.guards import install
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.features.project import backup, database_setup, installations, restoring
from fencewatch.workitems.features.readiness.doctor import backups
from fencewatch.workitems.features.readiness.doctor.findings import PLACE, ask
from fencewatch.workitems.features.setup.setup_steps import place_of
from fencewatch.workitems.management import embedded
from fencewatch.workitems.management.terminal import PlainCommand

ZIP, GZIP = b"PK", b"\x1f\x8b"  # how such files begin
AFTER_RESTORE = """
Restored. Point the URLs in fencewatch.env and in your programs to this database. Then:

  fencewatch setup --admin-url URL   only in a Django project: lets it enqueue again
  fencewatch restored                no job runs until then
  fencewatch doctor
"""
AFTER_RESTORE_OF_ANOTHER = f"""
Restored, but the tables belong to the roles of another installation on this server, which can read and change them.
To let this one take them over, point its URLs to this database. Then:

  {installations.SEPARATE}
  fencewatch restored
"""


class Command(PlainCommand):
    help = (
        "Back up the installation of `fencewatch attach`, let a role dump any installation with pg_dump, or restore"
        " either kind of backup. None of them needs a superuser."
    )
    requires_system_checks: list[str] = []
    expected_errors = (FencewatchError,)

    def add_arguments(self, parser: ArgumentParser) -> None:
        verbs = parser.add_subparsers(dest="what", required=True)
        create = verbs.add_parser(
            "create", help="write the database, keys and files of `fencewatch attach` to one file, also while it runs"
        )
        create.add_argument("file", type=Path, help="a new file, or an earlier backup of this installation to replace")
        create.add_argument(
            "--admin-url", metavar="URL", help="unless the database is embedded: a superuser, or the role of `allow`"
        )
        allow = verbs.add_parser(
            "allow",
            help="let a role read everything, also Fencewatch's keys and audit log, and print its pg_dump command",
        )
        allow.add_argument("role", help="a database role; it is created if it is missing")
        how = allow.add_mutually_exclusive_group()
        how.add_argument("--admin-url", metavar="URL", help="an administrator's URL")
        how.add_argument("--print", action="store_true", help="print the SQL script for a DBA, and change nothing")
        restore = verbs.add_parser(
            "restore",
            help="create the roles, and load a backup into an empty database; for a file of `create`, it takes the"
            " password of your application's database from PGPASSWORD, or asks for it",
        )
        restore.add_argument(
            "file", type=Path, help="a file of `create`, or a dump in pg_dump's format custom, directory or tar"
        )
        restore.add_argument(
            "--admin-url",
            metavar="URL",
            help="URL of the empty database, as an administrator (default for a file of `create`: an embedded one)",
        )

    def handle(self, *args: Any, **options: Any) -> None:
        try:
            if options["what"] == "allow":
                self._allow(options["role"], options)
            elif options["what"] == "create":
                create = embedded.function("backups.creating.create")
                create(options["file"], admin_url=options["admin_url"], say=self._say)
            else:
                self._restore(options["file"], options["admin_url"])
        except psycopg.Error as error:
            raise CommandError(f"PostgreSQL refused: {error}") from None

    def _say(self, text: str) -> None:
        self.stdout.write(text)
        self.stdout.flush()

    def _restore(self, file: Path, admin_url: str | None) -> None:
        start = _first_bytes(file)
        if start == ZIP:
            embedded.function("backups.restoring.restore")(file, admin_url=admin_url, say=self._say)
            return
        if start == GZIP:
            raise CommandError(
                f"{file} is compressed. Unpack it first. An archive of fencewatch.env and fencewatch-data needs only"
                " `tar -xzf`, and then `fencewatch attach`."
            )
        if admin_url is None:
            raise CommandError(f"{file} is not a file of `fencewatch backup create`. A dump needs --admin-url.")
        ours = connections.settings.get("owner", {}).get("NAME")
        at = place_of(admin_url, takes_postgres=ours == "postgres")
        is_own = restoring.restore(file, at, variables=os.environ, say=self.stdout.write)
        self.stdout.write(AFTER_RESTORE if is_own else AFTER_RESTORE_OF_ANOTHER)

    def _allow(self, role: str, options: dict[str, Any]) -> None:
        if not re.fullmatch(r"(?!pg_|fencewatch\d*_|beside_fencewatch\d*$)[\w .@-]+", role) or len(role.encode()) > 63:
            raise CommandError(
                "name a role of up to 63 letters, digits, spaces and _.@- that is not one of PostgreSQL or Fencewatch."
            )
        if options["print"]:
            self.write_script(backup.script(role))
            self.stderr.write("Let a DBA run this in the database. Then run this command again, without --print.")
            return
        if not install.is_current():
            raise CommandError("this database belongs to another version. Run `fencewatch migrate` first.")
        if options["admin_url"]:
            self._make_role(role, options["admin_url"])
        with connections["owner"].cursor() as cursor:
            if not backup.is_member(cursor, role):
                raise CommandError("name an administrator with --admin-url, or let a DBA run the script of --print.")
            backup.open_tables()
            reader = next((one for one in backup.readers(cursor) if one.name == role), None)
        if reader is None:
            raise CommandError(f"{role} may not sign in. Let a DBA give it LOGIN.")
        if faults := [f"{fault.says} {fault.run}" for fault in backups.faults_of(reader)]:
            raise CommandError("\n".join(faults))
        self.stdout.write(
            f"{role} may read the whole database, also Fencewatch's keys and audit log. Keep its password and its dumps"
            f" private.\nBack up fencewatch.env too. This makes a complete dump:\n\n  {reader.command(ask(PLACE)[0])}\n"
        )

    def _make_role(self, role: str, admin_url: str) -> None:
        password, place = secrets.token_urlsafe(24), ask(PLACE)
        with database_setup.administrator(place_of(admin_url, database=place[0])) as administrator:
            if administrator.execute(PLACE).fetchone() != place:
                raise CommandError("--admin-url leads to another server than FENCEWATCH_OWNER_DATABASE_URL.")
            if backup.make_role(administrator, role, password=password):
                self.stdout.write(f"Made the role {role} with the password {password}\nIt is shown only now.")


def _first_bytes(file: Path) -> bytes:
    try:
        if file.is_dir():
            return b""
        if file.exists() and not file.is_file():
            raise CommandError(f"{file} is a pipe or a device, but a backup is read twice. Save it as a file.")
        with file.open("rb") as opened:
            return opened.read(2)
    except OSError as error:
        raise CommandError(f"nothing was restored. {file} cannot be read: {error.strerror}.") from None
