"""Forms of the verbs. Each contains the state and the fence that its page showed, and a token that works once."""

import datetime
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any
from uuid import UUID, uuid4

from django.core.signing import Signer
from django.http import HttpRequest, QueryDict
from django.urls import reverse
from django.utils.crypto import constant_time_compare
from django.utils.dateparse import parse_datetime

from fencewatch.workitems.models import ActionToken
from fencewatch.workitems.operations.actions import ExpectedState, Offer
from fencewatch.workitems.operations.messages import refusal_message
from fencewatch.workitems.operations.perform import Given
from fencewatch.workitems.queries import inbox
from fencewatch.workitems.queries.double_effects import may_close_double
from fencewatch.workitems.queries.overview import Item
from fencewatch.workitems.states import State
from fencewatch.workitems.verbs import CLOSE_DOUBLE, ON_ITEMS, VERBS
from fencewatch.workitems.verbs.row import Input, Verb

INPUTS = {field.name: field for verb in VERBS.values() for field in verb.inputs}
TEXTS = ("reason", *INPUTS)
_FIELD_OF = {"reason_missing": "reason", "reason_names_the_item": "reason"} | {
    because: field.name for verb in VERBS.values() for field in verb.inputs for because in field.refusals
}
SECOND_PERSON_NEEDED = "second_person_needed"
_SETTLING = ("not_settled", "looked_before_settled")
# Without a look-up for the work of foreign workers, the form of the verdict takes the place of the reconcile.
_BY_HAND = replace(
    VERBS["verdict"],
    button="Reconcile",
    does="records what the other system says",
    consequences=(
        "Look the operation up in the other system yourself. Reveal shows its id.",
        *VERBS["verdict"].consequences,
    ),
)


def verbs_of(item: Item) -> tuple[str, ...]:
    """The verbs that the page shows for an item in this state. The database decides whether they are allowed."""
    if item.awaits_approval:
        return tuple(verb.code for verb in ON_ITEMS if verb.before_first_run)
    return tuple(verb.code for verb in ON_ITEMS if item.state in verb.states)


def wrong_field(because: str | None) -> str:
    """The field that a refusal is about; empty if it is about none."""
    return _FIELD_OF.get(because or "", "")


@dataclass(frozen=True, kw_only=True)
class ActForm:
    """One verb on a page: its form with the text typed before, or why the verb is not available."""

    verb: Verb
    why_not: str = ""
    until: datetime.datetime | None = None  # when it becomes available
    token: str = ""
    state: str = ""
    fence: int | None = None
    reasons: Sequence[str] = ()
    is_open: bool = False
    fault: str = ""
    wrong: str = ""  # the name of the field that the fault is about; empty if it is about none
    given: Mapping[str, str] = field(default_factory=dict)
    is_request: bool = False  # the form sends a request to a second person
    url: str = ""
    caution: str = ""

    @property
    def offered(self) -> bool:
        """Whether the page shows the form."""
        return not self.why_not

    @property
    def fields(self) -> tuple[tuple[Input, str], ...]:
        """The verb's inputs beside the reason, each with the text typed before."""
        return tuple((input_, self.given.get(input_.name, "")) for input_ in self.verb.inputs)


def forms_of(
    item: Item,
    offers: Sequence[Offer],
    *,
    user_id: int,
    tried: str = "",
    fault: str = "",
    wrong: str = "",
    given: Mapping[str, str] | None = None,
) -> tuple[ActForm, ...]:
    """A form for each verb that applies to the item's state. The form of `tried` is open and keeps its text."""

    def form(offer: Offer) -> ActForm:
        is_request = offer.because == SECOND_PERSON_NEEDED
        subject = request_subject(item.full, offer.verb) if is_request else item.full
        return ActForm(
            verb=_BY_HAND if offer.verb == "verdict" and by_hand else VERBS[offer.verb],
            caution=item.facts.caution(offer.verb, claims=item.attempts) if item.facts.is_foreign else "",
            why_not="" if is_request else _why_not(offer.because, item),
            until=offer.settles_at if offer.because in _SETTLING else None,
            token=token_for(user_id, "request" if is_request else offer.verb, subject, item.state, item.fence),
            state=item.state,
            fence=item.fence,
            reasons=(*item.facts.reasons, *VERBS[offer.verb].reasons),
            is_open=offer.verb == tried and (is_request or offer.because is None),
            fault=fault if offer.verb == tried else "",
            wrong=wrong,
            given=(given or {}) if offer.verb == tried else {},
            is_request=is_request,
            url=reverse("request" if is_request else "act", args=[item.full, offer.verb]),
        )

    applies, by_hand = verbs_of(item), item.facts.is_reconciled_by_hand
    forms = [form(offer) for offer in offers if offer.verb in applies and not (by_hand and offer.verb == "reconcile")]
    return tuple(sorted(forms, key=lambda one: one.verb is not _BY_HAND))


def closing_form(
    item: Item, *, user_id: int, tried: str, fault: str, wrong: str, given: Mapping[str, str] | None
) -> ActForm | None:
    """The form that closes the item's double effect; None if it has no open one."""
    if item.double is None or not item.double.is_open:
        return None
    verb, is_tried = CLOSE_DOUBLE, tried == CLOSE_DOUBLE.code
    may = may_close_double(item.tenant_digest)
    return ActForm(
        verb=verb,
        why_not="" if may else refusal_message("not_permitted"),
        token=token_for(user_id, verb.code, item.full, item.state, item.fence),
        state=item.state,
        fence=item.fence,
        reasons=verb.reasons,
        is_open=is_tried and may,
        fault=fault if is_tried else "",
        wrong=wrong,
        given=(given or {}) if is_tried else {},
        url=reverse("close-double", args=[item.full]),
    )


def _why_not(because: str | None, item: Item) -> str:
    """Why a verb is not available, with a next step that this item's page offers."""
    if because == "no_fresh_verdict" and item.facts.is_reconciled_by_hand:
        return refusal_message("no_fresh_answer")
    if because == "not_understood" and item.facts.is_foreign:
        return "The payload is invalid. Correct the file of job types, or let your producer enqueue a new operation."
    return refusal_message(because)


def others_of(item: Item, offers: Sequence[Offer]) -> tuple[tuple[str, str], ...]:
    """The verbs that do not apply to the item's state, each with the reason."""
    applies = verbs_of(item)
    return tuple(
        (VERBS[offer.verb].button, refusal_message(offer.because)) for offer in offers if offer.verb not in applies
    )


def request_subject(digest: str, verb: str) -> str:
    """The subject of the token in a form that sends a request to a second person."""
    return f"{digest}/{verb}"


def token_for(user_id: int, verb: str, subject: str, state: str, fence: object) -> str:
    """A new token, signed for this person, verb, subject, state and fence: `<uuid>.<signature>`."""
    token = uuid4()
    return f"{token}.{_signature(token, user_id, verb, subject, state, fence)}"


def read_token(text: str, *, user_id: int, verb: str, subject: str, state: str, fence: object) -> UUID | None:
    """The token, if it was made for exactly this. Otherwise None, which the database refuses and logs."""
    plain, _, signature = text.partition(".")
    try:
        token = UUID(plain)
    except ValueError:
        return None
    fits = constant_time_compare(signature, _signature(token, user_id, verb, subject, state, fence))
    return token if fits else None


def _signature(token: UUID, user_id: int, verb: str, subject: str, state: str, fence: object) -> str:
    return Signer(salt="fencewatch.action").signature(f"{token}|{user_id}|{verb}|{subject}|{state}|{fence}")


def texts_of(data: QueryDict) -> dict[str, str]:
    """The text that was typed, without NUL, which PostgreSQL cannot store. A payload stays unchanged."""
    return {name: data.get(name, "").replace("\x00", "\ufffd") for name in TEXTS} | {"payload": data.get("payload", "")}


def given_to(verb: Verb, texts: Mapping[str, str]) -> Given:
    """The values of the verb's inputs, for the database."""
    return {field.name: field.read(texts[field.name]) for field in verb.inputs}


def form_done(request: HttpRequest, **about: Any) -> ActionToken | None:
    """The stored answer of the form whose token is in the address, if this person sent it and it was applied."""
    try:
        token = UUID(request.GET.get("did", ""))
    except ValueError:
        return None
    return ActionToken.objects.filter(token=token, outcome="applied", **about).first()


def lost_texts(texts: Mapping[str, str], forms: Iterable[ActForm]) -> tuple[str, ...]:
    """The text that was typed into a form that the page no longer has, so that the person can copy it."""
    if any(form.is_open for form in forms):
        return ()
    names = ("reason", *(name for name, field in INPUTS.items() if field.kind in ("text", "long_text", "payload")))
    return tuple(texts[name] for name in names if texts[name].strip())


def seen_by(data: QueryDict, *, user_id: int, verb: str, subject: str) -> ExpectedState:
    """What the page of the form showed. An invalid fence becomes -1, which fits no token."""
    state, text = data.get("state", "").replace("\x00", "\ufffd"), data.get("fence", "")
    fence = int(text) if text.isascii() and text.isdecimal() and len(text) < 19 else -1
    token = read_token(data.get("token", ""), user_id=user_id, verb=verb, subject=subject, state=state, fence=fence)
    return ExpectedState(state=state, fence=fence, reason=texts_of(data)["reason"], token=token)


@dataclass(frozen=True, kw_only=True)
class AboutJobType:
    """What a form about a job type sent."""

    name: str
    texts: Mapping[str, str]
    seen_at: datetime.datetime | None  # the time that the page of the form showed as the job type's state
    token: UUID | None


def about_job_type(data: QueryDict, *, user_id: int, verb: str) -> AboutJobType:
    """Read a form whose state is a time or nothing."""
    name, state = data.get("job_type", "").replace("\x00", "\ufffd")[:200], data.get("state", "")
    token = read_token(data.get("token", ""), user_id=user_id, verb=verb, subject=name, state=state, fence=None)
    # The token fits only a state that a page has shown, so this text is a time.
    seen_at = parse_datetime(state) if state and token else None
    return AboutJobType(name=name, texts=texts_of(data), seen_at=seen_at, token=token)


def verbs_for_many(states: Sequence[State]) -> list[Verb]:
    """The verbs that this person can use for many items in these states."""
    fitting = [
        verb
        for verb in ON_ITEMS
        if verb.for_many and (set(verb.states) & set(states) or (verb.before_first_run and State.QUEUED in states))
    ]
    refused = inbox.refusals([verb.code for verb in fitting], job_type="")
    allowed = [verb for verb in fitting if refused[verb.code] is None]
    return sorted(allowed, key=lambda verb: verb.code != "redrive")  # it asks first, so it clears most
