"""The kinds of line in a notification: waiting work, health problems, duplicates, alarms, batches, rules and more.

A line has a `text` for the body, a `title` for the subject (except waiting work), and `link` and `runbook` URLs. The
database identifies a line by its `key`, and compares its `facts` with those last sent to see whether it has changed.
"""

from dataclasses import dataclass, replace
from datetime import datetime
from typing import Any
from urllib.parse import urlencode
from uuid import UUID

from fencewatch.workitems.features.alerting.notifications.channels import ATTESTATION, BATCH, PROBLEM
from fencewatch.workitems.features.alerting.notifications.descriptions import UNREACHABLE
from fencewatch.workitems.features.alerting.notifications.health import HealthProblem, title_of
from fencewatch.workitems.features.alerting.notifications.plain_text import plain_words, printable
from fencewatch.workitems.features.alerting.runbooks import runbook_url, shard_site, site
from fencewatch.workitems.identifiers import full, show
from fencewatch.workitems.queries.approvals.approval_rules import RULES
from fencewatch.workitems.queries.common.rows import duration_in_words
from fencewatch.workitems.queries.common.scope import CAP
from fencewatch.workitems.queries.work.double_effects import RUNBOOK, OpenDoubles
from fencewatch.workitems.states import LEGACY, RETRYING, State
from fencewatch.workitems.verbs import VERBS

WORDS = {
    "unknown": "unknown",
    "quarantined": "quarantined",
    "failed_terminal": "failed",
    "stalled": "stalled",
    "retrying": "retrying",
    "second_person": "waiting for a second approver",
    "first_run": "waiting for approval",
    "key_record": "with an old key record",
    "statement": "to confirm again",
}
# The dashboard page for each topic that the work list does not show.
_PAGE = {"second_person": "requests/", "first_run": "inbox/", "key_record": "job-types/", "statement": "readiness/"}
NAMED = 5  # the most job types listed in one line
_ENDED = (State.FAILED_TERMINAL.value,)  # these items stay listed for good, so they get no reminders


@dataclass(frozen=True, kw_only=True)
class Line:
    """A notification line for the items of one job type that wait in one state. Times are database time."""

    state: str
    job_type: str
    waiting: int
    is_cut: bool
    oldest_at: datetime
    newest_at: datetime
    oldest: tuple[bytes, ...]
    causes: tuple[tuple[str, int], ...]  # the two most frequent, as (description, count)
    owner: str
    checked_at: datetime
    runbook: str = ""  # a URL
    is_reminder: bool = False

    @property
    def key(self) -> tuple[str, str]:
        return self.job_type, self.state

    @property
    def count(self) -> str:
        """The item count for display: `12`, `12+` if there may be more, and at most `10,000+`."""
        return f"{min(self.waiting, CAP):,}{'+' if self.waiting > CAP or self.is_cut else ''}"

    @property
    def facts(self) -> dict[str, Any]:
        """The values that show whether this line has changed since it was sent: the item count and `newest_at`."""
        return {
            "job_type": self.job_type,
            "state": self.state,
            "waiting": CAP + 1 if self.is_cut else self.waiting,  # an inexact count becomes a constant
            "newest": self.newest_at.isoformat(),
        }

    @property
    def text(self) -> str:
        if self.state == "key_record":
            return self._of_key_record
        if self.state == ATTESTATION:
            return AttestationsLine(lines=(self,)).text
        age = duration_in_words((self.checked_at - self.oldest_at).total_seconds())
        when = f"in the last day, the first {age} ago" if self.state in _ENDED else f"waiting, the oldest for {age}"
        if self.state == RETRYING:
            when = f"failing again and again, the first for {age}"
        causes = ", ".join(f"{words} ({count:,})" for words, count in self.causes)
        digests = ", ".join(show(digest) for digest in self.oldest)
        reminder = "Reminder: " if self.is_reminder else ""
        what = f"{reminder}{WORDS[self.state]}, {printable(self.job_type)}: {self.count} {when}"
        return f"{what}{f': {causes}' if causes else ''}. Oldest: {digests}. Next: {plain_words(self.owner)}."

    @property
    def _of_key_record(self) -> str:
        tense = "expired on {}, so" if self.oldest_at <= self.checked_at else "expires on {}. After that,"
        when = tense.format(f"{self.oldest_at:%Y-%m-%d}")
        what = f"key record, {printable(self.job_type)}: {when} no worker claims its items"
        return f"{what}. Next: {plain_words(self.owner)} must check the provider's promise and renew the record."

    @property
    def link(self) -> str:
        """The dashboard URL that lists these items, or "" if FENCEWATCH_URL is not set."""
        at = shard_site()
        if not at:
            return ""
        if self.state in _PAGE:
            return at + _PAGE[self.state]
        kind = {self.state: "yes"} if self.state in ("stalled", RETRYING) else {"state": self.state}
        order = {} if self.state in _ENDED else {"order": "oldest"}
        query = urlencode(kind | {"type": self.job_type} | order)
        return f"{at}work/?{query}"


@dataclass(frozen=True, kw_only=True)
class AttestationsLine:
    """One notification line for all job types whose readiness attestations are about to expire."""

    lines: tuple[Line, ...]
    runbook: str = ""

    @property
    def text(self) -> str:
        names = [printable(line.job_type) for line in self.lines]
        more = f" and {len(names) - NAMED} more job types" if len(names) > NAMED else ""
        first = min(self.lines, key=lambda line: line.oldest_at)
        ends = "ended" if first.oldest_at <= first.checked_at else "ends"
        owners = ", ".join(dict.fromkeys(plain_words(line.owner) for line in self.lines))
        number = sum(line.waiting for line in self.lines)
        return (
            f"attestations, {', '.join(names[:NAMED])}{more}: {number:,} to confirm again, the first {ends} on"
            f" {first.oldest_at:%Y-%m-%d}. Next: {owners}."
        )

    @property
    def link(self) -> str:
        """The URL of the dashboard page on which users renew attestations."""
        return self.lines[0].link


@dataclass(frozen=True, kw_only=True)
class ProblemLine:
    """A notification line for a health problem. `problem` is None if the line announces that it is solved."""

    name: str  # the job type, or the kind of a problem that affects all work
    problem: HealthProblem | None
    is_reminder: bool = False

    @property
    def key(self) -> tuple[str, str]:
        return self.name, PROBLEM

    @property
    def job_type(self) -> str:
        """The affected job type, or "" if all work is affected."""
        return self.problem.job_type if self.problem else ""

    @property
    def facts(self) -> dict[str, Any]:
        """The values that show whether this line has changed. They stay constant while the problem lasts."""
        waiting = int(self.problem is not None)
        return {"job_type": self.name, "state": PROBLEM, "waiting": waiting, "newest": "2000-01-01T00:00:00Z"}

    @property
    def title(self) -> str:
        if self.problem is None:
            return f"solved: {title_of(self.name)}"
        return replace(self.problem, job_type=printable(self.job_type)).title

    @property
    def text(self) -> str:
        if self.problem is None:
            return f"Solved: {title_of(self.name)}."
        reminder = "Reminder: " if self.is_reminder else ""
        since = f" since {self.problem.since:%d %b %H:%M} UTC" if self.problem.since else ""
        return f"{reminder}{self.title}{since}. {self.problem.meanwhile} Next: {self.problem.next_step}"

    @property
    def runbook(self) -> str:
        """The runbook's URL, or "" if the problem is solved."""
        return runbook_url(self.problem.runbook) if self.problem else ""

    @property
    def link(self) -> str:
        return site() if self.name.startswith(UNREACHABLE) else shard_site()


@dataclass(frozen=True, kw_only=True)
class BatchLine:
    """A notification line for a batch that has ended or was stopped automatically."""

    batch_id: UUID
    verb: str
    job_type: str  # of its first item
    items: int
    done: int
    is_stopped: bool
    at: datetime
    is_reminder: bool = False
    runbook: str = ""  # none: the batch's page gives the next step

    @property
    def key(self) -> tuple[str, str]:
        return str(self.batch_id), BATCH

    @property
    def facts(self) -> dict[str, Any]:
        """The values that show whether this line has changed. The time tells two stops of one batch apart."""
        return {"job_type": self.key[0], "state": BATCH, "waiting": 1, "newest": self.at.isoformat()}

    @property
    def title(self) -> str:
        end, plural = "stopped" if self.is_stopped else "ended", "" if self.items == 1 else "s"
        return f"a batch {end}: {VERBS[self.verb].button}, {self.items:,} item{plural}"

    @property
    def text(self) -> str:
        next_step = " Next: read the cause on its page, then resume or cancel it." if self.is_stopped else ""
        return f"{self.title[:1].upper()}{self.title[1:]} ({printable(self.job_type)}). {self.done:,} done.{next_step}"

    @property
    def link(self) -> str:
        """The URL of the batch's page, or "" if FENCEWATCH_URL is not set."""
        return f"{shard_site()}batches/{self.batch_id}/" if shard_site() else ""


@dataclass(frozen=True, kw_only=True)
class DoubleLine:
    """A notification line for a job type's unresolved duplicate effects. Each new duplicate sends it again."""

    doubles: OpenDoubles
    is_reminder: bool = False

    @property
    def key(self) -> tuple[str, str]:
        """The key that identifies this notification line. It differs from the keys of health problem lines."""
        return f"{self.job_type} twice", PROBLEM

    @property
    def job_type(self) -> str:
        return self.doubles.job_type

    @property
    def facts(self) -> dict[str, Any]:
        newest = self.doubles.newest.isoformat()
        return {"job_type": self.key[0], "state": PROBLEM, "waiting": self.doubles.count, "newest": newest}

    @property
    def title(self) -> str:
        return self._plain.title

    @property
    def text(self) -> str:
        known = f"known since {self.doubles.since:%d %b %H:%M} UTC"
        return f"{'Reminder: ' * self.is_reminder}{self.title}, {known}. Next: {self._plain.next_step}"

    @property
    def _plain(self) -> OpenDoubles:
        return replace(self.doubles, job_type=printable(self.job_type), owner=plain_words(self.doubles.owner))

    @property
    def runbook(self) -> str:
        return runbook_url(RUNBOOK, job_type=self.job_type)

    @property
    def link(self) -> str:
        return shard_site()


@dataclass(frozen=True, kw_only=True)
class ContradictionLine:
    """A notification line for a job type's items whose provider has reported both results in the last day."""

    job_type: str
    items: int
    newest_at: datetime
    newest: tuple[bytes, ...]
    owner: str
    is_reminder: bool = False

    @property
    def key(self) -> tuple[str, str]:
        return f"{self.job_type} contradicted", PROBLEM

    @property
    def facts(self) -> dict[str, Any]:
        return {"job_type": self.key[0], "state": PROBLEM, "waiting": self.items, "newest": self.newest_at.isoformat()}

    @property
    def title(self) -> str:
        return f"contradicting results for {self.items:,} item{'s' * (self.items > 1)} of {printable(self.job_type)}"

    @property
    def text(self) -> str:
        digests = ", ".join(show(digest) for digest in self.newest)
        return (
            f"{'Reminder: ' * self.is_reminder}{self.title} in the last day: the provider has reported both success"
            f" and failure. Newest: {digests}. Next: {plain_words(self.owner)} must ask the provider which is true."
        )

    @property
    def runbook(self) -> str:
        return runbook_url("provider-contradicts", job_type=self.job_type)

    @property
    def link(self) -> str:
        """The URL of the newest item's page, or "" if FENCEWATCH_URL is not set."""
        return f"{shard_site()}work/{full(self.newest[0])}/" if shard_site() else ""


@dataclass(frozen=True, kw_only=True)
class AlarmLine:
    """A notification line for a job type's open alarms of one kind, on an attached table."""

    kind: str
    job_type: str
    items: int
    is_cut: bool  # there may be more
    newest_at: datetime
    is_reminder: bool = False

    @property
    def key(self) -> tuple[str, str]:
        return f"{self.job_type} {self.kind} rows", PROBLEM

    @property
    def facts(self) -> dict[str, Any]:
        waiting = CAP + 1 if self.is_cut else self.items
        return {"job_type": self.key[0], "state": PROBLEM, "waiting": waiting, "newest": self.newest_at.isoformat()}

    @property
    def title(self) -> str:
        rows = f"{min(self.items, CAP):,}{'+' * self.is_cut} row{'s' * (self.items > 1)}"
        of_type = "" if self.job_type == LEGACY else f" of {printable(self.job_type)}"
        what = {"vanished": "vanished while unresolved", "already_happened": "queued again after the effect was found"}
        return f"{rows}{of_type} {what.get(self.kind, 'written after a decision')}"

    @property
    def text(self) -> str:
        step = (
            "cancel each row that still waits" if self.kind == "already_happened" else "check whether the work happened"
        )
        return (
            f"{'Reminder: ' * self.is_reminder}{self.title}, last noticed {self.newest_at:%d %b %H:%M} UTC."
            f" Next: an operator must {step}, and acknowledge each alarm."
        )

    @property
    def runbook(self) -> str:
        return runbook_url("row-alarms")

    @property
    def link(self) -> str:
        """The URL of the page of alarms, or "" if FENCEWATCH_URL is not set."""
        return f"{shard_site()}alarms/?kind={self.kind}" if shard_site() else ""


@dataclass(frozen=True)
class RuleLine:
    """A notification line for an approval rule that was loosened in the last day, or for a request to loosen one."""

    entry: int
    job_type: str  # empty for the default
    rule: str
    is_request: bool
    is_alone: bool
    at: datetime
    is_reminder: bool = False
    runbook: str = ""

    @property
    def key(self) -> tuple[str, str]:
        return f"approval rule {self.entry}", PROBLEM

    @property
    def facts(self) -> dict[str, Any]:
        return {"job_type": self.key[0], "state": PROBLEM, "waiting": 1, "newest": self.at.isoformat()}

    @property
    def title(self) -> str:
        of = f"the approval rule of {printable(self.job_type)}" if self.job_type else "the default approval rule"
        return f"a request to loosen {of}" if self.is_request else f"{of} was loosened"

    @property
    def text(self) -> str:
        if self.is_request:
            after = "Next: a second approver must agree or decline."
        else:
            who = "One administrator decided alone" if self.is_alone else "A second approver agreed"
            after = f"{who}. If that is wrong, any operator of all tenants can tighten it."
        return (
            f"{'Reminder: ' if self.is_reminder else ''}{self.title} at {self.at:%d %b %H:%M} UTC:"
            f" {RULES[self.rule].lower()}. {after}"
        )

    @property
    def link(self) -> str:
        """The URL of the rule's page, or "" if FENCEWATCH_URL is not set."""
        query = f"?{urlencode({'type': self.job_type})}" if self.job_type else ""
        return f"{site()}job-types/{query}" if site() else ""


type AnyLine = Line | ProblemLine | BatchLine | DoubleLine | ContradictionLine | AlarmLine | RuleLine
