"""Forms for operator actions. Each carries the state and fence that its page showed, and a signed single-use token."""

import datetime
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, cast
from uuid import UUID, uuid4

from django.core.signing import Signer
from django.http import HttpRequest, QueryDict
from django.urls import reverse
from django.utils.crypto import constant_time_compare
from django.utils.dateparse import parse_datetime

from fencewatch.dashboard.pages.common.follow_ups import follow_ups_on
from fencewatch.workitems.conf.abilities import abilities
from fencewatch.workitems.conf.mirror import is_mirror
from fencewatch.workitems.models import ActionToken
from fencewatch.workitems.operations.actions import ActionResult, ExpectedState, Offer
from fencewatch.workitems.operations.messages import refusal_message, set_list_of
from fencewatch.workitems.operations.perform import Inputs
from fencewatch.workitems.queries.inbox import inbox
from fencewatch.workitems.queries.work.double_effects import may_close_double
from fencewatch.workitems.queries.work.item import Item, reason_against_write
from fencewatch.workitems.states import MirrorState, State
from fencewatch.workitems.verbs import CLOSE_DOUBLE, ON_ITEMS, VERBS
from fencewatch.workitems.verbs.row import Input, Verb

INPUTS = {field.name: field for verb in VERBS.values() for field in verb.inputs}
TEXTS = ("reason", "then", *INPUTS)
_FIELD_OF = {"reason_missing": "reason", "reason_names_the_item": "reason", "exit_not_confirmed": "worker_exited"} | {
    because: field.name for verb in VERBS.values() for field in verb.inputs for because in field.refusals
}
SECOND_APPROVER_NEEDED = "second_person_needed"
_SETTLING = ("not_settled", "looked_before_settled")
_VERDICT_WITHOUT_LOOKUP = replace(
    VERBS["verdict"],
    consequences=(
        "Look the operation up in the other system yourself. Reveal shows its id.",
        *VERBS["verdict"].consequences,
    ),
)
_RUN_ELSEWHERE = replace(VERBS["run_elsewhere"], button=VERBS["run_elsewhere"].submit)
_VERDICT_ON_QUARANTINED = replace(_VERDICT_WITHOUT_LOOKUP, does="records whether it acted before it was quarantined")
REVEAL_ALL = replace(VERBS["reveal"], does="shows its ids, error and payload, and logs that you saw them")


def _states_of(verb: Verb) -> set[State]:
    if is_mirror():
        return {*verb.states}
    return set() if verb.needs_mirror else {*verb.states, *verb.own_states}


def applicable_actions(item: Item) -> tuple[str, ...]:
    """Return the codes of the actions that apply to the item's state. The database checks permissions."""
    if item.state is MirrorState.GONE:  # its id is needed to find out what became of the row
        return ("reveal",)
    if item.awaits_approval:
        return tuple(verb.code for verb in ON_ITEMS if verb.before_first_run)
    more: tuple[str, ...] = ("check", "approve") if item.is_rejected else ()
    is_in_doubt = (item.begun and not item.facts.is_safe_to_repeat) or (item.step and item.step.code == "verdict")
    if item.state is State.QUARANTINED and is_in_doubt:
        more = ("verdict",)
    fitting = [verb.code for verb in ON_ITEMS if item.state in _states_of(verb) or verb.code in more]
    if item.state is State.FAILED_TERMINAL:
        return tuple(code for code in fitting if {"redrive": item.ran_out, "abandon": not item.closed}.get(code, True))
    return tuple(fitting)


def wrong_field(because: str | None) -> str:
    """Return the name of the form field that caused an action to be refused with the code `because`, or ""."""
    return _FIELD_OF.get(because or "", "")


@dataclass(frozen=True, kw_only=True)
class ActionForm:
    """The data for rendering one operator action's form, or the reason why the action is unavailable."""

    verb: Verb
    why_not: str = ""
    until: datetime.datetime | None = None  # when it becomes available
    token: str = ""
    state: str = ""
    fence: int | None = None
    reasons: Sequence[str] = ()
    is_open: bool = False
    fault: str = ""
    wrong: str = ""  # the field that the error message in `fault` refers to, if any
    submitted: Mapping[str, str] = field(default_factory=dict)
    is_request: bool = False  # the form requests a second approver instead of acting
    url: str = ""
    caution: str = ""
    keeps_row: str = ""  # why a verdict that it happened would leave an attached table's row as it is
    follow_ups: Mapping[str, bool] = field(default_factory=dict)  # see follow_ups.py

    @property
    def offered(self) -> bool:
        """True if the action is available."""
        return not self.why_not

    @property
    def fields(self) -> tuple[tuple[Input, str], ...]:
        """The action's inputs other than the reason, each with the text submitted before."""
        return tuple((input_, self.submitted.get(input_.name, "")) for input_ in self.verb.inputs)

    def refused(self, because: str | None, fields: Mapping[str, str] | None) -> ActionForm:
        """Return a copy of this form that shows the error for the refusal code `because`, and keeps `fields`."""
        return replace(
            self, is_open=True, fault=refusal_message(because), wrong=wrong_field(because), submitted=fields or {}
        )


def forms_for_item(
    item: Item,
    offers: Sequence[Offer],
    *,
    user_id: int,
    tried: str = "",
    fault: str = "",
    wrong: str = "",
    submitted: Mapping[str, str] | None = None,
) -> tuple[ActionForm, ...]:
    """Build a form for each operator action in `offers` that applies to the item.

    After a refused submission, `tried` names the action. Its form is shown open, with the error message `fault`, the
    invalid field `wrong` and the `submitted` fields.
    """

    def form(offer: Offer) -> ActionForm:
        is_request = offer.because == SECOND_APPROVER_NEEDED
        subject = request_subject(item.full, offer.verb) if is_request else item.full
        caution = item.facts.caution(
            offer.verb, claims=item.attempts, begun=item.begun, may_be_alive=item.cautions.may_have_live_worker
        )
        return ActionForm(
            verb=reworded.get(offer.verb) or VERBS[offer.verb],
            caution=caution if item.facts.is_foreign else "",
            keeps_row=_why_row_stays(item) if offer.verb == "verdict" else "",
            why_not="" if is_request else _why_not(offer, item),
            until=offer.settles_at if offer.because in _SETTLING else None,
            token=token_for(user_id, "request" if is_request else offer.verb, subject, item.state, item.fence),
            state=item.state,
            fence=item.fence,
            reasons=(*item.facts.reasons, *VERBS[offer.verb].reasons),
            is_open=offer.verb == tried and (is_request or offer.because is None),
            fault=fault if offer.verb == tried else "",
            wrong=wrong,
            submitted=(submitted or {}) if offer.verb == tried else {},
            is_request=is_request,
            follow_ups={} if is_request else follow_ups_on(item, offer.verb, offers),
            url=reverse("request" if is_request else "act", args=[item.full, offer.verb]),
        )

    applies, by_hand = applicable_actions(item), item.facts.is_reconciled_by_hand
    reworded = {
        "verdict": _VERDICT_WITHOUT_LOOKUP if by_hand else None,
        "reveal": REVEAL_ALL,
        "run_elsewhere": _RUN_ELSEWHERE,
    }
    if item.state is State.QUARANTINED:
        reworded["verdict"] = _VERDICT_ON_QUARANTINED
    return tuple(form(one) for one in offers if one.verb in applies and not (by_hand and one.verb == "reconcile"))


def closing_form(
    item: Item, *, user_id: int, tried: str, fault: str, wrong: str, submitted: Mapping[str, str] | None
) -> ActionForm | None:
    """Build the form that marks an item's duplicate effect as dealt with, or return None if no duplicate is open."""
    if item.double is None or not item.double.is_open:
        return None
    verb, is_tried = CLOSE_DOUBLE, tried == CLOSE_DOUBLE.code
    may = may_close_double(item.tenant_digest)
    return ActionForm(
        verb=verb,
        why_not="" if may else refusal_message("not_permitted"),
        token=token_for(user_id, verb.code, item.full, item.state, item.fence),
        state=item.state,
        fence=item.fence,
        reasons=verb.reasons,
        is_open=is_tried and may,
        fault=fault if is_tried else "",
        wrong=wrong,
        submitted=(submitted or {}) if is_tried else {},
        url=reverse("close-double", args=[item.full]),
    )


def _why_not(offer: Offer, item: Item) -> str:
    """Turn the offer's refusal code into a message that suggests only next steps which this item's page offers."""
    because = offer.because
    if because == "unsafe_for_row":
        return reason_against_write(item.digest, set_list_of(offer.verb)) or refusal_message(because)
    if because == "not_understood" and item.facts.is_foreign:
        return "The payload is invalid. Correct the file of job types, or let your producer enqueue a new operation."
    return refusal_message(because, verb=offer.verb)


def _why_row_stays(item: Item) -> str:
    return (is_mirror() and reason_against_write(item.digest, "succeed")) or ""


def inapplicable_actions(item: Item, offers: Sequence[Offer]) -> tuple[tuple[str, str], ...]:
    """Return the label of each action that does not apply to the item's state, with the reason."""
    applies = applicable_actions(item)
    return tuple(
        (VERBS[offer.verb].button, refusal_message(offer.because, verb=offer.verb))
        for offer in offers
        if offer.verb not in applies
    )


def request_subject(digest: str, verb: str) -> str:
    """Return `<digest>/<verb>`, the subject that is signed into the token of an approval request's form."""
    return f"{digest}/{verb}"


def token_for(user_id: int, verb: str, subject: str, state: str = "", fence: object = None) -> str:
    """Create a single-use form token, `<uuid>.<signature>`, bound to a user, action, subject, state and fence."""
    token = uuid4()
    return f"{token}.{_signature(token, user_id, verb, subject, state, fence)}"


def read_token(text: str, *, user_id: int, verb: str, subject: str, state: str, fence: object) -> UUID | None:
    """Return a form token's UUID if it was signed for these values, or else None.

    Callers pass None on to the database, which refuses the action and records that in the audit log.
    """
    plain, _, signature = text.partition(".")
    try:
        token = UUID(plain)
    except ValueError:
        return None
    fits = constant_time_compare(signature, _signature(token, user_id, verb, subject, state, fence))
    return token if fits else None


def posted_token(request: HttpRequest, verb: str, subject: str, state: str = "") -> UUID | None:
    """Verify the single-use token of a POSTed form that carries no fence. Return its UUID, or None if it is invalid."""
    text, user_id = request.POST.get("token", ""), cast(int, request.user.pk)
    return read_token(text, user_id=user_id, verb=verb, subject=subject, state=state, fence=None)


def posted_text(data: QueryDict, name: str) -> str:
    """Return a submitted form field's text with NUL characters replaced, because PostgreSQL cannot store them."""
    return data.get(name, "").replace("\x00", "\ufffd")


def _signature(token: UUID, user_id: int, verb: str, subject: str, state: str, fence: object) -> str:
    return Signer(salt="fencewatch.action").signature(f"{token}|{user_id}|{verb}|{subject}|{state}|{fence}")


def posted_fields(data: QueryDict) -> dict[str, str]:
    """Return a form's free-text fields with NUL replaced. The payload field is left unchanged."""
    return {name: posted_text(data, name) for name in TEXTS} | {"payload": data.get("payload", "")}


def parse_inputs(verb: Verb, fields: Mapping[str, str]) -> Inputs:
    """Parse `fields`, a submitted form's fields by name, into the input values of the operator action `verb`."""
    return {field.name: field.read(fields[field.name]) for field in verb.inputs}


def form_done(request: HttpRequest, **about: Any) -> ActionToken | None:
    """Look up the form token in the URL parameter `did`. Return its `ActionToken` if applied, otherwise None."""
    try:
        token = UUID(request.GET.get("did", ""))
    except ValueError:
        return None
    return ActionToken.objects.filter(token=token, outcome="applied", **about).first()


def text_to_copy(fields: Mapping[str, str], forms: Iterable[ActionForm]) -> tuple[str, ...]:
    """Return the texts of a refused form, so that the user can copy them. Return () if the form is shown again."""
    if any(form.is_open for form in forms):
        return ()
    names = ("reason", *(name for name, field in INPUTS.items() if field.kind in ("text", "long_text", "payload")))
    return tuple(fields[name] for name in names if fields[name].strip())


def expected_state(data: QueryDict, *, user_id: int, verb: str, subject: str) -> ExpectedState:
    """Parse an item's action form into the state and fence that its page showed, the reason and the form token."""
    # An invalid fence becomes -1, which fails the token's signature check.
    state, fence = posted_text(data, "state"), _number(data.get("fence", ""), otherwise=-1)
    token = read_token(data.get("token", ""), user_id=user_id, verb=verb, subject=subject, state=state, fence=fence)
    revision = _number(data.get("revision", ""), otherwise=None)
    return ExpectedState(state=state, fence=fence, reason=posted_fields(data)["reason"], token=token, revision=revision)


def _number[Default](text: str, *, otherwise: Default) -> int | Default:
    return int(text) if text.isascii() and text.isdecimal() and len(text) < 19 else otherwise


@dataclass(frozen=True, kw_only=True)
class JobTypeSubmission:
    """The parsed fields of a submitted form that acts on a job type, for example to pause it."""

    name: str
    fields: Mapping[str, str]
    seen_at: datetime.datetime | None  # the timestamp that the page showed, to detect concurrent changes
    token: UUID | None


def job_type_submission(request: HttpRequest, verb: str) -> JobTypeSubmission:
    """Parse a submitted form that acts on a job type, such as pausing it, and verify the form's token."""
    name, state = posted_text(request.POST, "job_type")[:200], request.POST.get("state", "")
    token = posted_token(request, verb, name, state)
    # A valid token proves that the server rendered this state, so it parses as a timestamp.
    seen_at = parse_datetime(state) if state and token else None
    return JobTypeSubmission(name=name, fields=posted_fields(request.POST), seen_at=seen_at, token=token)


def batch_actions(states: Sequence[State]) -> list[Verb]:
    """Return the actions that the user may run as a batch on items in these states."""
    return list_actions(states)[0]


def list_actions(states: Sequence[State]) -> tuple[list[Verb], bool]:
    """Return `batch_actions`, and whether the user may reveal items."""
    fitting = [
        verb
        for verb in ON_ITEMS
        if verb.allows_batch and (_states_of(verb) & set(states) or (verb.before_first_run and State.QUEUED in states))
    ]
    permitted = inbox.permitted(["reveal", *(verb.code for verb in fitting)])
    allowed = [verb for verb in fitting if verb.code in permitted]
    allowed.sort(key=lambda verb: verb.code != "redrive")  # redrive first: it also reconciles
    return allowed, "reveal" in permitted and abilities().act


def refusal_context(verb: str, result: ActionResult) -> dict[str, Any]:
    """Return the template context for the banner that reports an action as not applied."""
    return {"answer": result, "because": refusal_message(result.because), "tried": VERBS[verb].button}
