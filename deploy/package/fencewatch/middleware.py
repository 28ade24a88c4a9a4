"""Middleware for projects that derive the tenant from the HTTP request."""

from collections.abc import Awaitable, Callable
from inspect import iscoroutinefunction
from typing import Any

from django.http import HttpRequest
from django.utils.decorators import sync_and_async_middleware


@sync_and_async_middleware
def request_of_jobs(get_response: Callable[[HttpRequest], Any]) -> Callable[[HttpRequest], Any]:
    """Make the current request available to the function named by the TENANT option when a job is enqueued."""
    from fencewatch.workitems.jobs.producer import request_is

    if iscoroutinefunction(get_response):
        get_response_async: Callable[[HttpRequest], Awaitable[Any]] = get_response

        async def async_middleware(request: HttpRequest) -> Any:
            with request_is(request):
                return await get_response_async(request)

        return async_middleware

    def middleware(request: HttpRequest) -> Any:
        with request_is(request):
            return get_response(request)

    return middleware
