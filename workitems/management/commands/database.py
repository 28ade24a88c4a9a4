"""`fencewatch database`, also `fencewatch shard`: add, list and sync shards."""

from argparse import ArgumentParser
from typing import Any

from django.core.management.base import CommandError
from django.db import connections

from fencewatch.workitems.db.statements import fetch_value
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.cluster.sharding import joining, metadata_sync, permission_expiry
from fencewatch.workitems.features.cluster.shards import MAIN
from fencewatch.workitems.features.setup.add_shard import add_shard, role_scripts
from fencewatch.workitems.maintenance.per_shard import selected
from fencewatch.workitems.management.terminal import PlainCommand
from fencewatch.workitems.text.times import duration_in


class Command(PlainCommand):
    help = "Add shards, list them, and sync users, permissions and job types to all of them (as the owner role)."
    requires_system_checks: list[str] = []
    expected_errors = (FencewatchError,)

    def add_arguments(self, parser: ArgumentParser) -> None:
        verbs = parser.add_subparsers(dest="verb", required=True)
        add = verbs.add_parser("add", help="prepare an empty database as a shard; safe to repeat")
        add.add_argument("name", help="the shard's name, such as east")
        add.add_argument("--admin-url", metavar="URL", help="such as postgresql://postgres:...@db2:5432/fencewatch")
        add.add_argument("--at", metavar="ADDRESS", help="such as db2:5432/fencewatch (default: from --admin-url)")
        add.add_argument("--print", action="store_true", help="print the SQL script for a DBA, and change no database")
        add.add_argument("--new-passwords", action="store_true", help="replace the passwords of existing roles")
        verbs.add_parser("list", help="list all shards; exits with 1 if one is unreachable, behind or misnamed")
        verbs.add_parser("sync", help="sync users, permissions and job types to all shards now")
        limit = verbs.add_parser(
            "limit",
            help="show or set how long a shard honours permissions without a sync from main",
            description="While main is unreachable, this sets the limit on each reachable shard, until main is back.",
        )
        limit.add_argument(
            "--minutes",
            type=duration_in("minutes", example=60),
            help="the new limit, from 5 minutes to 30 days (initially 60)",
        )
        limit.add_argument("--reason", default="", help="why, for the audit log; needed with --minutes")

    def handle(self, *args: Any, **options: Any) -> None:
        connections["owner"]  # raises if its URL is unset, and command_line.py explains that
        if options["verb"] == "add" and options["print"]:
            self.write_script("\n".join(role_scripts(options["name"])))
            then = f"fencewatch database add {options['name']} --at ADDRESS"
            self.stderr.write(f"Let a DBA run this in the new database. Then: {then}")
        elif options["verb"] == "add":
            flags = {flag: options[flag] for flag in ("at", "admin_url", "new_passwords")}
            add_shard(options["name"], say=self.stdout.write, **flags)
        elif options["verb"] == "list":
            self._list()
        elif options["verb"] == "limit":
            self._limit(options["minutes"], reason=options["reason"])
        elif faults := joining.renew():
            raise CommandError(metadata_sync.not_yet(faults))
        else:
            self.stdout.write("All databases have the same users, permissions and job types.")

    def _limit(self, minutes: int | None, *, reason: str) -> None:
        if not shards.is_sharded():
            raise CommandError("there is only one database, so a revoked permission ends at once.")
        states, faults = metadata_sync.survey(among=selected())
        if minutes is not None and states:
            deciding = [name for name, found in states.items() if name != MAIN or not found.is_suspended]
            permission_expiry.set_limit(minutes, reason=reason, among=deciding or [MAIN])
            faults = metadata_sync.sync()
        for name, lease in permission_expiry.leases(list(states)).items():
            self.stdout.write(f"{name}: {lease}{'. It refuses all users' if lease.is_expired else ''}")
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


def _count_tenants() -> int:
    return int(fetch_value("SELECT count(*) FROM fencewatch.tenant WHERE lives_in IS NULL", using="owner"))
