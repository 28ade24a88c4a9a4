"""The `fencewatch doctor` check of an attached table. It reads what the last scan has stored."""

from fencewatch.workitems.features.alerting.notifications.descriptions import SUSPENDED
from fencewatch.workitems.features.alerting.notifications.health import health_problems
from fencewatch.workitems.features.mirror import status as mirror
from fencewatch.workitems.features.mirror.attachment import why_not_served
from fencewatch.workitems.features.readiness.doctor.findings import Finding, Findings
from fencewatch.workitems.queries.common.scope import Scope


def attached_table() -> Findings:
    """Report a table that is not read, is read only in part or takes no action, and the mirror's health problems."""
    if why := why_not_served(using="owner"):
        yield Finding("WRONG", why)
        return
    status = mirror.status(using="owner")
    if status.fault:
        yield Finding("WRONG", f"it cannot be read: {status.fault}.")
    for problem in health_problems(Scope(sees_all=True), using="owner"):
        if problem.kind not in (SUSPENDED, "table_unreadable"):  # both are reported above
            since = f" since {problem.since:%d %b %H:%M} UTC" if problem.since else ""
            yield Finding("WRONG" if problem.stops_work else "note", f"{problem.title}{since}. {problem.next_step}")
    if status.read_only and status.read_only != status.fault:
        yield Finding("note", f"the dashboard is read-only: {status.read_only_cause}", status.grant)
    for code in status.doubts:
        if code in mirror.NEXT_STEPS:
            yield Finding("note", f"{mirror.DOUBTS[code]}. {mirror.NEXT_STEPS[code]}")
    if status.is_slow and status.index:
        yield Finding("note", f"a scan takes {status.took_seconds:.0f} seconds. This makes it fast:", status.index)
