"""Output of items and approval requests for `fencewatch work`, without raw ids. Its JSON is the HTTP API's."""

from collections.abc import Sequence

from fencewatch.dashboard.api.shapes import item_as_json as item_as_json
from fencewatch.dashboard.api.shapes import request_as_json as request_as_json
from fencewatch.dashboard.api.shapes import row_as_json as row_as_json
from fencewatch.workitems.identifiers import show, show_fence
from fencewatch.workitems.operations.actions import Offer
from fencewatch.workitems.operations.messages import refusal_message
from fencewatch.workitems.queries.approval_requests import Request
from fencewatch.workitems.queries.overview import Item, Row
from fencewatch.workitems.queries.rows import spell
from fencewatch.workitems.text.control_characters import one_line


def row_as_line(row: Row) -> str:
    """Format one row of an item list as a single line."""
    state = f"{row.state}{f' ({row.condition})' if row.condition else ''}"
    return one_line(
        f"{row.full}  {row.short}  {state:<18} fence {show_fence(row.fence)}  {spell(row.age_seconds):>10}"
        f"  {row.job_type}  {row.tenant_label}"
    )


def request_as_line(request: Request) -> str:
    """Format a two-person approval request as a single line."""
    note = "for you to decide" if request.is_yours_to_decide else refusal_message(request.refusal)
    return one_line(
        f"{request.request_id}  {request.verb} {request.full}  {show(bytes.fromhex(request.full))},"
        f" fence {show_fence(request.fence)}: {request.why}  ({note})"
    )


def item_as_text(item: Item, offers: Sequence[Offer]) -> str:
    """Format an item as text: its state, the next step, and the actions that the user may perform."""
    attempt = "" if item.is_pending else f", attempt {item.attempts} of {item.max_attempts}"
    lines = [
        f"{item.full}  {item.short}  {item.job_type}  {item.tenant_label}",
        f"{item.state}{' (pending)' if item.is_pending else ''}, fence {show_fence(item.fence)}{attempt}",
        item.reason,
        *([f"Priority: {item.priority}"] if item.priority else []),
        *([f"Cause: {item.cause}"] if item.cause else []),
        *([f"{item.contradiction_words} Ask the provider which is true."] if item.contradiction else []),
        *([f"{item.double.title}. Close this on the item's page."] if item.double and item.double.is_open else []),
        *(f"The earlier worker {one.name} may be alive. Stop it before a verdict." for one in item.earlier_workers),
        f"Next step: {item.next_owner}",
        f"Duplicate risk: {item.duplicate_risk}",
    ]
    if item.newest_run:
        run = item.newest_run
        until = f", valid until {run.valid_until:%H:%M:%S} UTC" if run.valid_until else ""
        lines.append(f"Reconcile with fence {show_fence(run.fence)}: {run.verdict or run.status}{until}")
    lines += [f"  {offer.verb}: {refusal_message(offer.because) or 'available'}" for offer in offers]
    return "\n".join(map(one_line, lines))
