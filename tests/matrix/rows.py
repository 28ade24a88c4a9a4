"""The form of a route's row, and the list of routes that need one."""

import itertools
import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from django.urls import get_resolver

VIEWER, OPERATOR, APPROVER, AUDITOR, ADMINISTRATOR = (
    frozenset({role}) for role in ("viewer", "operator", "approver", "auditor", "administrator")
)
STAFF = VIEWER | OPERATOR | APPROVER | AUDITOR
SIGNED_IN = STAFF | ADMINISTRATOR | {"no role"}
ANYBODY = SIGNED_IN | {"signed out"}
NOBODY = frozenset()
# Callers of the API alone. The user of the first has every role in the own tenant.
READ_TOKEN, WEBHOOK_TOKEN = frozenset({"read token"}), frozenset({"webhook token"})


@dataclass(frozen=True)
class Row:
    """
    The rule of one route. `get` and `post` are the roles that may use the method; None if the route lacks the method.

    `about` makes a new object of a tenant; its values fill the parameters of the route and of `query`. `form` returns what
    a caller posts: a valid request, also for a caller to whom no page offers it.
    """

    get: frozenset[str] | None = None
    post: frozenset[str] | None = None
    about: Callable[..., dict[str, Any]] | None = None
    form: Callable[[dict[str, Any], Any], dict[str, Any]] = lambda it, caller: {}
    query: str = ""
    everywhere: bool = False  # to post, the role must hold in all tenants
    owned: bool = False  # only the caller who made the object may use it
    refusals: tuple[int, ...] = (403, 404)  # the statuses for other callers
    passes: tuple[int, ...] = (200, 201, 202, 302, 303)  # the statuses for these roles
    others: tuple[int, ...] = (405,)  # the statuses for a method that the route lacks
    head: bool = True  # False: it has GET without HEAD
    mounted: bool = True  # False: the route exists only in `fencewatch web`
    signs_out: bool = False
    reveals: bool = False  # it shows real ids, with an audit entry
    reveals_tenant: bool = False  # and the tenant's id with them
    notes_in: tuple[str, ...] = ()  # tables that even a refused request may change


def routes() -> list[str]:
    """Return each route as a path. A parameter that names an action gives one path for each action."""
    found = []
    for route in get_resolver().url_patterns:
        path = "/" + re.sub(r"<\w+:", "<", str(route.pattern).removeprefix("^"))
        choices = {
            name: converter.regex.split("|")
            for name, converter in route.pattern.converters.items()
            if re.fullmatch(r"\w+(\|\w+)+", converter.regex)
        }
        found += [fill(path, dict(zip(choices, words, strict=True))) for words in itertools.product(*choices.values())]
    return sorted(set(found))


def fill(path: str, values: dict[str, Any]) -> str:
    return re.sub(r"<(\w+)>", lambda found: str(values.get(found[1], found[0])), path)
