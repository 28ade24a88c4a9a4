"""Batches that do not move, each with its cause and the next step. batch_status.sql detects them."""

import datetime
from dataclasses import dataclass
from uuid import UUID

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.conf.mirror import is_mirror
from fencewatch.workitems.db.statements import fetch_all

_START_WORKER = "Start a worker that has its code. Workers of other programs need `fencewatch keeper --job-types FILE`."
# By code: the cause, and the next step.
_FOR_PERSON = {
    "asked": ("It waits for a second approver", "Ask a colleague to agree. The request ends after 24 hours."),
    "paused": ("It is paused", "Resume or cancel it."),
    "failures": ("Too many of its items failed", "Solve the cause of the failed items, then resume it."),
    "not_permitted": ("Its user or token may no longer do this", "Cancel it, and try the other items again."),
}
CAUSES = _FOR_PERSON | {
    "suspended": (
        "The database is suspended",
        "The banner says how to end that. A restore pauses the batch, so then resume or cancel it.",
    ),
    "read_only": ("The table takes no change", "Fix the cause that the banner names. The batch then goes on."),
    "no_keeper": ("No keeper runs it", "Start `fencewatch keeper` or a worker. If one runs, read its log."),
    "no_reconciler": ("No process takes the reconciles of {job_type}", _START_WORKER),
    "no_checker": ("No process checks the payloads of {job_type}", _START_WORKER),
    "no_answer": ("An answer about {job_type} is outstanding", "Check the other system. Unanswered items fail."),
    "unregistered": ("{job_type} is not registered", "Deploy the code that defines it."),
    "held": ("{job_type} is paused", "Resume it on the page “Job types”, or wait until the pause ends."),
    "check_failed": ("A failed check has stopped {job_type}", "Fix what the page “Go or no-go” reports."),
    "rate_limited": ("The provider of {job_type} has asked for a pause", "Nothing to do. Workers go on after it."),
    "limited": ("It waits for a limit of {job_type}", "Nothing to do. Workers go on when the limit has room."),
    "key_over": ("The key record of {job_type} has expired", "Check the provider's terms, and renew the record."),
    "no_worker": ("No worker reports", "Start a worker."),
    "no_code": ("No running worker has the code of {job_type}", "Start a worker that has its code."),
    "differs": ("The workers' code of {job_type} differs from the table", "Run `fencewatch sync_job_types`."),
    "first_items": ("Its first items have not ended", "Look at the items under way. After 5 minutes they fail."),
}
_WITH_FILE = "See that `fencewatch attach` or the keeper runs with `--job-types FILE`, and read its log."
_ON_MIRROR = {
    "no_keeper": "See that `fencewatch attach` or the keeper runs and reaches the table, and read its log.",
    "no_reconciler": _WITH_FILE,
    "no_checker": _WITH_FILE,
}


@dataclass(frozen=True)
class StuckBatch:
    """An unfinished batch that has not moved `since` that time. `because` is a key of `CAUSES`."""

    batch_id: UUID
    verb: str
    items: int
    since: datetime.datetime
    because: str
    job_type: str  # of the item that it waits for, or empty

    @property
    def cause(self) -> str:
        """The cause in one short sentence, without a full stop."""
        return CAUSES[self.because][0].format(job_type=self.job_type)

    @property
    def next_step(self) -> str:
        """The advice for the operator, with commands in backticks."""
        return (_ON_MIRROR if is_mirror() else {}).get(self.because, CAUSES[self.because][1])

    @property
    def needs_person(self) -> bool:
        """True if the batch waits for a decision on its own page, and not for a process or a provider."""
        return self.because in _FOR_PERSON


def stuck_batches(only: UUID | None = None) -> tuple[StuckBatch, ...]:
    """Return the user's visible batches that do not move, longest first, in one query. `only` limits it to one batch."""
    rows = fetch_all("SELECT * FROM fencewatch.stuck_batches(%s::uuid) ORDER BY since", [only], using=DASHBOARD)
    return tuple(StuckBatch(*row) for row in rows)
