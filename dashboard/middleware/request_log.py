"""The request log of `fencewatch web`. A mounted dashboard leaves this to its host, and does not import the module."""

from typing import Any

from django.dispatch import receiver
from django.http import HttpRequest
from django_structlog.middlewares import RequestMiddleware
from django_structlog.signals import bind_extra_request_metadata

from fencewatch.dashboard.people.signed_out import is_poll


class RequestLog(RequestMiddleware):
    """Middleware that logs each request, and marks polls so that `logs.without_idle_polls` can drop them."""


@receiver(bind_extra_request_metadata, sender=RequestLog)
def _mark_poll(request: HttpRequest, log_kwargs: dict[str, Any], **ignored: Any) -> None:
    log_kwargs["is_poll"] = is_poll(request) or request.path_info == "/alive/"
