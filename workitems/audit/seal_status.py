"""How far the audit log is sealed and published, and whether that takes too long."""

import datetime
from dataclasses import dataclass

from fencewatch.workitems.audit.restores import AS_JSON, Restore, from_json
from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_row

LAG_SECONDS = 120  # an entry that waits longer for its seal raises an alarm: beat seals every few seconds
UNPUBLISHED_SECONDS = 600  # a seal that waits longer to be published raises an alarm


@dataclass(frozen=True, kw_only=True)
class SealStatus:
    """How far the log is sealed and published.

    Times are by the database's clock; None means that there is no such time.
    """

    at: datetime.datetime
    newest_seal: int | None
    sealed_at: datetime.datetime | None
    entries_total: int | None
    waiting: int
    waits_since: datetime.datetime | None
    published_seal: int | None
    published_at: datetime.datetime | None
    unpublished_since: datetime.datetime | None
    restores: tuple[Restore, ...] = ()

    @property
    def lags(self) -> bool:
        """Whether an entry has waited too long for its seal. This raises an alarm and blocks nothing."""
        return self._over(self.waits_since, LAG_SECONDS)

    @property
    def is_unpublished(self) -> bool:
        """Whether a seal has waited too long to be published."""
        return self._over(self.unpublished_since, UNPUBLISHED_SECONDS)

    @property
    def alarm(self) -> bool:
        """Whether an operator should check the sealing or the publishing."""
        return self.lags or self.is_unpublished

    def _over(self, since: datetime.datetime | None, seconds: int) -> bool:
        return since is not None and (self.at - since).total_seconds() > seconds


def seal_status() -> SealStatus:
    """How far the log is sealed and published; only for a person who may read the log."""
    row = fetch_row(f"SELECT fencewatch.page_clock(), s.*, {AS_JSON} FROM fencewatch.seal_status() s", using=DASHBOARD)  # noqa: S608
    values = (*row[:-1], from_json(row[-1]))
    return SealStatus(**dict(zip(SealStatus.__dataclass_fields__, values, strict=True)))
