"""The confirmation that a worker has exited, which a form needs to redrive a row that was taken from that worker.

No write to an attached table stops a frozen worker's call. Only pages ask for this, and only under a profile.
"""

from typing import Any

from django.http import HttpRequest

from fencewatch.dashboard.pages.common.rendering import mirror_status
from fencewatch.workitems.conf.mirror import is_mirror
from fencewatch.workitems.models import Batch
from fencewatch.workitems.operations.actions import ActionResult
from fencewatch.workitems.queries.batches.batches import has_taken_items
from fencewatch.workitems.queries.work.item import Item
from fencewatch.workitems.verbs.on_call import RERUNS

NOT_CONFIRMED = ActionResult(outcome="refused", because="exit_not_confirmed")


def may_be_missing(request: HttpRequest) -> bool:
    """Return whether a form for an attached table was sent without the confirmation. It runs no query."""
    return is_mirror() and request.POST.get("worker_exited") != "yes"


def is_asked_for_item(request: Any, item: Item) -> bool:
    """Return whether the item's redrive needs the confirmation. Call this inside `operator_context`."""
    is_unconfirmed = (item.was_taken or item.may_have_lost_attempt) and item.cautions.may_have_live_worker
    return is_unconfirmed and not item.facts.is_safe_to_repeat and _has_profile(request)


def is_asked_for_batch(request: Any, batch: Batch, *, then: str = "") -> bool:
    """Return whether the batch's start, with the follow-up `then`, needs the confirmation. Call it in a context."""
    redrives = batch.verb in RERUNS or (batch.verb == "verdict" and then in RERUNS)
    return redrives and batch.stage == "preview" and _has_profile(request) and has_taken_items(batch)


def _has_profile(request: Any) -> bool:
    status = mirror_status(request)
    return status is not None and status.has_profile
