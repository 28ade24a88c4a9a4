"""Lists and acknowledges a mirror's alarms: unresolved rows that vanished, and rows written after a decision."""

import datetime
import json
from collections.abc import Mapping
from dataclasses import dataclass
from uuid import UUID

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import execute, fetch_all, fetch_row
from fencewatch.workitems.identifiers import full, show
from fencewatch.workitems.operations.actions import ActionResult, submit_action
from fencewatch.workitems.verbs import ACKNOWLEDGE

ALL_SECONDS = 25  # for acknowledging all vanished rows, which takes longer than a page may
_ALARMS = """
SELECT a.*, a.tenant_digest = ANY ((SELECT fencewatch.tenants_open_to('acknowledge'))::bytea[]),
       (SELECT j.recent_sign_in_seconds FROM fencewatch.job_type j WHERE j.name = a.job_type)
  FROM fencewatch.alarms(%(tenants)s::bytea[], %(kinds)s::text[], coalesce(%(until)s::timestamptz, 'infinity'),
                         %(most)s, %(item)s::bytea) a
 ORDER BY a.at DESC, a.op_digest LIMIT %(most)s
"""


@dataclass(frozen=True)
class Alarm:
    """An alarm about one item. `at` is when a scan raised it, and distinguishes it from the item's next alarm."""

    kind: str  # `already_happened`, `vanished` or `contradicted`
    at: datetime.datetime
    digest: bytes
    tenant_digest: bytes
    job_type: str
    state: str
    may_acknowledge: bool
    recent_sign_in_seconds: int | None

    @property
    def full(self) -> str:
        """The item's full digest, as in the URL of its page."""
        return full(self.digest)

    @property
    def short(self) -> str:
        """The item's digest, as lists show it."""
        return show(self.digest)


def open_alarms(
    *,
    most: int,
    tenant: bytes | None = None,
    kind: str | None = None,
    until: datetime.datetime | None = None,
    item: bytes | None = None,
) -> list[Alarm]:
    """Return the alarms that the current user sees, newest first. With `item`, the other filters do not count."""
    values = {"tenants": tenant and [tenant], "kinds": kind and [kind], "until": until, "most": most, "item": item}
    return [Alarm(*row) for row in fetch_all(_ALARMS, values, using=DASHBOARD)]


def acknowledge(seen: Mapping[bytes, datetime.datetime], *, reason: str, token: UUID | None) -> ActionResult:
    """End the alarms that were raised for these items at these times. The user needs the permission in each tenant."""
    alarms = json.dumps({full(digest): at.isoformat() for digest, at in seen.items()})
    return submit_action(ACKNOWLEDGE.code, inputs={"alarms": alarms}, reason=reason, token=token, using=DASHBOARD)


def vanished_rows() -> tuple[int, datetime.datetime | None]:
    """Return the number of vanished rows whose alarms the current user may acknowledge, and the time of the newest."""
    items, until = fetch_row("SELECT * FROM fencewatch.vanished_rows()", using=DASHBOARD)
    return items, until


def acknowledge_vanished(until: datetime.datetime, *, reason: str, token: UUID | None) -> ActionResult:
    """End the alarms about all rows that had vanished by this time, in each tenant where the user has the permission."""
    execute("SELECT set_config('statement_timeout', %s, true)", [f"{ALL_SECONDS}s"], using=DASHBOARD)
    inputs = {"vanished_until": until.isoformat()}
    return submit_action(ACKNOWLEDGE.code, inputs=inputs, reason=reason, token=token, using=DASHBOARD)
