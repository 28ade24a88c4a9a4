"""`fencewatch failover`: record that a database failover lost no claims, so older items need no reconcile."""

from argparse import ArgumentParser
from typing import Any

from django.core.management.base import CommandError

from fencewatch.dashboard.people.prompts import ask_secret
from fencewatch.dashboard.people.sign_in import by_password
from fencewatch.dashboard.services.caller import Caller, NotAdmitted
from fencewatch.workitems.management.terminal import PlainCommand
from fencewatch.workitems.operations import failovers


class Command(PlainCommand):
    help = (
        "Record that a failover lost no claim, so that older items need no reconcile. One user proposes it, and"
        " another confirms it. The command asks for your password. Run it on a dashboard host."
    )
    expected_errors = (NotAdmitted,)

    def add_arguments(self, parser: ArgumentParser) -> None:
        verbs = parser.add_subparsers(dest="verb", required=True)
        verbs.add_parser("list", help="list all records").add_argument("username")
        propose = verbs.add_parser("propose", help="propose, with evidence, that nothing was lost")
        propose.add_argument("username")
        propose.add_argument("from_timeline", type=int)
        propose.add_argument("to_timeline", type=int)
        propose.add_argument("--evidence", required=True)
        for verb, text in (("confirm", "confirm another user's proposal"), ("withdraw", "withdraw a record")):
            subparser = verbs.add_parser(verb, help=text)
            subparser.add_argument("username")
            subparser.add_argument("failover", type=int)
        for name in ("propose", "confirm", "withdraw"):
            verbs.choices[name].add_argument("--reason", required=True)

    def handle(self, *args: Any, **options: Any) -> None:
        username = options["username"]
        user = by_password(username=username, password=ask_secret(f"Password of {username}: "))
        verb = options["verb"]
        with Caller(user_id=user.pk, username=user.get_username()).context(writes=verb != "list"):
            match verb:
                case "list":
                    self._list()
                    return
                case "propose":
                    answer = failovers.propose(
                        since=options["from_timeline"],
                        until=options["to_timeline"],
                        reason=options["reason"],
                        evidence=options["evidence"],
                    )
                case "confirm":
                    answer = failovers.confirm(options["failover"], reason=options["reason"])
                case _:
                    answer = failovers.withdraw(options["failover"], reason=options["reason"])
            changed = answer.failover_id or options.get("failover")
            state = [_line(record) for record in failovers.list_records() if record.failover_id == changed]
        if answer.because is not None:
            raise CommandError(answer.sentence)
        number = f" Record {answer.failover_id} waits until another user confirms it." if answer.failover_id else ""
        self.write_result(answer.sentence + number, *state)

    def _list(self) -> None:
        found = failovers.list_records()
        for record in found:
            self.stdout.write(_line(record))
        if not found:
            self.stdout.write("There are no records, or you may not see them.")


def _line(record: failovers.Failover) -> str:
    at = f"{record.proposed_at:%Y-%m-%d %H:%M} UTC"
    return f"{record.failover_id}  timeline {record.from_timeline} to {record.to_timeline}  {record.status}  {at}"
