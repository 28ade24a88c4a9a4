"""The OpenTelemetry spans of an item, as listed in docs/operate/traces.md.

Spans exist only if the process has imported OpenTelemetry and has a TracerProvider, the project's or that of export.py.
Otherwise these functions do almost nothing. No span contains a raw id, a payload or an exception's message.
"""

import re
import sys
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from contextvars import ContextVar
from hashlib import sha256
from typing import TYPE_CHECKING, Any, Protocol

from fencewatch.workitems.identifiers import full

if TYPE_CHECKING:
    from opentelemetry.trace import Link, Span, SpanContext, Tracer

_TRACEPARENT = re.compile(r"00-([0-9a-f]{32})-([0-9a-f]{16})-([0-9a-f]{2})")
_NOTHING: AbstractContextManager[None] = nullcontext()
_found: tuple[Any, Tracer | None] = (None, None)  # the last provider seen, and its tracer
_next_id: ContextVar[int | None] = ContextVar("fencewatch_span_id", default=None)


class Attempt(Protocol):
    """What tracing needs from a handler's `Work` object: its claim, and the OpenTelemetry span of its attempt."""

    claim: Any
    span: Any


def tracer() -> Tracer | None:
    """Return Fencewatch's tracer, or None if this process does not trace."""
    global _found
    api: Any = sys.modules.get("opentelemetry.trace")
    if api is None or not hasattr(api, "use_span"):  # another thread may be loading it
        return None
    provider = api.get_tracer_provider()
    if provider is not _found[0]:
        _found = (provider, None if isinstance(provider, api.ProxyTracerProvider) else _tracer_of(provider))
    return _found[1]


def _tracer_of(provider: Any) -> Tracer:
    made: Any = provider.get_tracer("fencewatch")
    if hasattr(made, "id_generator"):
        made.id_generator = _Ids(made.id_generator)
    found: Tracer = made
    return found


class _Ids:
    """An OpenTelemetry id generator. The span of an item's attempt gets a predictable id; others get a usual one."""

    def __init__(self, others: Any) -> None:
        self._others = others

    def __getattr__(self, name: str) -> Any:
        return getattr(self._others, name)

    def generate_span_id(self) -> int:
        """Return the id for a new span. OpenTelemetry calls this."""
        return _next_id.get() or int(self._others.generate_span_id())


def _id_of(trace_id: int, op_digest: bytes, attempt: int) -> int:
    """Derive the span id of an attempt, so that later attempts can link to it without storing it.

    The id is unique, unless a database failover lost a claim and so made its attempt number repeat.
    """
    made = sha256(trace_id.to_bytes(16) + op_digest + attempt.to_bytes(4)).digest()
    return int.from_bytes(made[:8]) or 1


def enqueue(job_types: Collection[str]) -> AbstractContextManager[Span | None]:
    """Return a context manager that traces one enqueue call. The new items store its span's `traceparent` header."""
    ours = tracer()
    if ours is None:
        return _NOTHING
    names = set(job_types)
    facts = _message("enqueue", "send")
    if len(job_types) > 1:
        facts["messaging.batch.message_count"] = len(job_types)
    return _span(ours, "enqueue", names.pop() if len(names) == 1 else "", kind="PRODUCER", facts=facts)


def traceparent(span: Span | None) -> str | None:
    """Return a span's `traceparent` header. It includes the sampling flag, so that workers follow that decision."""
    if span is None:
        return None
    context = span.get_span_context()
    if not context.is_valid:
        return None
    return f"00-{context.trace_id:032x}-{context.span_id:016x}-{context.trace_flags:02x}"


def answered(span: Span | None, rows: list[tuple[Any, ...]]) -> list[tuple[Any, ...]]:
    """Return an enqueue's result `rows` unchanged. If there is just one row, record its result on `span`."""
    if span is not None and len(rows) == 1:
        answer, *more = rows[0]
        span.set_attribute("fencewatch.answer", answer)
        if more:
            span.set_attribute("messaging.message.id", full(more[-1]))
    return rows


def start(work: Attempt) -> None:
    """Start the tracing span for one attempt at an item. The function `end` closes it, possibly in another thread."""
    ours = tracer()
    if ours is None or work.span is not None:
        return
    claim = work.claim
    origin = _origin(claim.traceparent)
    given = _next_id.set(None if origin is None else _id_of(origin.trace_id, claim.op_digest, claim.attempts))
    try:
        work.span = ours.start_span(
            f"claim {claim.job_type}",
            context=_under(origin),
            kind=_api().SpanKind.CONSUMER,
            attributes={**_message("claim", "process"), **_facts(work), "messaging.destination.name": claim.job_type},
            links=_links(origin, claim.op_digest, claim.attempts - 1),
        )
    finally:
        _next_id.reset(given)


def attempt(work: Attempt) -> AbstractContextManager[Any]:
    """Return a context manager that activates the tracing span of the attempt `work`. Start the span if needed."""
    start(work)
    return _NOTHING if work.span is None else _within(work.span)


def outcome(work: Attempt, code: str | None) -> None:
    """Add an item's outcome `code` to the tracing span of the attempt `work`."""
    if work.span is not None and code and work.span.is_recording():
        work.span.set_attribute("fencewatch.outcome_code", str(code))


def end(work: Attempt, ended: str) -> None:
    """Close the tracing span of the attempt `work`, and note on it how the attempt `ended`, such as `completed`."""
    span, work.span = work.span, None
    if span is None or not span.is_recording():  # an abandoned handler may return later
        return
    span.set_attribute("fencewatch.ended", str(ended))
    if ended != "completed":
        _failed(span, str(ended))
    span.end()


def effect(work: Attempt) -> AbstractContextManager[Span | None]:
    """Return a context manager for the span of a handler's external effect."""
    return _step("effect", work)


def reconcile(work: Attempt) -> AbstractContextManager[Span | None]:
    """Return a context manager for the span of a reconcile."""
    return _step("reconcile", work)


def note(span: Span | None, **facts: str | None) -> None:
    """Set `fencewatch.*` attributes on a span."""
    if span is not None:
        span.set_attributes({f"fencewatch.{name}": str(value) for name, value in facts.items() if value is not None})


def _step(name: str, work: Attempt) -> AbstractContextManager[Span | None]:
    """Return a context manager for the span of the step `name` of an attempt, such as its effect or a reconcile."""
    ours = tracer()
    if ours is None:
        return _NOTHING
    claim = work.claim
    if work.span is not None:
        context, links = _api().set_span_in_context(work.span), []
    else:
        origin = _origin(claim.traceparent)
        context, links = _under(origin), _links(origin, claim.op_digest, claim.attempts)
    return _span(ours, name, claim.job_type, kind="CLIENT", facts=_facts(work), context=context, links=links)


def _facts(work: Attempt) -> dict[str, Any]:
    return {
        "messaging.message.id": full(work.claim.op_digest),
        "fencewatch.fence": work.claim.fence,
        "fencewatch.attempt": work.claim.attempts,
    }


def verb(
    name: str, *, op_digest: bytes | None = None, job_type: str = "", given: str | None = None
) -> AbstractContextManager[Span | None]:
    """Return a context manager for the span of an operator action. `given` is the item's `traceparent`.

    The span joins the request's trace if there is one, and otherwise the item's.
    """
    ours = tracer()
    if ours is None:
        return _NOTHING
    origin = _origin(given)
    is_in_request = _api().get_current_span().get_span_context().is_valid
    facts = {"fencewatch.by": "person"} | ({} if op_digest is None else {"messaging.message.id": full(op_digest)})
    context = None if is_in_request or origin is None else _under(origin)
    return _span(ours, name, job_type, kind="INTERNAL", facts=facts, context=context, links=_links(origin))


def valid(given: object) -> str | None:
    """Return `given` if it looks like a `traceparent`, otherwise None. An invalid header never blocks an enqueue."""
    return given if isinstance(given, str) and _TRACEPARENT.fullmatch(given) else None


def trace_id(given: str | None) -> str:
    """Return the trace id in a `traceparent`, or "" if there is none or the trace is not sampled."""
    found = _TRACEPARENT.fullmatch(given or "")
    return found[1] if found and int(found[3], 16) & 1 else ""


def _api() -> Any:
    return sys.modules["opentelemetry.trace"]


def _origin(given: str | None) -> SpanContext | None:
    """Parse an item's `traceparent` header into the context of the span that enqueued it. Return None if invalid."""
    parts = _TRACEPARENT.fullmatch(given or "")
    if parts is None:
        return None
    trace, span, flags = (int(part, 16) for part in parts.groups())
    found: SpanContext = _api().SpanContext(trace, span, True, _api().TraceFlags(flags))
    return found


def _under(origin: SpanContext | None) -> Any:
    """Return a tracing context under `origin`, the span that enqueued an item. With None, it starts a new trace."""
    from opentelemetry.context import Context

    return Context() if origin is None else _api().set_span_in_context(_api().NonRecordingSpan(origin), Context())


def _links(origin: SpanContext | None, op_digest: bytes = b"", last_attempt: int = 0) -> list[Link]:
    """Return tracing links to `origin`, the span that enqueued an item, and to the span of its previous attempt."""
    if origin is None:
        return []
    api = _api()
    links = [api.Link(origin)]
    if last_attempt > 0 and isinstance(getattr(tracer(), "id_generator", None), _Ids):
        before = _id_of(origin.trace_id, op_digest, last_attempt)
        context = api.SpanContext(origin.trace_id, before, True, origin.trace_flags)
        links.append(api.Link(context, {"fencewatch.attempt": last_attempt}))
    return links


def _message(name: str, kind: str) -> dict[str, Any]:
    """Return the span attributes that OpenTelemetry's messaging conventions require for the operation `name`."""
    return {"messaging.system": "fencewatch", "messaging.operation.name": name, "messaging.operation.type": kind}


def _within(span: Span) -> AbstractContextManager[Any]:
    within: AbstractContextManager[Any] = _api().use_span(span, record_exception=False, set_status_on_exception=False)
    return within


@contextmanager
def _span(
    ours: Tracer,
    name: str,
    job_type: str,
    *,
    kind: str,
    facts: Mapping[str, Any],
    context: Any = None,
    links: Sequence[Link] = (),
) -> Iterator[Span | None]:
    span = ours.start_span(
        f"{name} {job_type}".rstrip(),
        context=context,
        kind=_api().SpanKind[kind],
        attributes={**facts, "messaging.destination.name": job_type} if job_type else facts,
        links=links,
    )
    try:
        with _within(span):
            yield span
    except BaseException as error:
        _failed(span, type(error).__name__)
        raise
    finally:
        span.end()


def _failed(span: Span, kind: str) -> None:
    span.set_attribute("error.type", kind)
    span.set_status(_api().StatusCode.ERROR)
