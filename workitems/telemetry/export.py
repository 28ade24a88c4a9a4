"""Export of OpenTelemetry spans to the collector that the standard OTEL_* environment variables name.

Without these variables, OpenTelemetry is not imported. See docs/operate/traces.md.
"""

import atexit
import logging
import os
from threading import Thread
from typing import Any

log = logging.getLogger(__name__)

END_SECONDS = 2.0  # how long an exiting process waits for its last spans to be sent

_provider: Any = None  # the TracerProvider created here, if any
_ADDRESSES = ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "OTEL_EXPORTER_OTLP_ENDPOINT")
_PROTOCOLS = ("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL", "OTEL_EXPORTER_OTLP_PROTOCOL")


def start(process: str) -> None:
    """Start exporting this process's spans, if an endpoint is configured. Call this after the last fork.

    A project's own TracerProvider takes precedence. Spans are sent in the background, and dropped if the queue is full.
    """
    global _provider
    if not is_wanted():
        return
    try:
        from opentelemetry import trace
        from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
        from opentelemetry.sdk.resources import SERVICE_NAME, Resource
        from opentelemetry.sdk.trace import TracerProvider
        from opentelemetry.sdk.trace.export import BatchSpanProcessor
    except ImportError:
        log.warning("no traces are sent: install Fencewatch with its extra `traces`, from the same source")
        return
    if not isinstance(trace.get_tracer_provider(), trace.ProxyTracerProvider):
        return
    try:
        resource = Resource.create()
        if str(resource.attributes.get(SERVICE_NAME, "unknown_service")).startswith("unknown_service"):
            resource = resource.merge(Resource({SERVICE_NAME: f"fencewatch-{process}"}))
        provider = TracerProvider(resource=resource, shutdown_on_exit=False)
        provider.add_span_processor(BatchSpanProcessor(OTLPSpanExporter()))
    except ValueError as error:
        log.warning("no traces are sent: OpenTelemetry refuses a variable of the environment: %s", error)
        return
    _provider = provider
    trace.set_tracer_provider(provider)
    atexit.register(end)


def is_wanted() -> bool:
    """Return whether the OTEL_* environment variables configure a trace exporter that Fencewatch supports."""
    if os.environ.get("OTEL_SDK_DISABLED", "").strip().lower() == "true" or not _first(_ADDRESSES):
        return False
    if os.environ.get("OTEL_TRACES_EXPORTER", "").strip() not in ("", "otlp"):
        return False
    if _first(_PROTOCOLS) not in ("", "http/protobuf"):
        log.warning(
            "no traces are sent: set OTEL_EXPORTER_OTLP_PROTOCOL to http/protobuf, and the endpoint to its port"
        )
        return False
    return True


def _first(names: tuple[str, ...]) -> str:
    return next((value for name in names if (value := os.environ.get(name, "").strip())), "")


def end() -> None:
    """Send this process's remaining OpenTelemetry spans to their collector, waiting at most END_SECONDS."""
    global _provider
    provider, _provider = _provider, None
    if provider is not None:
        last = Thread(target=provider.shutdown, daemon=True)
        last.start()
        last.join(END_SECONDS)
