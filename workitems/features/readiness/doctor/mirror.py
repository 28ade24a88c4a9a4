"""The `fencewatch doctor` check of an attached table. It reads what is stored, and tries its own URL."""

from django.db import connections

from fencewatch.workitems.conf import options
from fencewatch.workitems.features.alerting.notifications.descriptions import SUSPENDED
from fencewatch.workitems.features.alerting.notifications.health import health_problems
from fencewatch.workitems.features.readiness.doctor.findings import Finding, Findings
from fencewatch.workitems.mirror.store.attachment import why_not_served
from fencewatch.workitems.mirror.store.mirror import Mirror
from fencewatch.workitems.mirror.table.connection import parse_url
from fencewatch.workitems.mirror.writing.access_check import find_fault
from fencewatch.workitems.queries.common.scope import Scope
from fencewatch.workitems.queries.status import mirror


def attached_table() -> Findings:
    """Report a table that is not read, is read only in part or takes no action, and the mirror's health problems."""
    if why := why_not_served(using="owner"):
        yield Finding("WRONG", why)
        return
    status = mirror.status(using="owner")
    if status.fault:
        yield Finding("WRONG", f"it cannot be read: {status.fault}.")
    yield from _access(status)
    for problem in health_problems(Scope(sees_all=True), using="owner"):
        if problem.kind not in (SUSPENDED, "table_unreadable", "cannot_act"):  # these are reported above
            since = f" since {problem.since:%d %b %H:%M} UTC" if problem.since else ""
            yield Finding("WRONG" if problem.stops_work else "note", f"{problem.title}{since}. {problem.next_step}")
    if status.read_only and status.read_only != status.fault:
        yield Finding("note", f"the dashboard is read-only: {status.read_only_cause}", status.grant)
    for code in status.doubts:
        if code in mirror.NEXT_STEPS or code == "unseen":
            yield Finding("note", f"{mirror.DOUBTS[code]}. {status.advice(code)}")
    if status.is_slow and status.index:
        yield Finding("note", f"a scan takes {status.took_seconds:.0f} seconds. This makes it fast:", status.index)


def _access(status: mirror.Status) -> Findings:
    """Report why actions fail in a running process, and with this command's URL, which may be another."""
    stored = status.access_fault
    own = find_fault(parse_url(options.ATTACHED_URL), Mirror(connections["owner"].connection))
    for fault in (stored, None if own and stored and own.detail == stored.detail else own):
        if fault and (fault.detail != status.fault or fault.reason.signs):
            says = f"actions fail for {fault.process or 'this command'}: {fault.detail}"
            has_advice = fault.code not in ("read_only", "unknown_schema", "unreachable")  # theirs is to run this
            yield Finding("WRONG", f"{says}. {fault.reason.next_step}" if has_advice else says)
