"""The page of an attached table's rows that no list has: old ones, those beyond a limit, and unreadable ones."""

from typing import Any

from django.contrib import messages
from django.http import HttpResponse
from django.views.decorators.http import require_http_methods

from fencewatch.dashboard.pages.common.action_forms import ActionForm, posted_text, posted_token, token_for
from fencewatch.dashboard.pages.common.context import PersonRequest, operator_view
from fencewatch.dashboard.pages.common.known_filters import accepts_filters
from fencewatch.dashboard.pages.common.rendering import SeeOther, mirror_status, missing, page
from fencewatch.dashboard.services.statuses import status_of
from fencewatch.workitems.mirror.scanning.limits import LIMITS
from fencewatch.workitems.mirror.table.profile import DEAD
from fencewatch.workitems.operations.old_rows import decide, old_rows
from fencewatch.workitems.queries.status.mirror import UNLISTED
from fencewatch.workitems.queries.status.unreadable import unreadable_items
from fencewatch.workitems.verbs import ON_OLD_ROWS
from fencewatch.workitems.verbs.row import SeenCount

MOST_UNREADABLE = 200  # on the page
_FORM = "old_rows"  # one form has both actions, and so one token
_ROWS = SeenCount(name="rows", label="")


@require_http_methods(["GET", "HEAD", "POST"])
@operator_view
@accepts_filters()
def unlisted_page(request: PersonRequest) -> HttpResponse:
    """Count the rows that are not listed. A POST brings a job type's old rows in, or writes them off."""
    if request.method != "POST":
        return page(request, "overview/unlisted", _context(request))
    verb = next((one for one in ON_OLD_ROWS if one.code == request.POST.get("verb")), None)
    if verb is None:
        return missing(request)
    job_type, reason = posted_text(request.POST, "type"), posted_text(request.POST, "reason")
    rows = _ROWS.read(request.POST.get(verb.code, ""))
    answer = decide(verb.code, job_type, rows=rows, reason=reason, token=posted_token(request, _FORM, job_type))
    if answer.outcome == "applied":
        messages.success(request, f"{verb.done}. {verb.next}")
        return SeeOther(request.path)
    refused = ActionForm(verb=verb).refused(answer.because, {"reason": reason, "type": job_type})
    return page(request, "overview/unlisted", _context(request, refused), status=status_of(answer))


def _context(request: PersonRequest, refused: ActionForm | None = None) -> dict[str, Any]:
    mirror = mirror_status(request)
    if mirror is None:
        return {"refused": refused}
    reasons = [reason for verb in ON_OLD_ROWS for reason in verb.reasons]

    def form_of(job_type: str) -> ActionForm:
        typed = refused.submitted if refused and refused.submitted["type"] == job_type else {}
        token = token_for(request.person.user_id, _FORM, job_type)
        return ActionForm(verb=ON_OLD_ROWS[0], token=token, reasons=reasons, submitted=typed)

    labels = {tenant.full: tenant.label for tenant in request.person.tenants}
    return {
        "refused": refused,
        "old": [(rows, form_of(rows.job_type)) for rows in old_rows()],
        "beyond": [count for count in mirror.counts if count.flaw == UNLISTED and count.by_type],
        "limit": LIMITS[DEAD],
        "unreadable": [(one, labels.get(one.tenant_digest.hex())) for one in unreadable_items(most=MOST_UNREADABLE)],
        "has_tenants": len(labels) > 1,
    }
