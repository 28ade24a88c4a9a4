"""The board: whether each job type is safe to run, the evidence for it, and what people state about job types."""

import datetime
from dataclasses import dataclass
from urllib.parse import urlencode
from uuid import UUID

from django.contrib import messages
from django.http import HttpResponse, QueryDict
from django.urls import reverse
from django.views.decorators.http import require_safe

from fencewatch.dashboard.pages.common.action_forms import read_token, token_for
from fencewatch.dashboard.pages.common.cross_shard import decided_in_main
from fencewatch.dashboard.pages.common.rendering import SeeOther, live, missing, page, status_of
from fencewatch.dashboard.people.access import PersonRequest, operator_view
from fencewatch.dashboard.people.names import names_of
from fencewatch.dashboard.routing.actions import post_only
from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all
from fencewatch.workitems.operations.messages import refusal_message
from fencewatch.workitems.queries.reading import database_clock, stamp_of
from fencewatch.workitems.readiness import attestations, board
from fencewatch.workitems.readiness.attestations import REVIEW, TERMS, USUAL_TERM, Question, Stated
from fencewatch.workitems.readiness.controls import CONTROLS, STATEMENTS
from fencewatch.workitems.verbs import VERBS

MAX_FIELDS = 2_000  # of a form that no page of ours made


@dataclass(frozen=True, kw_only=True)
class ConfirmForm:
    """The form in which people state what only they know: of one job type, or of all where something is missing."""

    job_type: str
    fields: tuple[tuple[Question, str], ...]  # each with its text
    state: str  # the newest statement that the page knows
    token: str
    months: int
    terms: tuple[int, ...] = TERMS

    @property
    def answers(self) -> int:
        """How many statements the form can make."""
        return sum(len(question.job_types) for question, _ in self.fields)


@require_safe
@operator_view
def board_page(request: PersonRequest) -> HttpResponse:
    """Every job type, and which controls hold; or one job type, with the evidence for each control."""
    return _page(request, _plain(request.GET.get("type", "")))


@post_only
@decided_in_main
@operator_view
def confirm(request: PersonRequest) -> HttpResponse:
    """State who answers for job types, and what else only people know."""
    given = request.POST
    name, state = _plain(given.get("job_type", "")), _plain(given.get("state", ""))
    answer = attestations.confirm(
        _said(given),
        months=_number(given, "months"),
        seen=_number(given, "state"),
        token=_token(request, "confirm", name, state),
    )
    if answer.outcome != "applied":
        return _page(request, name, because=refusal_message(answer.because), status=status_of(answer))
    messages.success(request, f"{VERBS['confirm'].done}. It is on record with your name.")
    return SeeOther(_address(name))


@post_only
@operator_view
def prove(request: PersonRequest) -> HttpResponse:
    """Let workers check a job type now, or all. The page then shows the results by itself."""
    name = _plain(request.POST.get("job_type", ""))
    answer = attestations.prove(name, token=_token(request, "prove", name, ""))
    if answer.outcome != "applied":
        return _page(request, name, because=refusal_message(answer.because), status=status_of(answer))
    messages.success(request, f"{VERBS['prove'].done}.")
    return SeeOther(_address(name))


def _token(request: PersonRequest, verb: str, name: str, state: str) -> UUID | None:
    """The token of the form that was sent, if it was made for exactly this."""
    text, person = request.POST.get("token", ""), request.person.user_id
    return read_token(text, user_id=person, verb=verb, subject=name, state=state, fence=None)


def _address(name: str) -> str:
    return f"{reverse('readiness')}?{urlencode({'type': name})}" if name else reverse("readiness")


def _said(data: QueryDict) -> list[Stated]:
    """What was typed. Each text belongs to the field before it, which names its kind and its job types."""
    return [
        Stated(job_type=name, kind=kind, says=says.strip())
        for about, says in _typed(data).items()
        for kind, _, names in [about.partition(" ")]
        for name in names.split()
        if kind in STATEMENTS and says.strip()
    ]


def _typed(data: QueryDict) -> dict[str, str]:
    pairs = list(zip(data.getlist("about"), data.getlist("says"), strict=False))[:MAX_FIELDS]
    return {_plain(about): _plain(says) for about, says in pairs}


def _plain(text: str) -> str:
    return text.replace("\x00", "\ufffd")  # PostgreSQL cannot store NUL


def _number(data: QueryDict, name: str) -> int:
    text = data.get(name, "")
    return int(text) if text.isascii() and text.isdecimal() and len(text) < 10 else -1


def _page(request: PersonRequest, name: str, *, because: str = "", status: int = 200) -> HttpResponse:
    """The board, or one job type. `because`: why the form that was sent changed nothing."""
    listed = board.board(job_type=name or None)
    if name and not listed:
        return missing(request)
    at, rights = database_clock(), _rights()
    context = {
        "listed": listed,
        "one": listed[0] if name else None,
        "controls": CONTROLS,
        "standings": tuple(board.Standing),
        "means": board.MEANS,
        "means_not": board.MEANS_NOT,
        "at": at,
        "because": because,
        "form": _form(request, name, at, rights),
        "prove": VERBS["prove"],
        "prove_token": token_for(request.person.user_id, "prove", name, "", None) if "prove" in rights else "",
        "names": names_of(found.by for one in listed for cell in one.cells for found in cell.evidence) if name else {},
    }
    if because:
        return page(request, "readiness", context | {"live_url": _address(name), "polls": True}, status=status)
    return live(request, "readiness", context, stamp=stamp_of(at, listed))


def _rights() -> frozenset[str]:
    """What this person may do here. Job types belong to every tenant, so it takes a role in all of them."""
    wanted = ["confirm", "review_data_flow", "prove"]
    found = fetch_all(
        "SELECT v FROM unnest(%(verbs)s::text[]) v WHERE fencewatch.person_may(v, NULL)",
        {"verbs": wanted},
        using=DASHBOARD,
    )
    return frozenset(verb for (verb,) in found)


def _form(request: PersonRequest, name: str, at: datetime.datetime, rights: frozenset[str]) -> ConfirmForm | None:
    """The form, or None if this person may not state anything, or if everything is stated."""
    if "confirm" not in rights:
        return None
    state = str(attestations.last_number())
    kinds = [kind for kind in STATEMENTS if kind != REVIEW or "review_data_flow" in rights]
    asked = attestations.questions(at=at, kinds=kinds, job_type=name)
    if not asked:
        return None
    typed, months = _typed(request.POST), _number(request.POST, "months")
    return ConfirmForm(
        job_type=name,
        fields=tuple((question, typed.get(question.about, question.known)) for question in asked),
        state=state,
        token=token_for(request.person.user_id, "confirm", name, state, None),
        months=months if months in TERMS else USUAL_TERM,
    )
