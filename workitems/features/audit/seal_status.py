"""The progress of sealing and publishing the audit log, with the thresholds for an alarm."""

import datetime
from dataclasses import dataclass
from typing import Any

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_row
from fencewatch.workitems.features.audit.restores import AS_JSON, Restore, from_json

LAG_SECONDS = 120  # alarm threshold for an unsealed entry; the keeper seals every few seconds
UNPUBLISHED_SECONDS = 600  # alarm threshold for an unpublished seal


@dataclass(frozen=True, kw_only=True)
class SealStatus:
    """The progress of sealing and publishing the audit log. Times are database time, or None if not applicable.

    `entries_total` and `waiting` count all tenants' entries, so they are None unless the user audits all tenants.
    """

    at: datetime.datetime
    newest_seal: int | None
    sealed_at: datetime.datetime | None
    entries_total: int | None
    waiting: int | None
    waits_since: datetime.datetime | None
    published_seal: int | None
    published_at: datetime.datetime | None
    unpublished_since: datetime.datetime | None
    restores: tuple[Restore, ...] = ()

    @property
    def lags(self) -> bool:
        """True if an entry has been unsealed for too long. This raises an alarm but blocks nothing."""
        return self._over(self.waits_since, LAG_SECONDS)

    @property
    def is_unpublished(self) -> bool:
        """True if a seal has waited more than UNPUBLISHED_SECONDS to be published outside the database."""
        return self._over(self.unpublished_since, UNPUBLISHED_SECONDS)

    @property
    def alarm(self) -> bool:
        """True if sealing or publishing is late."""
        return self.lags or self.is_unpublished

    def _over(self, since: datetime.datetime | None, seconds: int) -> bool:
        return since is not None and (self.at - since).total_seconds() > seconds


def seal_status() -> SealStatus:
    """Return the progress of sealing and publishing. The current user needs the `read_audit` permission."""
    row = fetch_row(
        "SELECT fencewatch.page_clock(), s.newest_seal, s.sealed_at, counted.entries_total, counted.waiting,"  # noqa: S608
        f" s.waits_since, s.published_seal, s.published_at, s.unpublished_since, {AS_JSON}"
        " FROM fencewatch.seal_status() s"
        " LEFT JOIN LATERAL (SELECT s.entries_total, s.waiting) counted ON fencewatch.person_may('read_audit', NULL)",
        using=DASHBOARD,
    )
    values: list[Any] = [*row[:-1], from_json(row[-1])]
    return SealStatus(**dict(zip(SealStatus.__dataclass_fields__, values, strict=True)))
