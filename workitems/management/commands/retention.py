"""`fencewatch retention`: list and change how long each kind of data is kept, and who is responsible for it."""

import shlex
from argparse import ArgumentParser, ArgumentTypeError
from contextlib import suppress
from typing import Any

from django.core.management.base import CommandError

from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.features.retention import announcements
from fencewatch.workitems.features.retention.periods import (
    FOREVER,
    KINDS,
    DataClass,
    days_text,
    period_of,
    periods,
)
from fencewatch.workitems.features.retention.rules import (
    Rule,
    drop_rule,
    rules,
    set_owner,
    set_rule,
    stored_rule,
    undo_rule,
)
from fencewatch.workitems.management.arguments import required_reason
from fencewatch.workitems.management.cross_shard import MainShardCommand
from fencewatch.workitems.management.retention_change import of_change
from fencewatch.workitems.models import RetentionRule
from fencewatch.workitems.text.times import duration_in


class Command(MainShardCommand):
    help = "List and change retention periods (as the owner role). A shorter one takes effect after three days."
    expected_errors = (FencewatchError,)

    def add_arguments(self, parser: ArgumentParser) -> None:
        verbs = parser.add_subparsers(dest="verb", required=True)
        verbs.add_parser("list", help="list the rules, and the periods that they give")
        change = verbs.add_parser("set", help="set a retention period, its owner, or both")
        change.add_argument("--days", help=f"a number of days, or `{FOREVER}`")
        change.add_argument("--owner", help="a user or a team; if empty, the owner of the job type")
        drop = verbs.add_parser("drop", help="remove a rule, so that a more general one or the default applies")
        undo = verbs.add_parser("undo", help="take back a rule's change whose shorter period has not taken effect yet")
        for subparser in (change, drop, undo):
            subparser.add_argument("kind", choices=KINDS, metavar="kind", help=", ".join(KINDS))
            subparser.add_argument("--job-type", default="", help="only for this job type")
            subparser.add_argument(
                "--state", default="", choices=("succeeded", "failed_terminal"), help="failed covers unresolved too"
            )
            subparser.add_argument("--reason", required=True, help="why, for the audit log")

    def handle(self, *args: Any, **options: Any) -> None:
        if options["verb"] == "list":
            self._list()
            return
        reason = required_reason(options)
        of = DataClass(options["kind"], options["job_type"], options["state"])
        stored, before = stored_rule(**of._asdict()), periods([of.job_type])
        if options["verb"] == "set":
            changed = _set(of, stored, days=options["days"], owner=options["owner"], reason=reason)
        elif options["verb"] == "undo":
            if not (changed := undo_rule(**of._asdict(), reason=reason)):
                raise CommandError("no change of this rule is about to shorten a period. Set the period that you want.")
        elif not (changed := drop_rule(**of._asdict(), reason=reason)) and stored is None:
            raise CommandError("there is no such rule. `fencewatch retention list` shows all.")
        after = periods({one.job_type for one in before})
        self.stdout.write("done" if changed else "nothing to change")
        self.stdout.write("\n".join(of_change(before, after, of)))
        if (now := stored_rule(**of._asdict())) and (now.owner or (stored and stored.owner)):
            self.stdout.write(f"Owner: {now.owner or 'nobody'}")
        if options["verb"] != "undo" and any(
            one.shortened and one.final_days < period_of(before, its).final_days for its, one in after.items()
        ):
            self.stdout.write(f"Until then, this undoes it: {_undo_command(of)}")

    def _list(self) -> None:
        for rule in rules():
            self.stdout.write(f"{rule.name:<44} {days_text(rule.keep_days, rule.kind):<15} {rule.owner or '-'}")
        self.stdout.write("\n".join(["", "Together, they keep:", *announcements.in_force(periods())]))
        for sentence in announcements.without_effect():
            self.stdout.write(f"note: {sentence}")


def _set(of: DataClass, stored: RetentionRule | None, *, days: str | None, owner: str | None, reason: str) -> bool:
    """Change what was named, and return whether that differs from what is stored."""
    if days is not None:
        owner = stored.owner if stored and owner is None else owner or ""
        return set_rule(Rule(**of._asdict(), keep_days=_days(days), owner=owner.strip()), reason=reason)
    if owner is None or stored is None:
        raise CommandError("name the period by --days. Only a rule that exists takes --owner alone.")
    return set_owner(**of._asdict(), owner=owner.strip(), reason=reason)


def _undo_command(of: DataClass) -> str:
    flags = [f"--{flag}={value}" for flag, value in (("job-type", of.job_type), ("state", of.state)) if value]
    return f"fencewatch retention undo {shlex.join([of.kind, *flags])} --reason=…"


def _days(text: str) -> int | None:
    if text == FOREVER:
        return None
    with suppress(ArgumentTypeError):
        if (days := duration_in("days", example=90)(text)) >= 0:
            return min(int(days), 999_999_999)
    raise CommandError(f"--days must be a number, such as 90, or `{FOREVER}`.")
