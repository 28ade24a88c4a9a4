"""`fencewatch member`: manage users' roles in tenants."""

from argparse import ArgumentParser
from typing import Any

from django.conf import settings
from django.core.management.base import CommandError

from fencewatch.workitems.accounts.host_users import user_id_of
from fencewatch.workitems.db.statements import fetch_all
from fencewatch.workitems.db.tenancy import ROLES, add_membership, remove_membership
from fencewatch.workitems.identifiers import show
from fencewatch.workitems.management.cross_shard import MainShardCommand

_TENANT = "SELECT FROM fencewatch.tenant WHERE tenant_id = %s"
_MEMBERS = """
SELECT u.username, m.role, m.tenant_digest FROM fencewatch.membership m JOIN fencewatch.auth_user u ON u.id = m.user_id
 ORDER BY u.username, m.role, m.membership_id
"""


class Command(MainShardCommand):
    help = "Grant or revoke users' roles in tenants (as the owner role). Without a role, a user sees nothing."

    def add_arguments(self, parser: ArgumentParser) -> None:
        verbs = parser.add_subparsers(dest="verb", required=True)
        for verb, text in (("add", "grant a role to a user"), ("remove", "revoke a user's role")):
            subparser = verbs.add_parser(verb, help=text)
            subparser.add_argument("username")
            subparser.add_argument("role", choices=ROLES)
            where = subparser.add_mutually_exclusive_group(required=True)
            where.add_argument("--tenant", metavar="ID")
            where.add_argument("--all-tenants", action="store_true")
            subparser.add_argument("--reason", default="", help="why, for the audit log")
        verbs.add_parser("list", help="list the roles of all users")

    def handle(self, *args: Any, **options: Any) -> None:
        if options["verb"] == "list":
            for username, role, digest in fetch_all(_MEMBERS, using="owner"):
                self.stdout.write(
                    f"{username}  {role}  {show(bytes(digest), prefix='tn') if digest else 'all tenants'}"
                )
            return
        user_id = user_id_of(options["username"], also_deleted=options["verb"] == "remove")
        if user_id is None:
            where = settings.PEOPLE_TABLE and f"{settings.PEOPLE_COLUMNS[1]} in {settings.PEOPLE_TABLE} has the names"
            make = "make one with `fencewatch createsuperuser --database accounts`"
            raise CommandError(f"there is no such user: {where or make}.")
        tenant = None if options["all_tenants"] else options["tenant"]
        if tenant is not None and not fetch_all(_TENANT, [tenant], using="owner"):
            raise CommandError("there is no such tenant. `fencewatch tenant list` shows all.")
        if options["verb"] == "add":
            changed = add_membership(user_id=user_id, tenant_id=tenant, role=options["role"], reason=options["reason"])
            self.stdout.write(f"{options['username']} is {options['role']} {'now' if changed else 'already'}")
        elif remove_membership(user_id=user_id, tenant_id=tenant, role=options["role"], reason=options["reason"]):
            self.stdout.write(f"{options['username']} is no longer {options['role']}")
        else:
            raise CommandError("this user does not have this role there.")
