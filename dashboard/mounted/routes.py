"""The mounted dashboard's URLconf: that of `fencewatch web`, with the host project's sign-in in place of its own."""

import contextlib
from collections.abc import Iterator

import ninja  # noqa: F401  # it registers `uuidstr` only once, and the host may use it too
from django.urls import URLPattern, converters, path, resolvers

_SIGN_IN_PAGES = tuple(f"fencewatch.dashboard.pages.{name}." for name in ("sign_in", "second_factor", "oidc"))


@contextlib.contextmanager
def _own_converters() -> Iterator[None]:
    """Keep the path converters that the block registers to itself. Django has one registry, and refuses a name twice."""
    registered = converters.REGISTERED_CONVERTERS
    of_host = dict(registered)

    def put(chosen: dict[str, object]) -> None:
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
    from fencewatch.dashboard import urls
    from fencewatch.dashboard.mounted import sign_in
    from fencewatch.dashboard.routing.actions import post_only


def is_of_own_sign_in(route: URLPattern) -> bool:
    """Return whether a route belongs to Fencewatch's own passwords, second factors, single sign-on or sessions."""
    return route in urls.account.own_sign_in or route.callback.__module__.startswith(_SIGN_IN_PAGES)


urlpatterns = [
    *(route for route in urls.urlpatterns if not is_of_own_sign_in(route)),
    path("sign-in/confirm/", sign_in.confirm, name="confirm-sign-in"),
    path("sign-out/", post_only(sign_in.sign_out), name="sign-out"),
]

handler404 = urls.handler404
handler500 = urls.handler500
