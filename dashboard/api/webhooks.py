"""The endpoint that settles an item from a provider's webhook. It takes only webhook tokens."""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Annotated, Any, Literal, TypedDict

from django.db import InterfaceError, OperationalError, transaction
from django.http import HttpRequest
from django.views.decorators.debug import sensitive_variables
from psycopg.errors import LockNotAvailable
from pydantic import Field
from structlog.contextvars import bind_contextvars, get_contextvars

from fencewatch.dashboard.api.authentication import Bearer, count
from fencewatch.dashboard.api.endpoints import ApiRequest, endpoint
from fencewatch.dashboard.api.fields import Body
from fencewatch.dashboard.api.problems import Problem, invalid, shard_down
from fencewatch.dashboard.people.access import STATEMENT_MILLISECONDS
from fencewatch.dashboard.services import fan_out
from fencewatch.dashboard.services.fan_out import shard_state_of
from fencewatch.version import __version__
from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import execute
from fencewatch.workitems.errors import BadIdentifier, BadItem, LivesElsewhere, RightsExpired, UnknownTenant
from fencewatch.workitems.features.cluster import availability, shards
from fencewatch.workitems.jobs.http import webhook_tokens
from fencewatch.workitems.jobs.http.webhooks import Settled
from fencewatch.workitems.jobs.references import CHARS
from fencewatch.workitems.operations.messages import refusal_message

PER_MINUTE = 6_000  # for each token; a provider sends its backlog at once after an outage

_SETTINGS = (
    "SELECT set_config('statement_timeout', %s, true), set_config('lock_timeout', '2s', true),"
    " set_config('fencewatch.software_version', %s, true), set_config('fencewatch.request_id', %s, true)"
)
_REFUSALS = {
    "not_permitted": (403, "The token is not for this tenant and job type. If it has several tenants, name one."),
    "no_such_item": (404, "No item of this tenant and job type has this key."),
    "contradicts": (409, "The item has already ended the other way. Its history has this report. Alert an operator."),
    "ambiguous": (409, "The report may be about another item, or about an earlier call. Nothing was done."),
    "not_sent": (409, "The item was never sent to its provider, so nothing was done."),
    # It was valid a moment ago, so it may only be missing on this shard. If it was revoked, the retry says so.
    "no_such_token": (503, "The token could not be confirmed. Try again."),
}


@dataclass(frozen=True)
class Holder:
    """The holder of a webhook token. It keeps the secret, which the database checks again when it settles."""

    secret: str = field(repr=False)


class WebhookToken(Bearer):
    """A token that can only settle items."""

    openapi_description = "A webhook token, from `fencewatch webhook_token add`."

    @sensitive_variables()
    def identify(self, request: HttpRequest, token: str, *, acts: bool) -> Holder | None:
        token_id = webhook_tokens.id_of(token)
        if token_id is None:
            return None
        bind_contextvars(webhook_token=token_id)
        count("webhook", str(token_id), per_minute=PER_MINUTE)
        return Holder(token)


class Report(Body):
    """The result that a provider reported. It needs `key`, `reference` or both."""

    job_type: str = Field(min_length=1, max_length=100)
    result: Literal["succeeded", "failed"]
    key: str | None = Field(None, min_length=1, description="The item's enqueue key or idempotency key.")
    reference: str | None = Field(None, min_length=1, max_length=CHARS, description="The provider's id for it.")
    tenant: str | None = Field(None, min_length=1, description="The tenant's id, if the token has several tenants.")
    code: str | None = Field(None, pattern=r"^[A-Za-z0-9][A-Za-z0-9_.:-]{0,99}$", description="The outcome code.")


class Settlement(TypedDict):
    """A report that was accepted."""

    outcome: Annotated[
        str,
        Field(
            description="`applied`; `replay` if the item had ended that way; `kept` if no item has the reference yet,"
            " or the rest of its job is running."
        ),
    ]
    state: Annotated[str | None, Field(description="The item's state, or null if no item has the reference yet.")]


@endpoint(
    "POST",
    "webhooks/settle",
    name="settle",
    response=Settlement,
    tag="webhooks",
    on_mirror=False,
    errors=[409],
    auth=WebhookToken(),
)
@sensitive_variables()
def settle(request: ApiRequest, body: Report) -> Settlement:
    """Settle an item from a provider's webhook.

    Verify the provider's signature first, because this trusts its caller. It is safe to repeat.
    """
    try:
        settled = _on_tenants_shard(request, lambda: _settle(request.auth.secret, body))
    except (BadItem, BadIdentifier) as error:
        raise invalid(("body", str(error))) from None
    if settled.because:
        status, detail = _REFUSALS[settled.because]
        now: dict[str, Any] = {"state": settled.state} if settled.state else {}
        raise Problem(status, settled.because, detail, **now)
    return Settlement(outcome=settled.outcome, state=settled.state)


def _settle(secret: str, report: Report) -> Settled:
    try:
        with transaction.atomic(using=DASHBOARD, durable=True):
            request_id = str(get_contextvars().get("request_id", ""))
            execute(_SETTINGS, [str(STATEMENT_MILLISECONDS), __version__, request_id], using=DASHBOARD)
            settled = webhook_tokens.settle(secret, **report.model_dump())
    except UnknownTenant:  # its erasure has just begun
        return Settled(outcome="refused", because="not_permitted", state=None)
    except OperationalError as error:
        if isinstance(error.__cause__, LockNotAvailable):
            raise Problem(503, "locked", refusal_message("locked")) from None
        raise
    if settled.because == "rights_expired":
        raise RightsExpired
    return settled


def _on_tenants_shard(request: ApiRequest, call: Callable[[], Settled]) -> Settled:
    """Call `call` on the current shard, and then on each shard to which the database refers its tenant."""
    sharding, name, tried = shard_state_of(request), shards.current_shard(), set()
    while name not in tried:
        tried.add(name)
        try:
            if sharding is None:
                return call()
            with shards.watched(name):
                return fan_out.with_newest_permissions(sharding, call)
        except LivesElsewhere as error:
            name = error.database
            if name not in shards.names() or availability.is_unreachable(name):
                raise shard_down([name]) from None
        except OperationalError, InterfaceError:
            if sharding:
                availability.start_probe(name, lost_connection=True)
            raise
    raise Problem(503, "locked", "The tenant is moving to another database. Try again in a few seconds.")
