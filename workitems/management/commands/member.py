"""`fencewatch member`: give people roles in tenants."""

from argparse import ArgumentParser
from typing import Any

from django.conf import settings
from django.core.management.base import CommandError
from django.db import connections

from fencewatch.workitems.accounts.host_users import user_id_of
from fencewatch.workitems.db.tenancy import ROLES, add_membership, remove_membership
from fencewatch.workitems.identifiers import show
from fencewatch.workitems.management.cross_shard import MainShardCommand


class Command(MainShardCommand):
    help = "Give people roles in tenants, or take them away (as the owner role). Without a role, a person sees nothing."

    def add_arguments(self, parser: ArgumentParser) -> None:
        verbs = parser.add_subparsers(dest="verb", required=True)
        for verb, text in (("add", "give a person a role"), ("remove", "take a role away")):
            subparser = verbs.add_parser(verb, help=text)
            subparser.add_argument("username")
            subparser.add_argument("role", choices=ROLES)
            where = subparser.add_mutually_exclusive_group(required=True)
            where.add_argument("--tenant", metavar="ID")
            where.add_argument("--all-tenants", action="store_true")
            subparser.add_argument("--reason", default="", help="why, for the audit log")
        verbs.add_parser("list", help="list all roles of all people")

    def handle(self, *args: Any, **options: Any) -> None:
        if options["verb"] == "list":
            self._list()
            return
        user_id = user_id_of(options["username"], also_deleted=options["verb"] == "remove")
        if user_id is None:
            where = settings.PEOPLE_TABLE and f"{settings.PEOPLE_COLUMNS[1]} in {settings.PEOPLE_TABLE} has the names"
            make = "make one with `fencewatch createsuperuser --database accounts`"
            raise CommandError(f"there is no such user: {where or make}.")
        tenant = None if options["all_tenants"] else options["tenant"]
        if tenant is not None and not self._tenant_exists(tenant):
            raise CommandError("there is no such tenant. `fencewatch tenant list` shows all.")
        if options["verb"] == "add":
            changed = add_membership(user_id=user_id, tenant_id=tenant, role=options["role"], reason=options["reason"])
            self.stdout.write(f"{options['username']} is {options['role']} {'now' if changed else 'already'}")
        elif remove_membership(user_id=user_id, tenant_id=tenant, role=options["role"], reason=options["reason"]):
            self.stdout.write(f"{options['username']} is no longer {options['role']}")
        else:
            raise CommandError("this person does not have this role there.")

    def _tenant_exists(self, tenant_id: str) -> bool:
        with connections["owner"].cursor() as cursor:
            cursor.execute("SELECT FROM fencewatch.tenant WHERE tenant_id = %s", [tenant_id])
            return cursor.fetchone() is not None

    def _list(self) -> None:
        with connections["owner"].cursor() as cursor:
            cursor.execute(
                "SELECT u.username, m.role, m.tenant_digest FROM fencewatch.membership m"
                " JOIN fencewatch.auth_user u ON u.id = m.user_id"
                " ORDER BY u.username, m.role, m.membership_id"
            )
            for username, role, digest in cursor.fetchall():
                self.stdout.write(
                    f"{username}  {role}  {show(bytes(digest), prefix='tn') if digest else 'all tenants'}"
                )
