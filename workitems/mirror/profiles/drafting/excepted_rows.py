"""Drafts the `why_not_…` keys, for the rows on which the table does not show a drafted write to work."""

from collections.abc import Collection

from fencewatch.workitems.mirror.profiles.drafting.evidence import Evidence
from fencewatch.workitems.mirror.profiles.drafting.lifecycle import Lifecycle, latest
from fencewatch.workitems.mirror.table.sql_text import literal

_TOO_OLD = (
    "It is older than any row that workers were seen to take, and some claims skip old rows. If yours does not, remove"
    " read.why_not_requeue from the profile."
)
_NOT_POLLED = (
    "No index shows that workers poll for its status, so a broker may already have the job. If workers test the status"
    " before each run, remove read.why_not_park from the profile."
)


def excepted_rows(evidence: Evidence, lifecycle: Lifecycle, writes: Collection[str]) -> dict[str, str]:
    """Return the keys of [read] that except rows from these writes, and note the doubts behind them."""
    found = {}
    created = evidence.fields.get("created")
    # Without a due time, a claim goes by the row's creation, which no requeue renews.
    if "requeue" in writes and created and not evidence.having("due", "retry_due"):
        hours = max(1, _longest_wait_hours(evidence, lifecycle, created.time))
        is_old = f"{created.time} < now() - {hours} * interval '1 hour'"
        found["why_not_requeue"] = f"CASE WHEN {is_old}\n    THEN {literal(_TOO_OLD)} END"
        evidence.doubts.append(
            f"Does your claim skip rows whose {created.column.name} is old? If not, remove read.why_not_requeue, which"
            " refuses their redrive."
        )
    if "park" in writes and lifecycle.not_polled:
        found["why_not_park"] = f"CASE WHEN {lifecycle.not_polled}\n    THEN {literal(_NOT_POLLED)} END"
        evidence.doubts.append(
            f"Does a broker already have the jobs with {lifecycle.not_polled}? If not, remove read.why_not_park, which"
            " refuses to cancel them."
        )
    return found


def _longest_wait_hours(evidence: Evidence, lifecycle: Lifecycle, created: str) -> int:
    """Return the greatest age, in whole hours, at which a worker has taken a row."""
    runs = evidence.having("tried", "locked", "started", "done")
    if not (ran := latest([one.time for one in runs if one.column.category != "B"])):
        return 0
    was_taken = f"({lifecycle.state}) IN ('claimed', 'succeeded') AND isfinite({ran}) AND isfinite({created})"
    return int(
        evidence.sample.value(f"extract(epoch FROM max({ran} - {created}) FILTER (WHERE {was_taken})) / 3600") or 0
    )
