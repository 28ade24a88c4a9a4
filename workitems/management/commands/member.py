"""`fencewatch member`: manage users' roles in tenants."""

from argparse import ArgumentParser
from collections.abc import Iterator
from typing import Any

from django.conf import settings
from django.core.management.base import CommandError

from fencewatch.workitems.db.statements import execute, fetch_all, fetch_value
from fencewatch.workitems.db.tenancy import ADMINISTRATOR, MEMBER_ROLES, add_membership, remove_membership
from fencewatch.workitems.features.accounts.host_users import user_id_of
from fencewatch.workitems.identifiers import show
from fencewatch.workitems.management.cross_shard import MainShardCommand
from fencewatch.workitems.management.end_dates import add_until, end_of, until_words
from fencewatch.workitems.management.names import (
    TENANTS,
    USERS,
    require_tenant_for_role,
    tenant_words,
    warnings_of_user,
)
from fencewatch.workitems.management.team_warnings import warning_of_teams

_TENANT = "SELECT tenant_digest FROM fencewatch.tenant WHERE tenant_id = %s"
_IS_LAST = "SELECT fencewatch.is_last_administrator(%s, %s)"
_MEMBERS = """
SELECT u.username, m.role, m.tenant_digest, m.ends_at
  FROM fencewatch.membership m JOIN fencewatch.auth_user u ON u.id = m.user_id
 WHERE fencewatch.in_force(m.ends_at)
 ORDER BY u.username, m.role, m.membership_id
"""
_ROLES = """
SELECT m.role, m.tenant_digest, t.label, m.ends_at
  FROM fencewatch.membership m LEFT JOIN fencewatch.tenant t USING (tenant_id)
 WHERE m.user_id = %s AND fencewatch.in_force(m.ends_at)
 ORDER BY m.role, m.membership_id
"""
# The user's groups that give this role where the user does not have it.
_GROUPS = """
SELECT DISTINCT g.group_name
  FROM fencewatch.oidc_identity i JOIN fencewatch.group_mapping g ON g.group_name = ANY (i.groups)
 WHERE i.user_id = %s AND g.role = %s
   AND NOT EXISTS (SELECT FROM fencewatch.membership m
                    WHERE (m.user_id, m.role, m.tenant_id) IS NOT DISTINCT FROM (i.user_id, g.role, g.tenant_id))
 ORDER BY 1
"""


class Command(MainShardCommand):
    help = "Grant or revoke users' roles in tenants (as the owner role). Without a role, a user sees nothing."

    def add_arguments(self, parser: ArgumentParser) -> None:
        verbs = parser.add_subparsers(dest="verb", required=True)
        for verb, text in (("add", "grant a role to a user"), ("remove", "revoke a user's role")):
            subparser = verbs.add_parser(verb, help=text)
            subparser.add_argument("username")
            subparser.add_argument("role", choices=MEMBER_ROLES)
            where = subparser.add_mutually_exclusive_group(required=True)
            where.add_argument("--tenant", metavar="ID", action="append", help="can be repeated")
            where.add_argument("--all-tenants", action="store_true")
            subparser.add_argument("--reason", default="", help="why, for the audit log")
            if verb == "add":
                add_until(subparser)
            subparser.add_argument("--even-if-last", action="store_true", help="also end the last administrator's role")
        verbs.add_parser("list", help="list the roles of all users")

    def handle(self, *args: Any, **options: Any) -> None:
        if options["verb"] == "list":
            for username, role, digest, until in fetch_all(_MEMBERS, using="owner"):
                place = show(bytes(digest), prefix="tn") if digest else "all tenants"
                self.stdout.write(f"{username}  {role}  {place}{until_words(until)}")
            return
        user_id = user_id_of(options["username"], also_deleted=options["verb"] == "remove")
        if user_id is None:
            where = settings.PEOPLE_TABLE and f"{settings.PEOPLE_COLUMNS[1]} in {settings.PEOPLE_TABLE} has the names"
            make = "make one with `fencewatch createsuperuser --database accounts`"
            raise CommandError(f"there is no such user: {where or make}.{USERS.hint(options['username'])}")
        tenants = [None] if options["all_tenants"] else list(dict.fromkeys(options["tenant"]))
        with warning_of_teams(self.stderr.write):
            execute("SELECT fencewatch.lock_people()", using="owner")
            said = [self._change(user_id, tenant, options) for tenant in tenants]
        for tenant, line in zip(tenants, said, strict=True):
            self.stdout.write(f"{tenant}: {line}" if len(tenants) > 1 else line)
        self.write_result(_roles_of(user_id, options["username"]), warnings=_warnings(user_id, options))

    def _change(self, user_id: int, tenant: str | None, options: dict[str, Any]) -> str:
        """Give or take the role in one tenant, and return the line to print."""
        name, role, until = options["username"], options["role"], end_of(options)
        right = {"user_id": user_id, "tenant_id": tenant, "role": role, "reason": options["reason"]}
        digest = tenant and fetch_value(_TENANT, [tenant], using="owner")
        if tenant is not None and not digest:
            raise TENANTS.no_such(tenant)
        ends_it = role == ADMINISTRATOR and (options["verb"] == "remove" or until)
        if ends_it and not options["even_if_last"] and fetch_value(_IS_LAST, [user_id, digest], using="owner"):
            raise CommandError(
                f"{name} is the last administrator there, and nothing was changed. First name another one, without"
                " --until, or add --even-if-last."
            )
        if options["verb"] == "add":
            if tenant:
                require_tenant_for_role(tenant)
            changed = add_membership(**right, until=until)
            return f"{name} is {role} {'now' if changed else 'already'}{until_words(until)}"
        if not remove_membership(**right):
            raise CommandError("this user does not have this role there. `fencewatch member list` shows all.")
        return f"{name} is no longer {role}"


def _roles_of(user_id: int, name: str) -> str:
    roles = [
        f"{role} in {tenant_words(digest, label)}{until_words(until)}"
        for role, digest, label, until in fetch_all(_ROLES, [user_id], using="owner")
    ]
    return f"Roles of {name}: {'; '.join(roles) or 'none'}."


def _warnings(user_id: int, options: dict[str, Any]) -> Iterator[str]:
    """Yield the reasons why a role that was given does not count, or why one that was taken still does."""
    name, role = options["username"], options["role"]
    if options["verb"] == "add":
        yield from warnings_of_user(user_id)
        return
    for other, digest, label, _ in fetch_all(_ROLES, [user_id], using="owner"):
        if other == role and (digest is None or options["all_tenants"]):
            yield f"{name} is still {role} in {tenant_words(digest, label)}."
    for (group,) in fetch_all(_GROUPS, [user_id, role], using="owner"):
        yield f"The group {group} makes {name} {role} again at the next sign-in."
