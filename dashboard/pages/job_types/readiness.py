"""The readiness board, which shows whether each job type is ready for production, and on what evidence."""

import datetime
from dataclasses import dataclass
from urllib.parse import urlencode

from django.contrib import messages
from django.http import HttpResponse, QueryDict
from django.urls import reverse
from django.views.decorators.http import require_safe

from fencewatch.dashboard.pages.common.action_forms import posted_token, token_for
from fencewatch.dashboard.pages.common.context import PersonRequest, operator_view
from fencewatch.dashboard.pages.common.cross_shard import decided_in_main
from fencewatch.dashboard.pages.common.known_filters import accepts_filters
from fencewatch.dashboard.pages.common.rendering import SeeOther, live, missing, page
from fencewatch.dashboard.pages.job_types.tables import BoardTable
from fencewatch.dashboard.people.names import names_of
from fencewatch.dashboard.routing.actions import post_only
from fencewatch.dashboard.services.statuses import status_of
from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all
from fencewatch.workitems.features.readiness import attestations, board
from fencewatch.workitems.features.readiness.attestations import REVIEW, TERMS, USUAL_TERM, Attestation, FormField
from fencewatch.workitems.features.readiness.controls import ATTESTATIONS
from fencewatch.workitems.operations.messages import refusal_message
from fencewatch.workitems.queries.common.reading import database_clock, stamp_of
from fencewatch.workitems.verbs import VERBS

MAX_FIELDS = 2_000  # bounds the work for a forged form


@dataclass(frozen=True, kw_only=True)
class ConfirmForm:
    """The form in which a user confirms missing facts (attestations), such as the owner, of one or more job types."""

    job_type: str
    fields: tuple[tuple[FormField, str], ...]  # each question with its prefilled answer
    state: str  # the number of the newest attestation when the page was rendered
    token: str
    months: int
    terms: tuple[int, ...] = TERMS

    @property
    def answers(self) -> int:
        """The number of attestations that the form can record."""
        return sum(len(question.job_types) for question, _ in self.fields)


@require_safe
@operator_view
@accepts_filters("type", "sort")
def board_page(request: PersonRequest) -> HttpResponse:
    """Show which production requirements (controls) each job type meets, or the evidence for one job type."""
    return _page(request, _plain(request.GET.get("type", "")))


@post_only
@decided_in_main
@operator_view
def confirm(request: PersonRequest) -> HttpResponse:
    """Record attestations, such as who owns a job type."""
    given = request.POST
    name, state = _plain(given.get("job_type", "")), _plain(given.get("state", ""))
    answer = attestations.confirm(
        _submitted_attestations(given),
        months=_number(given, "months"),
        seen=_number(given, "state"),
        token=posted_token(request, "confirm", name, state),
    )
    if answer.outcome != "applied":
        return _page(request, name, because=refusal_message(answer.because), status=status_of(answer))
    messages.success(request, f"{VERBS['confirm'].done}. It is on record with your name.")
    return SeeOther(_url(name))


@post_only
@operator_view
def prove(request: PersonRequest) -> HttpResponse:
    """Ask workers to run the readiness checks of one job type or all. The page polls for the results."""
    name = _plain(request.POST.get("job_type", ""))
    answer = attestations.prove(name, token=posted_token(request, "prove", name))
    if answer.outcome != "applied":
        return _page(request, name, because=refusal_message(answer.because), status=status_of(answer))
    messages.success(request, f"{VERBS['prove'].done}.")
    return SeeOther(_url(name))


def _url(name: str) -> str:
    return f"{reverse('readiness')}?{urlencode({'type': name})}" if name else reverse("readiness")


def _submitted_attestations(data: QueryDict) -> list[Attestation]:
    """Return the attestations in a submitted readiness form. An answer about several job types gives one for each."""
    # Each `says` field pairs with an `about` field, which names the kind of attestation and its job types.
    return [
        Attestation(job_type=name, kind=kind, says=says.strip())
        for about, says in _typed(data).items()
        for kind, _, names in [about.partition(" ")]
        for name in names.split()
        if kind in ATTESTATIONS and says.strip()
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
    """Render one job type's readiness, or every job type's if `name` is "". `because` says why a form was refused."""
    listed = board.board(job_type=name or None)
    if name and not listed:
        return missing(request)
    at, permissions = database_clock(), _permissions()
    context = {
        "listed": listed,
        "one": listed[0] if name else None,
        "table": BoardTable(listed).sorted_for(request),
        "standings": tuple(board.Standing),
        "means": board.MEANS,
        "means_not": board.MEANS_NOT,
        "at": at,
        "because": because,
        "form": _form(request, name, at, permissions),
        "prove": VERBS["prove"],
        "prove_token": token_for(request.person.user_id, "prove", name) if "prove" in permissions else "",
        "names": names_of(found.by for one in listed for cell in one.cells for found in cell.evidence) if name else {},
    }
    if because:
        return page(request, "job_types/readiness", context | {"live_url": _url(name), "polls": True}, status=status)
    return live(request, "job_types/readiness", context, stamp=stamp_of(at, listed))


def _permissions() -> frozenset[str]:
    """Return the readiness actions that the user may perform. Each needs a role that covers all tenants."""
    wanted = ["confirm", "review_data_flow", "prove"]
    sql = "SELECT v FROM unnest(%s::text[]) v WHERE fencewatch.person_may(v, NULL)"
    return frozenset(verb for (verb,) in fetch_all(sql, [wanted], using=DASHBOARD))


def _form(request: PersonRequest, name: str, at: datetime.datetime, permissions: frozenset[str]) -> ConfirmForm | None:
    """Build the form for the attestations that the job type `name` lacks, or that any job type lacks if `name` is "".

    Return None if no attestation is missing, or if the user may not attest.
    """
    if "confirm" not in permissions:
        return None
    state = str(attestations.last_number())
    kinds = [kind for kind in ATTESTATIONS if kind != REVIEW or "review_data_flow" in permissions]
    asked = attestations.questions(at=at, kinds=kinds, job_type=name)
    if not asked:
        return None
    typed, months = _typed(request.POST), _number(request.POST, "months")
    return ConfirmForm(
        job_type=name,
        fields=tuple((question, typed.get(question.about, question.known)) for question in asked),
        state=state,
        token=token_for(request.person.user_id, "confirm", name, state),
        months=months if months in TERMS else USUAL_TERM,
    )
