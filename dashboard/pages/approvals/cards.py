"""A waiting request with its forms, for the Requests page and for an item's page after a reveal."""

import datetime
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache

from django.urls import reverse

from fencewatch.dashboard.pages.common.action_forms import REVEAL_ALL, ActionForm, token_for
from fencewatch.dashboard.routing.shards import shard_url
from fencewatch.workitems.db.current_database import shown_name
from fencewatch.workitems.operations.messages import refusal_message
from fencewatch.workitems.queries.approvals.approval_requests import Request, RequestDecision, answers_to
from fencewatch.workitems.queries.approvals.endings import Decline, declines_of
from fencewatch.workitems.queries.common.cautions import Cautions, cautions_about, has_second_approver
from fencewatch.workitems.queries.common.rows import Row, rows_of
from fencewatch.workitems.verbs import VERBS
from fencewatch.workitems.verbs.row import Verb


@dataclass(frozen=True, kw_only=True)
class Card:
    """A two-person approval request as the Requests page shows it, with the forms in which the user can decide it."""

    request: Request
    item: Row | None
    answers: Sequence[RequestDecision]
    verb: Verb
    why_not: str  # the reason, if the user may not decide
    forms: tuple[ActionForm, ...]
    reveal: ActionForm | None
    cautions: Cautions
    declines: Sequence[Decline]  # of earlier requests and batches
    lacks_approver: bool  # it is the user's own request, and nobody could agree to it

    @property
    def caution(self) -> str:
        """The warning to read before agreeing, or ""."""
        item, is_alive = self.item, self.cautions.may_have_live_worker
        if item is None:
            return ""
        return item.facts.caution(self.request.verb, claims=item.attempts, begun=item.begun, may_be_alive=is_alive)


def cards_of(waiting: Sequence[Request], *, user_id: int, at: datetime.datetime) -> list[Card]:
    """Return a card for each request, as of the database time `at`."""
    items = {row.full: row for row in rows_of([bytes.fromhex(one.full) for one in waiting], at=at)}
    answers, cautions = answers_to(waiting), cautions_about([row.digest for row in items.values()])
    declines, has_approver = declines_of([row.digest for row in items.values()]), cache(has_second_approver)
    return [
        Card(
            request=one,
            item=items.get(one.full),
            answers=answers[one.request_id],
            verb=VERBS[one.verb],
            why_not=refusal_message(one.refusal),
            forms=tuple(_decision_form(one, decision, user_id) for decision in _decisions(one)),
            reveal=_reveal_form(one, user_id) if one.is_yours_to_decide else None,
            cautions=cautions.get(bytes.fromhex(one.full), Cautions()),
            declines=declines.get(bytes.fromhex(one.full), ()),
            lacks_approver=one.refusal == "own_request"
            and not has_approver(one.verb, tenant=one.tenant_digest, job_type=one.job_type),
        )
        for one in waiting
    ]


def _decisions(request: Request) -> Sequence[str]:
    if request.waits and request.refusal == "own_request":
        return ("withdraw",)
    return ("agree", "decline") if request.is_yours_to_decide else ()


def _decision_form(request: Request, decision: str, user_id: int) -> ActionForm:
    return ActionForm(
        verb=VERBS[decision],
        token=token_for(user_id, decision, str(request.request_id)),
        reasons=VERBS[decision].reasons,
        url=shard_url(shown_name(), "decide", decision),
    )


def _reveal_form(request: Request, user_id: int) -> ActionForm:
    return ActionForm(
        verb=REVEAL_ALL,
        token=token_for(user_id, "reveal", request.full, request.state, request.fence),
        state=request.state,
        fence=request.fence,
        reasons=("To decide a request",),
        url=reverse("act", args=[request.full, "reveal"]),
    )
