"""One endpoint for each action on an item. Paths, schemas and texts are derived from workitems/verbs."""

from collections.abc import Callable
from typing import Annotated, Any, Literal, NotRequired, TypedDict

from pydantic import Field, create_model

from fencewatch.dashboard.api.actions import KEY, Result, action_token, applied
from fencewatch.dashboard.api.endpoints import ApiRequest, endpoint
from fencewatch.dashboard.api.fields import Body, Omitted, PathDigest, SeenFence, one_of
from fencewatch.dashboard.api.problems import Problem
from fencewatch.dashboard.services import actions, reveals
from fencewatch.dashboard.services.caller import Caller
from fencewatch.workitems.jobs.payloads import LIMIT_BYTES
from fencewatch.workitems.operations.actions import ExpectedState
from fencewatch.workitems.operations.perform import Inputs
from fencewatch.workitems.states import State
from fencewatch.workitems.verbs import CLOSE_DOUBLE, ON_ITEMS, VERBS
from fencewatch.workitems.verbs.row import Choice, Hours, Input, Payload, SeenCount, Verb

# The schema states the limits of texts, but the database enforces them, so that it audits a refusal as for a page.
Reason = Annotated[
    str,
    Field(description="Why, for the audit log. No real ids.", json_schema_extra={"minLength": 1, "maxLength": 2000}),
]


class StateAndFence(Body):
    """An item's state and fence as the caller saw them."""

    state: Literal[*(state.value for state in State)] = Field(description="The item's state as the caller saw it.")  # type: ignore[valid-type]
    fence: SeenFence = Field(description="The item's fence as the caller saw it.")


class Seen(StateAndFence):
    """The item as the caller saw it."""

    revision: Annotated[int, Field(ge=0, lt=10**18)] | Omitted = Field(
        None, description="The item's `revision` as the caller saw it, if it has one. The default is 0."
    )


class Revealed(TypedDict):
    """A hidden value."""

    field: str
    value: Annotated[str | None, Field(description="Null if there is none, or for a repeat after more than a minute.")]
    is_cut: NotRequired[Annotated[bool, Field(description="Present if this is only the start of a value of yours.")]]


def fields_of(verb: Verb) -> dict[str, Any]:
    """Return an action's reason and inputs as the fields of a pydantic model."""
    reason = {"reason": (Reason, ...)} if verb.takes_reason else {}
    return reason | {one.name: _field(one) for one in verb.inputs}


def body_of(verb: Verb, *, prefix: str = "", base: type[Body] = Seen) -> Any:
    """Return the model of an action's request body: the members of `base`, the reason and the inputs."""
    name = prefix + verb.code.title().replace("_", "")
    return create_model(name, __base__=base, __doc__=f"The input of `{verb.code}`.", **fields_of(verb))


def given_of(verb: Verb, body: Any) -> Inputs:
    """Return an action's inputs, read from its request body as those of a form are."""
    return {one.name: one.read(str(getattr(body, one.name))) for one in verb.inputs}


def expected(caller: Caller, body: Any, key: str | None) -> ExpectedState:
    """Return what the caller saw, with the reason and the action token for the idempotency key."""
    reason, token = getattr(body, "reason", ""), action_token(caller, key)
    return ExpectedState(state=body.state, fence=body.fence, reason=reason, token=token, revision=body.revision)


def add_endpoint(verb: Verb) -> None:
    """Add the endpoint that performs this action on an item."""

    def act(request: ApiRequest, digest: PathDigest, body: Any, key: str | None = KEY) -> Result:
        seen = expected(request.caller, body, key)
        acted = actions.perform(request.caller, verb.code, digest, seen, given_of(verb, body))
        return applied(acted.answer, message=acted.message)

    act.__annotations__["body"] = body_of(verb)
    _endpoint_of(verb)(act)


def _endpoint_of[View: Callable[..., Any]](verb: Verb, *, response: Any = Result) -> Callable[[View], View]:
    word = verb.code.replace("_", "-")
    return endpoint(
        "POST",
        f"items/{{digest:digest}}/{word}",
        name=f"item-{word}",
        response=response,
        tag="actions",
        errors=[409],
        operation_id=f"{verb.code}_item",
        summary=f"{verb.button}: {verb.does}",
        description=f"{verb.effect} Condition: {verb.condition}",
    )


def _field(one: Input) -> tuple[Any, Any]:
    text = f"{one.label}{one.hint and f' ({one.hint})'}."
    if isinstance(one, SeenCount):
        return int, Field(ge=0, lt=10**9, description=text)
    if isinstance(one, Hours):
        return int, Field(one.usual, description=text)
    kind: Any = str
    if isinstance(one, Choice):
        kind = Annotated[str, one_of([option.value for option in one.options])]
    if isinstance(one, Payload):
        text = f"{one.label}: a string that holds its JSON, of at most {LIMIT_BYTES:,} bytes. These bytes are stored."
    limit: Any = {"maxLength": one.max_length} if hasattr(one, "max_length") else None
    return kind, Field(... if one.required else "", description=text, json_schema_extra=limit)


_REVEAL = VERBS["reveal"]
Reveal = body_of(_REVEAL, base=Body)  # it changes nothing, so it needs no state and no fence


for _verb in (*ON_ITEMS, CLOSE_DOUBLE):
    if _verb is not _REVEAL:
        add_endpoint(_verb)


@_endpoint_of(_REVEAL, response=Revealed)
def reveal(request: ApiRequest, digest: PathDigest, body: Reveal, key: str | None = KEY) -> Revealed:  # type: ignore[valid-type]
    """Return a hidden value, after the audit entry about the access is committed."""
    asked: Any = body
    token = action_token(request.caller, key)
    found = reveals.reveal(request.caller, digest, field=asked.field, reason=asked.reason, token=token)
    applied(found.answer)
    part = found.parts[asked.field]
    if part.is_unreachable:
        raise Problem(503, "store_unreachable", part.misconfigured or part.note)
    shown = Revealed(field=asked.field, value=None if part.value is None else part.value.decode(errors="replace"))
    return {**shown, "is_cut": True} if part.is_cut else shown
