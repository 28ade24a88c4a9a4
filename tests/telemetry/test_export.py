"""Traces leave a real worker by OTLP, and only if its environment names a collector."""

import signal
import socket
from threading import Event
from typing import Any

import pytest
from opentelemetry.proto.trace.v1.trace_pb2 import Span

from fencewatch.workitems.jobs.registration.job_type_table import sync
from fencewatch.workitems.jobs.registration.registry import isolated
from fencewatch.workitems.telemetry import export as trace_export
from fencewatch.workitems.telemetry import traces
from tests.factories.collector import Collector, attributes, collector
from tests.factories.items import row
from tests.factories.jobs import enqueue
from tests.fixtures.processes import StartProcess, wait_until

TRACE = "4bf92f3577b34da6a3ce929d0e0e4736"
ORIGIN = "00f067aa0ba902b7"


@pytest.fixture
def jobs(tenants: tuple[str, str]) -> Any:
    with isolated():
        from tests.telemetry import traced_jobs

        sync({job.name: job for job in (traced_jobs.pay, traced_jobs.look)})
    return traced_jobs


def work(start_process: StartProcess, tenants: tuple[str, str], **variables: str | None) -> str:
    """Let a worker run every item, and end it. Returns its log."""
    worker, log = start_process(
        "manage.py", "worker", FENCEWATCH_JOB_MODULES="tests.telemetry.traced_jobs", **variables
    )

    def is_done() -> bool:
        return all(
            row(tenant, name)["state"] not in ("queued", "claimed") for tenant in tenants for name in ("pay", "look")
        )

    wait_until(is_done, what=f"every item ended (see {log})", process=worker)
    worker.send_signal(signal.SIGTERM)
    wait_until(lambda: worker.poll() is not None, what=f"the worker ended (see {log})")
    assert worker.returncode == 0, log.read_text()
    return log.read_text()


@pytest.fixture
def waiting(jobs: Any, tenants: tuple[str, str], superuser: Any) -> None:
    """Two items of each tenant, with the trace of their producer."""
    for tenant in tenants:
        enqueue(tenant, "pay", job=jobs.pay)
        enqueue(tenant, "look", job=jobs.look)
    superuser.execute("SET session_replication_role = replica")
    superuser.execute("UPDATE work_item SET traceparent = %s", [f"00-{TRACE}-{ORIGIN}-01"])
    superuser.execute("SET session_replication_role = origin")


@pytest.mark.usefixtures("waiting")
def test_a_worker_sends_one_connected_trace_without_any_identifier(
    start_process: StartProcess, tenants: tuple[str, str]
) -> None:
    with collector() as found:
        work(start_process, tenants, OTEL_EXPORTER_OTLP_ENDPOINT=found.url)

    assert found.services == {"fencewatch-worker"}
    assert {span.trace_id.hex() for span in found.spans} == {TRACE}
    first, second = claims_of(found, tenants[0])
    assert first.parent_span_id.hex() == second.parent_span_id.hex() == ORIGIN
    assert [link.span_id for link in second.links] == [bytes.fromhex(ORIGIN), first.span_id]
    inner = {span.name: span.parent_span_id for span in found.spans if span.parent_span_id == second.span_id}
    assert set(inner) == {"effect traced.pay", "reconcile traced.pay"}
    assert [attributes(span)["fencewatch.ended"] for span in (first, second)] == ["released", "parked"]
    assert row(tenants[0], "look")["outcome_code"] == "loaded"
    sent = b"".join(found.bodies)
    for secret in (*tenants, "payload of", "amount", "idempotency"):
        assert secret.encode() not in sent


def claims_of(found: Collector, tenant: str) -> list[Span]:
    digest = bytes(row(tenant, "pay")["op_digest"]).hex()
    claims = [span for span in found.spans if span.name == "claim traced.pay"]
    mine = [span for span in claims if attributes(span)["messaging.message.id"] == digest]
    return sorted(mine, key=lambda span: span.start_time_unix_nano)


@pytest.mark.usefixtures("waiting")
def test_without_an_address_a_worker_does_not_even_load_opentelemetry(
    start_process: StartProcess, tenants: tuple[str, str]
) -> None:
    work(start_process, tenants, OTEL_SERVICE_NAME="billing")
    assert [row(tenant, "look")["outcome_code"] for tenant in tenants] == ["absent", "absent"]


@pytest.mark.usefixtures("waiting")
def test_a_collector_that_never_answers_neither_stops_work_nor_holds_up_the_end(
    start_process: StartProcess, tenants: tuple[str, str]
) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        address = f"http://127.0.0.1:{silent.getsockname()[1]}"
        work(start_process, tenants, OTEL_EXPORTER_OTLP_ENDPOINT=address, OTEL_EXPORTER_OTLP_TIMEOUT="600")


def test_the_end_of_a_process_waits_only_a_moment_for_the_last_spans(monkeypatch: pytest.MonkeyPatch) -> None:
    answers = Event()

    class Provider:
        def shutdown(self) -> None:
            answers.wait()

    monkeypatch.setattr(trace_export, "END_SECONDS", 0.01)
    monkeypatch.setattr(trace_export, "_provider", Provider())
    trace_export.end()
    assert not answers.is_set()
    answers.set()


@pytest.mark.parametrize(
    ("variables", "is_wanted"),
    [
        ({}, False),
        ({"OTEL_EXPORTER_OTLP_ENDPOINT": "http://c:4318"}, True),
        ({"OTEL_EXPORTER_OTLP_TRACES_ENDPOINT": "http://c:4318/v1/traces"}, True),
        ({"OTEL_EXPORTER_OTLP_ENDPOINT": "http://c:4318", "OTEL_SDK_DISABLED": "true"}, False),
        ({"OTEL_EXPORTER_OTLP_ENDPOINT": "http://c:4318", "OTEL_TRACES_EXPORTER": "none"}, False),
        ({"OTEL_EXPORTER_OTLP_ENDPOINT": "http://c:4317", "OTEL_EXPORTER_OTLP_PROTOCOL": "grpc"}, False),
    ],
)
def test_the_usual_variables_decide_whether_traces_are_sent(
    variables: dict[str, str], is_wanted: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    assert trace_export.is_wanted() is is_wanted


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("OTEL_BSP_MAX_QUEUE_SIZE", "100"),  # smaller than a batch
        ("OTEL_ATTRIBUTE_VALUE_LENGTH_LIMIT", "-1"),
    ],
)
def test_a_process_starts_without_traces_if_a_variable_is_wrong(
    name: str, value: str, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_ENDPOINT", "http://c:4318")
    monkeypatch.setenv(name, value)
    trace_export.start("worker")
    assert "no traces are sent" in caplog.text
    assert traces.tracer() is None
