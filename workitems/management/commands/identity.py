"""`fencewatch identity`: list and remove the links between accounts and the OpenID provider."""

from argparse import ArgumentParser
from typing import Any

from django.core.management.base import CommandError

from fencewatch.workitems.db.audit_context import audit_context
from fencewatch.workitems.db.statements import fetch_all, fetch_value
from fencewatch.workitems.features.accounts.host_users import user_id_of
from fencewatch.workitems.management.cross_shard import MainShardCommand
from fencewatch.workitems.management.names import USERS

_IDENTITIES = """
SELECT u.username, i.issuer, i.subject, i.valid_until
  FROM fencewatch.oidc_identity i JOIN fencewatch.auth_user u ON u.id = i.user_id
 WHERE i.unlinked_at IS NULL ORDER BY u.username
"""


class Command(MainShardCommand):
    help = "List the accounts that use single sign-on, or unlink one from its provider (as the owner role)."

    def add_arguments(self, parser: ArgumentParser) -> None:
        verbs = parser.add_subparsers(dest="verb", required=True)
        verbs.add_parser("list", help="list linked accounts, with issuer, subject and the end of the provider's word")
        unlink = verbs.add_parser(
            "unlink", help="unlink an account, and end its sessions, tokens and rights from groups"
        )
        unlink.add_argument("username")
        unlink.add_argument("--reason", default="", help="why, for the audit log")

    def handle(self, *args: Any, **options: Any) -> None:
        if options["verb"] == "list":
            for name, issuer, subject, until in fetch_all(_IDENTITIES, using="owner"):
                self.stdout.write(f"{name}  {issuer}  {subject}  until {until:%Y-%m-%d %H:%M} UTC")
            return
        user_id = user_id_of(options["username"])
        with audit_context(reason=options["reason"]):
            if not fetch_value("SELECT fencewatch.unlink_identity(%s)", [user_id], using="owner"):
                hint = USERS.hint(options["username"])
                raise CommandError(
                    f"there is no linked account of this name.{hint} `fencewatch identity list` shows all."
                )
        self.stdout.write(f"{options['username']} is unlinked, and has no password")
