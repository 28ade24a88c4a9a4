"""Traces: the spans of an item, by OpenTelemetry. docs/operate/traces.md lists them.

There are spans only in a process that has loaded OpenTelemetry and has a TracerProvider: that of the project, or the
one that `trace_export` makes. In all others, each function here only looks up a module.

No span holds an identifier, a payload or the text of an exception.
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
_found: tuple[Any, "Tracer | None"] = (None, None)  # the last provider, and our tracer of it
_next_id: ContextVar[int | None] = ContextVar("fencewatch_span_id", default=None)


class Attempt(Protocol):
    """What spans need to know of a claim in work: `Work` itself."""

    claim: Any
    span: Any


def tracer() -> "Tracer | None":
    """Our tracer; None if nothing is traced in this process."""
    global _found
    api: Any = sys.modules.get("opentelemetry.trace")
    if api is None or not hasattr(api, "use_span"):  # another thread may be loading it
        return None
    provider = api.get_tracer_provider()
    if provider is not _found[0]:
        _found = (provider, None if isinstance(provider, api.ProxyTracerProvider) else _tracer_of(provider))
    return _found[1]


def _tracer_of(provider: Any) -> "Tracer":
    made: Any = provider.get_tracer("fencewatch")
    if hasattr(made, "id_generator"):
        made.id_generator = _Ids(made.id_generator)
    found: Tracer = made
    return found


class _Ids:
    """Makes the ids of our spans: those of attempts as `_id_of` says, and all others as the project wants them."""

    def __init__(self, others: Any) -> None:
        self._others = others

    def __getattr__(self, name: str) -> Any:
        return getattr(self._others, name)

    def generate_span_id(self) -> int:
        """Called by OpenTelemetry for each new span."""
        return _next_id.get() or int(self._others.generate_span_id())


def _id_of(trace_id: int, op_digest: bytes, attempt: int) -> int:
    """The id of the span of an attempt. Whoever has the item can derive it, so links between attempts need no storage.

    An item never has the same attempt twice, unless a failover lost the first one.
    """
    made = sha256(trace_id.to_bytes(16) + op_digest + attempt.to_bytes(4)).digest()
    return int.from_bytes(made[:8]) or 1


# ---------------------------------------------------------------------------------------------------------------------
# Producers
# ---------------------------------------------------------------------------------------------------------------------


def enqueue(job_types: Collection[str]) -> AbstractContextManager["Span | None"]:
    """The span of one enqueue, of one item or of many. Its items carry `traceparent` of it."""
    ours = tracer()
    if ours is None:
        return _NOTHING
    names = set(job_types)
    facts = _message("enqueue", "send")
    if len(job_types) > 1:
        facts["messaging.batch.message_count"] = len(job_types)
    return _span(ours, "enqueue", names.pop() if len(names) == 1 else "", kind="PRODUCER", facts=facts)


def traceparent(span: "Span | None") -> str | None:
    """The header `traceparent` of a span. It also says if the span is not recorded, so that workers record none."""
    if span is None:
        return None
    context = span.get_span_context()
    if not context.is_valid:
        return None
    return f"00-{context.trace_id:032x}-{context.span_id:016x}-{context.trace_flags:02x}"


def answered(span: "Span | None", rows: list[tuple[Any, ...]]) -> list[tuple[Any, ...]]:
    """Note the answer to the enqueue of a single item. The rows begin with the answer, and may end with the digest."""
    if span is not None and len(rows) == 1:
        answer, *more = rows[0]
        span.set_attribute("fencewatch.answer", answer)
        if more:
            span.set_attribute("messaging.message.id", full(more[-1]))
    return rows


# ---------------------------------------------------------------------------------------------------------------------
# Workers
# ---------------------------------------------------------------------------------------------------------------------


def start(work: Attempt) -> None:
    """Start the span of an attempt. `end` ends it, perhaps in another thread."""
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
    """Run the block in the span of this attempt, which starts now unless it has."""
    start(work)
    return _NOTHING if work.span is None else _within(work.span)


def outcome(work: Attempt, code: str | None) -> None:
    """Note the outcome code that an attempt writes."""
    if work.span is not None and code and work.span.is_recording():
        work.span.set_attribute("fencewatch.outcome_code", str(code))


def end(work: Attempt, ended: str) -> None:
    """Note how an attempt ended, and end its span."""
    span, work.span = work.span, None
    if span is None or not span.is_recording():  # a handler that was given up may return later
        return
    span.set_attribute("fencewatch.ended", str(ended))
    if ended != "completed":
        _failed(span, str(ended))
    span.end()


def effect(work: Attempt) -> AbstractContextManager["Span | None"]:
    """The span of what a handler does at its target."""
    return _step("effect", work)


def reconcile(work: Attempt) -> AbstractContextManager["Span | None"]:
    """The span of a question to the authoritative system."""
    return _step("reconcile", work)


def note(span: "Span | None", **facts: str | None) -> None:
    """Add facts to a span, under our names."""
    if span is not None:
        span.set_attributes({f"fencewatch.{name}": str(value) for name, value in facts.items() if value is not None})


def _step(name: str, work: Attempt) -> AbstractContextManager["Span | None"]:
    """A span within the attempt. A reconciler that has no claim continues the item's trace."""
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


# ---------------------------------------------------------------------------------------------------------------------
# People
# ---------------------------------------------------------------------------------------------------------------------


def verb(
    name: str, *, op_digest: bytes | None = None, job_type: str = "", given: str | None = None
) -> AbstractContextManager["Span | None"]:
    """The span of a person's verb. `given` is the item's `traceparent`.

    It belongs to the trace of the request, if that has one, and otherwise to the trace of the item.
    """
    ours = tracer()
    if ours is None:
        return _NOTHING
    origin = _origin(given)
    is_in_request = _api().get_current_span().get_span_context().is_valid
    facts = {"fencewatch.by": "person"} | ({} if op_digest is None else {"messaging.message.id": full(op_digest)})
    context = None if is_in_request or origin is None else _under(origin)
    return _span(ours, name, job_type, kind="INTERNAL", facts=facts, context=context, links=_links(origin))


# ---------------------------------------------------------------------------------------------------------------------
# Parts of all spans
# ---------------------------------------------------------------------------------------------------------------------


def valid(given: object) -> str | None:
    """A `traceparent` that somebody sent, or None: a wrong one is no reason to refuse work. The database checks more."""
    return given if isinstance(given, str) and _TRACEPARENT.fullmatch(given) else None


def trace_id(given: str | None) -> str:
    """The trace that a `traceparent` names; empty if there is none, or if its spans are not recorded."""
    found = _TRACEPARENT.fullmatch(given or "")
    return found[1] if found and int(found[3], 16) & 1 else ""


def _api() -> Any:
    return sys.modules["opentelemetry.trace"]


def _origin(given: str | None) -> "SpanContext | None":
    """The producer's span."""
    parts = _TRACEPARENT.fullmatch(given or "")
    if parts is None:
        return None
    trace, span, flags = (int(part, 16) for part in parts.groups())
    found: SpanContext = _api().SpanContext(trace, span, True, _api().TraceFlags(flags))
    return found


def _under(origin: "SpanContext | None") -> Any:
    """A context in which new spans belong to the producer's. None: in which they begin a trace."""
    from opentelemetry.context import Context

    return Context() if origin is None else _api().set_span_in_context(_api().NonRecordingSpan(origin), Context())


def _links(origin: "SpanContext | None", op_digest: bytes = b"", last_attempt: int = 0) -> "list[Link]":
    """Links to the producer's span, and to that of the last attempt."""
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
    """The attributes that the conventions for messaging demand."""
    return {"messaging.system": "fencewatch", "messaging.operation.name": name, "messaging.operation.type": kind}


def _within(span: "Span") -> AbstractContextManager[Any]:
    within: AbstractContextManager[Any] = _api().use_span(span, record_exception=False, set_status_on_exception=False)
    return within


@contextmanager
def _span(
    ours: "Tracer",
    name: str,
    job_type: str,
    *,
    kind: str,
    facts: Mapping[str, Any],
    context: Any = None,
    links: "Sequence[Link]" = (),
) -> "Iterator[Span | None]":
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


def _failed(span: "Span", kind: str) -> None:
    span.set_attribute("error.type", kind)
    span.set_status(_api().StatusCode.ERROR)
