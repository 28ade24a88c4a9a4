"""The spans of an item. Their names, kinds and attributes are those in docs/operate/traces.md."""

import copy
from collections.abc import Iterator
from typing import Any

import pytest
from django.db import connections
from django.test.utils import CaptureQueriesContext
from opentelemetry import trace
from opentelemetry.sdk.trace import ReadableSpan, TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from opentelemetry.sdk.trace.sampling import ALWAYS_OFF, ParentBased
from opentelemetry.trace import SpanKind, StatusCode

import fencewatch
from fencewatch.workitems import protocol
from fencewatch.workitems.identifiers import full
from fencewatch.workitems.jobs import AsyncWork, Target, Work, cannot_tell
from fencewatch.workitems.jobs.backfill import NewWork, backfill
from fencewatch.workitems.jobs.registration.job_type_table import sync
from fencewatch.workitems.jobs.registration.registry import job_types
from fencewatch.workitems.jobs.stores import PostgresPayloads
from fencewatch.workitems.telemetry import traces
from fencewatch.workitems.worker import reconciler
from fencewatch.workitems.worker.runner import work_until_idle
from tests.factories.actions import act, seen
from tests.factories.items import row
from tests.factories.jobs import BODY, define_and_sync, enqueue, make_due, parked, run_once
from tests.factories.people import add_person

pytestmark = pytest.mark.usefixtures("own_job_types")


class Spans:
    """The ended spans of this process."""

    def __init__(self, sampler: Any = None) -> None:
        self._exporter = InMemorySpanExporter()
        self.provider = TracerProvider(sampler=sampler, shutdown_on_exit=False)
        self.provider.add_span_processor(SimpleSpanProcessor(self._exporter))

    def all(self) -> list[ReadableSpan]:
        return list(self._exporter.get_finished_spans())

    def named(self, name: str) -> list[Any]:
        """The spans with this name, in the order in which they ended."""
        return [span for span in self.all() if span.name == name]

    def request(self) -> Any:
        """The span of a request at the producer, as another library makes it."""
        return self.provider.get_tracer("web").start_as_current_span("POST /refunds")


@pytest.fixture
def spans(monkeypatch: pytest.MonkeyPatch) -> Iterator[Spans]:
    found = Spans()
    monkeypatch.setattr(trace, "get_tracer_provider", lambda: found.provider)
    yield found
    monkeypatch.undo()


def linked(span: Any) -> list[int]:
    return [link.context.span_id for link in span.links]


def digest_of(tenant_id: str) -> str:
    return full(bytes(row(tenant_id)["op_digest"]))


def test_an_item_has_one_trace_from_its_producer_over_two_attempts_to_the_reconcile(
    spans: Spans, tenants: tuple[str, str], superuser: Any
) -> None:
    def handle(work: Work) -> str:
        if work.claim.attempts == 1:
            raise ValueError
        with work.effect():
            raise ConnectionError

    job = define_and_sync(Target.C, handle, reconcile=lambda work: cannot_tell())
    with spans.request():
        for tenant in tenants:
            enqueue(tenant, job=job)
    for _ in tenants * 2:
        run_once(job)
        make_due(superuser)
    ada = add_person("ada", tenants[0])
    act(ada, "reconcile", bytes.fromhex(digest_of(tenants[0])), seen(tenants[0]))
    assert reconciler.reconcile_waiting(job_types(), seconds=60) == 1

    (web,) = spans.named("POST /refunds")
    assert {span.context.trace_id for span in spans.all()} == {web.context.trace_id}
    mine = [
        span for span in spans.all() if (span.attributes or {}).get("messaging.message.id") == digest_of(tenants[0])
    ]
    made, first, effect, asked, second, pressed, run = (span for span in mine)
    assert [(span.name.partition(" ")[0], span.kind, span.status.status_code) for span in mine] == [
        ("enqueue", SpanKind.PRODUCER, StatusCode.UNSET),
        ("claim", SpanKind.CONSUMER, StatusCode.ERROR),
        ("effect", SpanKind.CLIENT, StatusCode.ERROR),
        ("reconcile", SpanKind.CLIENT, StatusCode.UNSET),
        ("claim", SpanKind.CONSUMER, StatusCode.ERROR),
        ("reconcile", SpanKind.INTERNAL, StatusCode.UNSET),
        ("reconcile", SpanKind.CLIENT, StatusCode.UNSET),
    ]
    parents = {span.name: span.parent.span_id for span in (made, effect, asked) if span.parent}
    assert parents["enqueue billing.refund"] == web.context.span_id
    assert parents["effect billing.refund"] == parents["reconcile billing.refund"] == second.context.span_id
    assert {span.parent.span_id for span in (first, second, pressed, run) if span.parent} == {made.context.span_id}
    assert linked(first) == linked(pressed) == [made.context.span_id]
    assert linked(second) == [made.context.span_id, first.context.span_id]
    assert linked(run) == [made.context.span_id, second.context.span_id]


def test_spans_have_the_attributes_of_the_conventions_for_messaging(spans: Spans, tenants: tuple[str, str]) -> None:
    job = define_and_sync(Target.E)
    enqueue(tenants[0], job=job)
    run_once(job)

    made, claimed = (dict(span.attributes or {}) for span in spans.all())
    of_both = {
        "messaging.system": "fencewatch",
        "messaging.destination.name": "billing.refund",
        "messaging.message.id": digest_of(tenants[0]),
    }
    assert made == of_both | {
        "messaging.operation.name": "enqueue",
        "messaging.operation.type": "send",
        "fencewatch.answer": "enqueued",
    }
    assert claimed == of_both | {
        "messaging.operation.name": "claim",
        "messaging.operation.type": "process",
        "fencewatch.attempt": 1,
        "fencewatch.fence": row(tenants[0])["fence"],
        "fencewatch.outcome_code": "done",
        "fencewatch.ended": "completed",
    }


def test_no_span_holds_an_identifier_a_payload_or_the_text_of_an_error(
    spans: Spans, tenants: tuple[str, str], superuser: Any
) -> None:
    def handle(work: Work) -> str:
        with work.effect():
            raise ValueError(f"{work.tenant_id} {work.operation_id} {work.payload} {work.identity_key}")

    def ask(work: Work) -> Any:
        raise ValueError(f"{work.tenant_id} {work.operation_id} {work.payload}")

    job = define_and_sync(Target.C, handle, reconcile=ask)
    enqueue(tenants[0], "canary-operation", job=job, body=b'{"version": 1, "amount": 7700250033}')
    run_once(job)

    shown = " ".join(span.to_json() for span in spans.all())
    assert "ValueError" in shown
    for secret in (tenants[0], "canary", "amount", "7700250033", "payload of"):
        assert secret not in shown


async def pay(work: AsyncWork) -> str:
    async with work.effect():
        return "paid"


@pytest.mark.parametrize("concurrency", [1, 8])
def test_handlers_of_every_kind_run_in_the_span_of_their_attempt(
    spans: Spans, tenants: tuple[str, str], concurrency: int
) -> None:
    def count(work: Work) -> str:
        current.append(trace.get_current_span().get_span_context().span_id)
        return "done"

    def write_together(works: list[Work]) -> str:
        return "written"

    current: list[int] = []
    jobs = [
        define_and_sync(Target.E, count, name="test.thread"),
        define_and_sync(Target.C, pay, name="test.loop"),
        define_and_sync(Target.A, write_together, name="test.together", together=True),
    ]
    for job in jobs:
        for tenant in tenants:
            enqueue(tenant, job.name, job=job)
    work_until_idle(jobs, seconds=30, concurrency=concurrency)

    claims = {job.name: spans.named(f"claim {job.name}") for job in jobs}
    assert {name: [span.attributes["fencewatch.ended"] for span in found] for name, found in claims.items()} == {
        job.name: ["completed", "completed"] for job in jobs
    }
    assert sorted(current) == sorted(span.context.span_id for span in claims["test.thread"])
    effects = {span.parent.span_id for span in spans.named("effect test.loop")}
    assert effects == {span.context.span_id for span in claims["test.loop"]}


def test_a_chain_of_jobs_is_one_trace(spans: Spans, tenants: tuple[str, str]) -> None:
    @fencewatch.job(harmless=True, owner="billing", name="test.second")
    def second(work: Work) -> None: ...

    @fencewatch.job(same_database=True, owner="billing", name="test.first")
    def first(work: Work) -> None:
        second.enqueue(key=work.key)

    sync(job_types())
    for tenant in tenants:
        first.enqueue(tenant=tenant, key="7")
        run_once(first.definition)
        run_once(second.definition)

    began, made, ran = (spans.named(name) for name in ("claim test.first", "enqueue test.second", "claim test.second"))
    assert [span.parent.span_id for span in made] == [span.context.span_id for span in began]
    assert [span.parent.span_id for span in ran] == [span.context.span_id for span in made]
    assert len({span.context.trace_id for span in spans.all()}) == len(tenants)


def test_a_backfill_belongs_to_the_trace_of_its_caller(spans: Spans, tenants: tuple[str, str], superuser: Any) -> None:
    job = define_and_sync(Target.E)
    work = (
        NewWork(tenant_id=tenant, operation_id=str(number), job_type=job.name, body=BODY)
        for number in range(1_100)
        for tenant in tenants
    )
    with spans.request():
        backfill(work)

    (web,), made = spans.named("POST /refunds"), spans.named(f"enqueue {job.name}")
    assert {span.parent.span_id for span in made} == {web.context.span_id}
    assert sorted(span.attributes["messaging.batch.message_count"] for span in made) == [200, 1000, 1000]
    kept = superuser.execute("SELECT substr(traceparent, 37, 16), count(*) FROM work_item GROUP BY 1 ORDER BY 2")
    assert {span for span, _ in kept} == {f"{span.context.span_id:016x}" for span in made}


def test_what_the_producer_does_not_record_is_not_recorded_by_workers(
    monkeypatch: pytest.MonkeyPatch, tenants: tuple[str, str]
) -> None:
    job = define_and_sync(Target.E)
    quiet, usual = Spans(ParentBased(ALWAYS_OFF)), Spans()
    monkeypatch.setattr(trace, "get_tracer_provider", lambda: quiet.provider)
    enqueue(tenants[0], job=job)
    assert row(tenants[0])["traceparent"].endswith(("-00", "-02"))
    monkeypatch.setattr(trace, "get_tracer_provider", lambda: usual.provider)
    run_once(job)
    assert usual.all() == []


def test_an_action_belongs_to_the_trace_of_its_request_and_names_that_of_the_item(
    spans: Spans, tenants: tuple[str, str]
) -> None:
    job = define_and_sync(Target.C)
    claim = parked(tenants[0], job)
    ada = add_person("ada", tenants[0])
    with spans.request():
        assert act(ada, "reconcile", claim.op_digest, seen(tenants[0])).outcome == "applied"

    (web,), (made,) = spans.named("POST /refunds"), spans.named("enqueue billing.refund")
    (pressed,) = spans.named("reconcile billing.refund")
    assert pressed.parent.span_id == web.context.span_id
    assert linked(pressed) == [made.context.span_id]
    assert pressed.attributes["fencewatch.by"] == "person"
    assert pressed.attributes["fencewatch.answer"] == "applied"


def test_a_trace_costs_no_further_statement(
    spans: Spans, tenants: tuple[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def statements(tenant: str) -> int:
        with CaptureQueriesContext(connections["worker"]) as captured:
            enqueue(tenant, job=job)
            run_once(job)
        return len(captured)

    job = define_and_sync(Target.E)
    enqueue(tenants[0], "op-0", job=job)
    run_once(job)  # the first one also compares the definition
    traced = statements(tenants[0])
    monkeypatch.setattr(trace, "get_tracer_provider", trace.ProxyTracerProvider)
    assert statements(tenants[1]) == traced
    assert row(tenants[0])["traceparent"]
    assert row(tenants[1])["traceparent"] is None


def test_a_handler_that_is_given_up_still_has_a_span(spans: Spans, tenants: tuple[str, str]) -> None:
    job = define_and_sync(Target.E)
    enqueue(tenants[0], job=job)
    (claim,) = protocol.claim(job_type=job.name, worker="host/1/aaaa")
    hangs = Work(claim, job, store=PostgresPayloads("worker"))
    traces.start(hangs)
    heir = copy.copy(hangs)
    traces.end(heir, "left")
    traces.end(hangs, "lost")  # it returns much later
    (span,) = spans.named("claim billing.refund")
    assert span.attributes["fencewatch.ended"] == "left"
