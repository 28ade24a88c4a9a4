"""The mounted dashboard's URLconf: that of `fencewatch web`, with the host project's sign-in in place of its own."""

import contextlib
from collections.abc import Iterator
from typing import Any

import ninja  # noqa: F401  # it registers `uuidstr` only once, and the host may use it too
from django.urls import converters, path, resolvers


@contextlib.contextmanager
def _own_converters() -> Iterator[None]:
    """Keep the path converters that the block registers to itself. Django has one registry, and refuses a name twice."""
    registered = converters.REGISTERED_CONVERTERS
    of_host = dict(registered)

    def put(chosen: dict[str, Any]) -> None:
        registered.clear()
        registered.update(chosen)
        converters.get_converters.cache_clear()  # type: ignore[attr-defined]
        resolvers._route_to_regex.cache_clear()  # type: ignore[attr-defined]

    put({name: one for name, one in of_host.items() if type(one).__module__.startswith("ninja.")})
    try:
        yield
    finally:
        put(of_host)


with _own_converters():
    from fencewatch.dashboard import shared_urls
    from fencewatch.dashboard.mounted import sign_in
    from fencewatch.dashboard.routing.access import Access, allow
    from fencewatch.dashboard.routing.actions import post_only

urlpatterns = [
    *shared_urls.urlpatterns,
    *allow(Access.SIGNED_IN, path("sign-in/confirm/", sign_in.confirm, name="confirm-sign-in")),
    *allow(Access.ANYBODY, path("sign-out/", post_only(sign_in.sign_out), name="sign-out")),
]

handler403 = shared_urls.handler403
handler404 = shared_urls.handler404
handler500 = shared_urls.handler500
