"""`fencewatch retention`: list and change how long each kind of data is kept, and who is responsible for it."""

from argparse import ArgumentParser, ArgumentTypeError
from contextlib import suppress
from typing import Any

from django.core.management.base import CommandError

from fencewatch.workitems.conf.mirror import is_mirror
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.features.retention.rules import (
    FOREVER,
    KINDS,
    Rule,
    drop_rule,
    is_registered,
    rules,
    set_rule,
)
from fencewatch.workitems.management.arguments import required_reason
from fencewatch.workitems.management.cross_shard import MainShardCommand
from fencewatch.workitems.text.times import duration_in

OF_ROWS = ("work", "payload", "work_table")  # the kinds of rules that a mirror does not apply


class Command(MainShardCommand):
    help = "List and change retention periods (as the owner role). The keeper removes what is due."
    expected_errors = (FencewatchError,)

    def add_arguments(self, parser: ArgumentParser) -> None:
        verbs = parser.add_subparsers(dest="verb", required=True)
        verbs.add_parser("list", help="list all rules")
        change = verbs.add_parser("set", help="set a retention period and its owner")
        change.add_argument("kind", choices=KINDS, metavar="kind", help=", ".join(KINDS))
        change.add_argument("--days", required=True, help=f"a number of days, or `{FOREVER}`")
        change.add_argument("--owner", default="", help="a user or a team (default: the owner of the job type)")
        drop = verbs.add_parser(
            "drop", help="remove the rule of a job type or a state, so that the general rule applies"
        )
        drop.add_argument("kind", choices=KINDS, metavar="kind", help=", ".join(KINDS))
        for subparser in (change, drop):
            subparser.add_argument("--job-type", default="", help="only for this job type")
            subparser.add_argument("--state", default="", choices=("succeeded", "failed_terminal"))
            subparser.add_argument("--reason", required=True, help="why, for the audit log")

    def handle(self, *args: Any, **options: Any) -> None:
        if options["verb"] == "list":
            self._list()
            return
        reason = required_reason(options)
        about = {"kind": options["kind"], "job_type": options["job_type"], "state": options["state"]}
        if options["verb"] == "drop":
            if not drop_rule(**about, reason=reason):
                raise CommandError(
                    "there is no such rule, or no general one that would hold instead."
                    " `fencewatch retention list` shows all."
                )
            self.stdout.write("done")
            return
        if is_mirror() and options["kind"] in OF_ROWS:
            raise CommandError("your own programs decide how long the rows of an attached table are kept.")
        rule = Rule(**about, keep_days=_days(options["days"]), owner=options["owner"].strip())
        done = "done" if set_rule(rule, reason=reason) else "nothing to change"
        if rule.job_type and not is_registered(rule.job_type):
            done += ", but there is no such job type now. If the name is wrong, drop this rule and set it again."
        self.stdout.write(done)
        if not rule.job_type and not rule.state:
            for other in rules():
                if other.kind == rule.kind and other.state and not other.job_type:
                    self.stdout.write(f"The rule for --state {other.state} still comes first: {_kept(other)}.")

    def _list(self) -> None:
        for rule in [rule for rule in rules() if not (is_mirror() and rule.kind in OF_ROWS)]:
            about = " ".join(part for part in (rule.kind, rule.job_type, rule.state) if part)
            self.stdout.write(f"{about:<44} {_kept(rule):<15} {rule.owner or '-'}")


def _kept(rule: Rule) -> str:
    if rule.keep_days is None:
        return "until sent" if rule.kind == "outcome" else FOREVER
    return f"{rule.keep_days:,} day{'' if rule.keep_days == 1 else 's'}" if rule.keep_days else "until their end"


def _days(text: str) -> int | None:
    if text == FOREVER:
        return None
    with suppress(ArgumentTypeError):
        if (days := duration_in("days", example=90)(text)) >= 0:
            return min(int(days), 999_999_999)
    raise CommandError(f"--days must be a number, such as 90, or `{FOREVER}`.")
