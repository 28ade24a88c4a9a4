"""`fencewatch worker_scope`: limit the workers of a database role to some tenants."""

from argparse import ArgumentParser
from typing import Any

from django.core.management.base import CommandError
from django.db import IntegrityError

from fencewatch.workitems.conf import role_names
from fencewatch.workitems.db.statements import fetch_all
from fencewatch.workitems.db.tenancy import allow_worker, withdraw_worker
from fencewatch.workitems.identifiers import show
from fencewatch.workitems.management.arguments import required_reason
from fencewatch.workitems.management.cross_shard import MainShardCommand


class Command(MainShardCommand):
    help = (
        "Choose the tenants for the workers of a database role (as the owner role). fencewatch_worker sees all tenants."
        " Its member roles see only the tenants that you allow."
    )

    def add_arguments(self, parser: ArgumentParser) -> None:
        verbs = parser.add_subparsers(dest="what", required=True)
        for word, text in (("allow", "let a role see a tenant"), ("withdraw", "hide a tenant from a role")):
            subparser = verbs.add_parser(word, help=text)
            subparser.add_argument("role")
            whom = subparser.add_mutually_exclusive_group(required=True)
            whom.add_argument("--tenant", metavar="TENANT_ID")
            whom.add_argument("--all", action="store_true", help="all tenants, including new ones")
            subparser.add_argument("--reason", required=True, help="why, for the audit log")
        verbs.add_parser("list", help="list all roles and their tenants")

    def handle(self, *args: Any, **options: Any) -> None:
        if options["what"] == "list":
            self._list()
            return
        change = allow_worker if options["what"] == "allow" else withdraw_worker
        try:
            changed = change(role=options["role"], tenant_id=options["tenant"], reason=required_reason(options))
        except IntegrityError:
            raise CommandError("there is no such tenant. `fencewatch tenant list` shows all.") from None
        if changed is None:
            raise CommandError(
                f"there is no such role. A DBA must make it, and run GRANT {role_names.of('worker')} TO …"
                " WITH INHERIT TRUE, SET"
                " FALSE."
            )
        self.stdout.write("done" if changed else "nothing to change")

    def _list(self) -> None:
        query = "SELECT role::text, tenant_digest FROM fencewatch.worker_scope ORDER BY role, tenant_digest NULLS FIRST"
        for role, digest in fetch_all(query, using="owner"):
            self.stdout.write(f"{role}  {show(bytes(digest), prefix='tn') if digest else 'all tenants'}")
