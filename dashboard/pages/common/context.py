"""The signed-in user of a request as a `Caller`, and decorators that run a view in that user's context."""

import contextlib
import copy
import functools
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from typing import Any, Concatenate, cast

from django.http import HttpRequest, HttpResponseBase, StreamingHttpResponse

from fencewatch.dashboard.people import sign_in_flow, sources
from fencewatch.dashboard.people.access import Person
from fencewatch.dashboard.people.signed_out import is_poll
from fencewatch.dashboard.routing.access import Access
from fencewatch.dashboard.services.caller import Caller
from fencewatch.dashboard.services.fan_out import Parts, shard_state_of
from fencewatch.workitems.features.cluster import shards


class PersonRequest(HttpRequest):
    """An HTTP request with the attributes that `operator_view` adds."""

    person: Person
    read_at: float  # time.monotonic() of the oldest data on the page
    sources: dict[str, sources.Source]  # by database


def caller_of(request: HttpRequest) -> Caller:
    """Return the request's signed-in user, who must have the roles that its route declares."""
    return Caller(
        user_id=cast(int, request.user.pk),
        username=request.user.get_username(),
        signed_in_at=sign_in_flow.signed_in_at(request) if request.method == "POST" else None,
        access=getattr(request, "access", Access.STAFF),
        sharding=shard_state_of(request),
    )


@contextlib.contextmanager
def request_context(request: Any, *, writes: bool = False, is_poll: bool = False) -> Iterator[Person]:
    """Open the context of the request's user, and set `request.person`. Raise NotAdmitted."""
    with (
        _on_answering_shard(request),
        caller_of(request).context(writes=writes, with_menu=not is_poll) as person,
    ):
        request.person, request.read_at = person, person.since
        yield person


def operator_view[**P](
    view: Callable[Concatenate[PersonRequest, P], HttpResponseBase],
) -> Callable[Concatenate[HttpRequest, P], HttpResponseBase]:
    """Run a view in the signed-in user's context. Only a POST gets a writable transaction.

    Raises: TooSlow and NotAdmitted, which become error pages; TypeError if the view streams. A streaming view must open
    `request_context` in its generator, which runs after this context has ended.
    """

    def answer(request: HttpRequest, /, *args: P.args, **kwargs: P.kwargs) -> HttpResponseBase:
        with request_context(request, writes=request.method == "POST", is_poll=is_poll(request)):
            response = view(request, *args, **kwargs)  # type: ignore[arg-type]
            if isinstance(response, StreamingHttpResponse):
                raise TypeError("open request_context inside the generator of a streaming response")
            render = getattr(response, "render", None)
            return render() if render else response  # inside the context, because templates query the database

    @functools.wraps(view)
    def inner(request: HttpRequest, /, *args: P.args, **kwargs: P.kwargs) -> HttpResponseBase:
        return sources.reading(lambda: answer(request, *args, **kwargs))

    return inner


def fans_out[Found](
    reads: Callable[[PersonRequest], Found],
) -> Callable[[Callable[[PersonRequest, Parts[Found]], HttpResponseBase]], Callable[[HttpRequest], HttpResponseBase]]:
    """Decorate a view that shows all shards: call `reads` on each, and pass the view the results by shard.

    The view runs like an `operator_view`. Shards that do not respond are left out.
    """

    def decorate(
        view: Callable[[PersonRequest, Parts[Found]], HttpResponseBase],
    ) -> Callable[[HttpRequest], HttpResponseBase]:
        @operator_view
        def of_one(request: PersonRequest) -> HttpResponseBase:  # in one transaction, and so from one snapshot
            return view(request, {shards.shown_name(): reads(request)})

        @operator_view
        def of_all(request: PersonRequest, found: Parts[tuple[Found, PersonRequest]]) -> HttpResponseBase:
            request.read_at = min(own.read_at for _, own in found.values())
            for _, own in found.values():
                for source in own.sources.values():
                    sources.note(request.sources, source)
            return view(request, {name: part for name, (part, _) in found.items()})

        @functools.wraps(view)
        def inner(request: HttpRequest) -> HttpResponseBase:
            caller = caller_of(request)
            if caller.shard_count == 1:
                return of_one(request)

            def read(person: Person) -> tuple[Found, PersonRequest]:
                own = cast(PersonRequest, copy.copy(request))  # each shard has a thread
                own.person, own.read_at = person, person.since
                own.sources = {shards.current_shard(): person.source} if person.source else {}
                return reads(own), own

            _ = request.POST  # the body can be read only once
            found = caller.query_each(read, writes=request.method == "POST", use_replica=True)
            with _on_answering_shard(request):
                return of_all(request, found)

        return inner

    return decorate


def _on_answering_shard(request: HttpRequest) -> AbstractContextManager[None]:
    """Leave the current shard if it has just failed to answer a query of all shards."""
    sharding = shard_state_of(request)
    answered = [] if sharding is None or sharding.only else list(sharding.to_decide)
    if not answered or shards.current_shard() in answered:
        return contextlib.nullcontext()
    return shards.watched(answered[0])
