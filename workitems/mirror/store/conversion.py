"""Converts a row of the team's table to what the mirror stores of it."""

import base64
import contextlib
import datetime
import functools
import hashlib
from typing import Any

from fencewatch.workitems.mirror.scanning.unreadable import Unreadable
from fencewatch.workitems.mirror.table.profile import DEAD, PARKED
from fencewatch.workitems.mirror.table.rows import Item, Row
from fencewatch.workitems.mirror.table.sql_text import literal
from fencewatch.workitems.mirror.table.table import STILL_CLOCKS, Table
from fencewatch.workitems.states import GAVE_UP, UNREADABLE, State
from fencewatch.workitems.text.error_kinds import NO_CODE, is_token, shown_code

_MOST_ATTEMPTS = 1_000_000_000
_MOST_REFERENCE_BYTES = 2_500  # it must fit in an index entry
_EARLIEST, _LATEST = 946_684_800.0, 221_845_219_200.0  # the years from 2000 to 8999, as in Fencewatch's work table
_cached_code = functools.lru_cache(maxsize=64)(shown_code)  # in an outage, many rows have the same error


def as_read_row(table: Table, row: Row, *, skew: float) -> dict[str, Any]:
    """Return a row as the SQL type fencewatch.read_row, with placeholders for the columns that its table lacks."""
    is_claimed = row.state == State.CLAIMED
    same = ("tenant_id", "operation_id", "item_operation", "state", "job_type", "version", "is_shared", "xid")
    read: dict[str, Any] = {name: getattr(row, name) for name in same} | {
        "fence": row.fence or 0,
        "attempts": max(min(row.attempts or 0, _MOST_ATTEMPTS), int(is_claimed)),
        "max_attempts": max(min(row.max_attempts or 0, _MOST_ATTEMPTS), 0),
        "lease_owner": row.lease_owner or ("?" if is_claimed else None),
        "lease_expires_at": moment(row.lease_expires_at, skew),
        "updated_at": moment(row.updated_at, skew),
        "outcome_code": row.outcome_code or None,
        "payload_hash": f"\\x{hash_bytes(row.payload_hash).hex()}",
        "payload_ref": (row.payload_ref or "").encode()[:_MOST_REFERENCE_BYTES].decode(errors="ignore"),
        "was_claimed": _may_have_acted(table, row),
    }
    if row.state == DEAD:
        read |= {"state": State.UNKNOWN, "outcome_code": ":".join(filter(None, (GAVE_UP, row.outcome_code)))[:100]}
    read["fault"] = _fault(table, row, read["outcome_code"])
    if row.state == State.QUEUED:
        read["due_at"] = moment(row.due_at, skew)
    since = failing_since(table, row)
    failed_with = None if since is None else _shown_code(table, row, row.outcome_code)
    read |= {"failing_since": moment(since, skew), "failed_with": failed_with or ""}
    if table.mapped:
        return read
    # The item's fence is a counter of Fencewatch's own.
    return read | {"fence": 1, "row_key": row.key, "row_state": row.state, "facts": _facts(table, row)}


def failing_since(table: Table, row: Row) -> float | None:
    """Return the latest time at which a retrying row can have failed first, or None if it is not retrying."""
    if row.state not in (State.QUEUED, State.CLAIMED):
        return None
    if row.state == State.QUEUED and row.max_attempts and (row.attempts or 0) >= row.max_attempts:
        return None
    read = table.profile.read
    if "failing_since" in read:
        return row.failing_since
    if "attempts" in read:
        has_failed = (row.attempts or 0) > (1 if row.state == State.CLAIMED else 0)
    else:
        has_failed = "error" in read and bool(row.error_excerpt)
    return (row.updated_at or _LATEST) if has_failed else None


def as_unreadable(table: Table, row: Unreadable) -> dict[str, Any]:
    """Return the fencewatch.read_row that stands for a row which cannot be read. Its `fault` is the cause."""
    read: dict[str, Any] = {
        "tenant_id": row.tenant_id,
        "operation_id": row.operation_id,
        "item_operation": row.operation_id,
    }
    read |= {"job_type": row.job_type or "", "fault": row.cause, "payload_hash": "", "payload_ref": ""}
    read |= {"state": State.UNKNOWN, "outcome_code": UNREADABLE, "was_claimed": True, "is_shared": False}
    numbers = {"version": row.place.mark, "fence": 0, "attempts": 0, "max_attempts": 0}
    if table.mapped:
        return read | numbers
    return read | numbers | {"row_key": row.place.key, "row_state": "unmapped", "facts": {"is_parked": False}}


def as_gone(table: Table, item: Item, *, is_deleted: bool) -> dict[str, Any]:
    """Return the fencewatch.read_row of an item whose row is deleted, or else is no longer understood."""
    gone = {"tenant_id": item.tenant_id, "item_operation": item.item_operation, "state": "gone", "is_shared": False}
    if table.mapped:
        return gone
    # A later row with the key of a deleted one is another run, whatever its values.
    return gone | {"facts": {"is_parked": False}} if is_deleted else gone | {"row_state": "unmapped"}


def _fault(table: Table, row: Row, code: str | None) -> str:
    """Return the label that names the item's cause in place of its outcome `code`, or "" if none is needed.

    See labels.sql.
    """
    if row.state not in PARKED:
        return ""
    shown = _shown_code(table, row, code)
    # If the profile reads an `error`, rows with the same code may have different kinds of error.
    return shown or NO_CODE if "error" in table.profile.read or not code == shown == shown_code(code) else ""


def _shown_code(table: Table, row: Row, code: str | None) -> str | None:
    """Return `code` with the kind of the row's error, and without free text."""
    read, own = table.profile.read, row.outcome_code or ""
    is_declared = literal(own) in read.get("outcome_code", "")
    has_text = "error" in read or not (is_declared or is_token(own))
    error = row.error_excerpt.decode(errors="replace") if row.error_excerpt and has_text else None
    return _cached_code(code, error, is_declared=is_declared)


def _may_have_acted(table: Table, row: Row) -> bool:
    """Return False only for a row that was never claimed. Zero attempts is no proof: some queues count only retries."""
    proves = (State.QUEUED, State.QUARANTINED, State.FAILED_TERMINAL) if table.mapped else (State.QUEUED,)
    if row.state not in proves or row.attempts:
        return True
    if row.fence is None:
        return not (table.mapped and row.attempts == 0 and row.state != State.QUARANTINED)
    return row.fence > 0


def _facts(table: Table, row: Row) -> dict[str, Any]:
    """Return what tells a heartbeat from a new claim, and a backfill from another run (decisions.sql)."""
    profile, sql = table.profile, table.values
    of_claims = [name for name in ("fence", "attempts", "claim") if name in profile.read]
    marks = [*of_claims, *(name for name in ("error", "outcome_code") if name in profile.read)]
    if row.payload_hash is not None:
        marks.append("payload_hash")
    if "fence" not in marks:
        marks.extend(STILL_CLOCKS)
    if row.payload is not None:
        marks.append("payload")
    # `state` may derive "quarantined" from the row's error. A clean-up that clears the error must not look like a run.
    if row.own_state != State.QUARANTINED or "error" not in marks:
        marks.append("own_state")
    keys = {name: _key_of_sql(sql[name], profile.time_zone if name in STILL_CLOCKS else "") for name in marks}
    facts = {
        "is_parked": row.is_parked,
        "is_due": row.state == State.QUEUED and row.is_claimable,
        "claim": _short(row.fence, row.attempts, row.claim, row.lease_owner, row.payload_hash),
        "fence": [_key_of_sql(sql["fence"]), row.fence],
        "marks": {key: _mark(getattr(row, name)) for name, key in keys.items()},
        "claim_marks": [keys[name] for name in of_claims],
    }
    if row.may_have_lost_attempt is not None:
        facts["may_have_lost_attempt"] = row.may_have_lost_attempt
    if row.why_not or row.may_get_reason:  # with this key, the reasons are read again each minute
        facts["why_not"] = row.why_not
    if row.needs_command:
        facts["rerun_command"] = row.rerun_command
    if profile.read.keys() >= {"payload", "payload_hash"}:
        facts["payload"] = row.payload
    # Schema 20 hashed `updated_at` as evaluated with the real clock. If the row was not written since, that stored mark
    # equals one of these three.
    if "fence" not in marks and row.updated_at and sql["updated_at"] != sql["updated_late"]:
        times = (row.updated_at, row.updated_early, row.updated_late)
        facts["former_marks"] = {_key_of_sql(sql["updated_at"], profile.time_zone): list(map(_mark, times))}
    return facts


def _mark(value: object) -> str | None:
    return None if value is None else _short(value)


def _short(*values: object) -> str:
    return hashlib.sha256(ascii(values).encode()).hexdigest()[:12]


@functools.lru_cache
def _key_of_sql(*texts: str) -> str:
    """`_short` for a profile's expressions, which are long, and the same for each row."""
    return _short(*texts)


def moment(seconds: float | None, skew: float = 0.0) -> str | None:
    """Convert Unix seconds on the team's clock to an ISO 8601 time on Fencewatch's clock."""
    if seconds is None:
        return None
    return datetime.datetime.fromtimestamp(min(max(seconds + skew, _EARLIEST), _LATEST), datetime.UTC).isoformat()


def hash_bytes(text: str | None) -> bytes:
    """Decode a payload hash from hex or base64, ignoring a prefix such as `sha256:`. Other text is encoded as UTF-8."""
    digits = (text or "").rpartition(":")[2].removeprefix("\\x")
    with contextlib.suppress(ValueError):
        return bytes.fromhex(digits)
    with contextlib.suppress(ValueError):
        return base64.b64decode(digits, validate=True)
    return (text or "").encode()
