"""`fencewatch token`: manage personal access tokens for the command line."""

from argparse import ArgumentParser
from typing import Any

from django.core.management.base import CommandError

from fencewatch.dashboard.people import tokens
from fencewatch.dashboard.people.prompts import ask_secret
from fencewatch.dashboard.people.sign_in import by_password
from fencewatch.workitems.management.cross_shard import MainShardCommand
from fencewatch.workitems.text.times import duration_in


class Command(MainShardCommand):
    help = (
        "Create, list and revoke personal tokens for commands and the HTTP API. The command asks for your password. Run it on a"
        " dashboard host."
    )
    role = "accounts"

    def add_arguments(self, parser: ArgumentParser) -> None:
        verbs = parser.add_subparsers(dest="verb", required=True)
        add = verbs.add_parser("add", help="create a token and print it. It is not shown again")
        add.add_argument("username")
        add.add_argument("--label", default="", help="what it is for")
        add.add_argument(
            "--days", type=duration_in("days", example=30), default=30, help="how long it is valid (default: 30)"
        )
        add.add_argument(
            "--scope", choices=list(tokens.SCOPES), default="act", help="`read` only, or read and `act` (default: act)"
        )
        verbs.add_parser("list", help="list all tokens").add_argument("username")
        revoke = verbs.add_parser("revoke", help="revoke a token at once")
        revoke.add_argument("username")
        revoke.add_argument("number", type=int)

    def handle(self, *args: Any, **options: Any) -> None:
        username = options["username"]
        user = by_password(username=username, password=ask_secret(f"Password of {username}: "))
        match options["verb"]:
            case "add":
                try:
                    made = tokens.make(user=user, label=options["label"], days=options["days"], scope=options["scope"])
                except ValueError as error:
                    raise CommandError(str(error)) from None
                self.stdout.write(made)
            case "list":
                for token in tokens.tokens_of(user_id=user.pk):
                    self.stdout.write(_line(token))
            case "revoke":
                if not tokens.revoke(user_id=user.pk, token_id=options["number"]):
                    raise CommandError("there is no valid token with this number. `fencewatch token list` shows all.")
                stored = tokens.tokens_of(user_id=user.pk)
                self.write_result("Revoked.", *(_line(one) for one in stored if one.token_id == options["number"]))


def _line(token: tokens.StoredToken) -> str:
    until = f"until {token.expires_at:%Y-%m-%d %H:%M} UTC"
    limits = "  (read only)" * (token.scope == "read") + "  (some tenants)" * bool(token.tenants)
    return f"{token.token_id}  {token.status:<16} {until}  {token.label}{limits}".rstrip()
