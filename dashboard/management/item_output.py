"""Items and approval requests as text for `fencewatch work`, without raw ids."""

from collections.abc import Sequence

from fencewatch.workitems.conf.mirror import is_mirror
from fencewatch.workitems.identifiers import show, show_fence
from fencewatch.workitems.operations.actions import Offer
from fencewatch.workitems.operations.messages import refusal_message
from fencewatch.workitems.queries.approvals.approval_requests import Request
from fencewatch.workitems.queries.approvals.endings import Decline
from fencewatch.workitems.queries.common.rows import Row, duration_in_words
from fencewatch.workitems.queries.status.mirror import DOUBTS, UNLISTED, Status
from fencewatch.workitems.queries.work.item import Item
from fencewatch.workitems.text.control_characters import one_line


def fence_option(fence: int) -> str:
    """Format a fencing token as `--fence` takes it, such as `1:7`. A mirrored one has no timeline."""
    return str(fence) if is_mirror() else show_fence(fence)


def row_as_line(row: Row, status: Status | None = None) -> str:
    """Format one row of an item list as a single line."""
    state = f"{row.state}{f' ({row.condition})' if row.condition else ''}"
    fence = "" if status and "fence" in status.absent else f"fence {fence_option(row.fence)}  "
    return one_line(
        f"{row.full}  {row.short}  {state:<18} {fence}{duration_in_words(row.age_seconds):>10}"
        f"  {row.job_type}  {row.tenant_label}"
    )


def decline_as_line(decline: Decline) -> str:
    """Format a second approver's decline as a single line."""
    items = f" for {'at least ' * decline.is_cut}{decline.items:,} of these items" if decline.items else ""
    return f"A second approver declined {decline.verb}{items}{f': {decline.why}' if decline.why else '.'}"


def request_as_line(request: Request, declines: Sequence[Decline] = ()) -> str:
    """Format a two-person approval request, with the earlier declines of its item, as a single line."""
    note = "for you to decide" if request.is_yours_to_decide else refusal_message(request.refusal)
    return one_line(
        f"{request.request_id}  {request.verb} {request.full}  {show(bytes.fromhex(request.full))},"
        f" fence {fence_option(request.fence)}: {request.why}  ({note})"
        + "".join(f"  {decline_as_line(one)}" for one in declines)
    )


def mirror_as_lines(status: Status | None) -> list[str]:
    """Return a warning for each reason why a mirror's items may be old or incomplete."""
    if status is None:
        return []
    unlisted = [count for count in status.counts if count.flaw == UNLISTED]
    return [
        *(f"Warning: {DOUBTS[code]}. {status.advice(code)}" for code in status.doubts),
        *(f"{count.items:,} more {count.state} rows of the table are not listed." for count in unlisted),
    ]


def item_as_text(item: Item, offers: Sequence[Offer], status: Status | None = None) -> str:
    """Format an item as text: its state, the next step, and the actions that the user may perform."""
    absent = status.absent if status else ()
    fence = "" if "fence" in absent else f", fence {fence_option(item.fence)}"
    revision = f", revision {item.revision}" if item.revision and item.state != "gone" else ""
    limit = "" if "max_attempts" in absent or item.attempts > item.max_attempts else f" of {item.max_attempts}"
    attempt = "" if item.is_pending or "attempts" in absent else f", attempt {item.attempts}{limit}"
    lines = [
        f"{item.full}  {item.short}  {item.job_type}  {item.tenant_label}",
        f"{item.state}{' (pending)' if item.is_pending else ''}{fence}{revision}{attempt}",
        item.reason,
        *([f"Priority: {item.priority}"] if item.priority else []),
        *([f"Cause: {item.cause}"] if item.cause else []),
        *([f"{item.contradiction_words} Ask the provider which is true."] if item.contradiction else []),
        *([f"{item.double.title}. Close this on the item's page."] if item.double and item.double.is_open else []),
        *(f"The earlier worker {one.name} may be alive. Stop it before a verdict." for one in item.earlier_workers),
        *map(decline_as_line, item.declines),
        f"Next step: {item.next_owner}{f': {item.step.label}' if item.step else ''}",
        f"Duplicate risk: {item.duplicate_risk}",
    ]
    if item.newest_run:
        run = item.newest_run
        until = f", valid until {run.valid_until:%H:%M:%S} UTC" if run.valid_until else ""
        lines.append(f"Reconcile with fence {fence_option(run.fence)}: {run.verdict or run.status}{until}")
    possible = [offer for offer in offers if offer.because != "not_offered"]
    lines += [f"  {offer.verb}: {refusal_message(offer.because, verb=offer.verb) or 'available'}" for offer in possible]
    lines += mirror_as_lines(status)
    return "\n".join(map(one_line, lines))
