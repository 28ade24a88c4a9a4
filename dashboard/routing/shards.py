"""Per-shard URLs, such as `/in/east/workers/`.

Only pages that show a single shard have the prefix. Cross-shard pages and pages of one object, which is looked up on
every shard, do not. While a request runs on a shard, `reverse` and `{% url %}` add the prefix automatically.
"""

import functools
import re
from importlib import import_module
from types import ModuleType

from django.conf import settings
from django.urls import URLPattern, get_script_prefix, include, path, reverse

from fencewatch.workitems.conf.databases import NAME_PATTERN
from fencewatch.workitems.conf.options import is_own_project

SHARD_PATH = re.compile(rf"/in/({NAME_PATTERN})(/.*)")
CROSS_SHARD_ROUTES = frozenset(
    {"overview", "trends", "work", "find", "export-ids", "inbox", "requests", "batches", "batch-new", "audit", "health"}
    | {"job-types"}
)
UNSHARDED_ROUTES = frozenset(
    {"alive", "sign-in", "confirm-sign-in", "sign-out", "runbooks", "runbook"}
    | {"people", "people-add", "people-invite", "people-revoke-link", "person-confirm", "person-password-link", "link"}
    | {"person", "person-change", "second-factor-reset", "people-confirm", "person-email"}
    | {"oidc-start", "oidc-confirm", "oidc-callback", "oidc-link"}
    | {"account", "account-add-token", "account-revoke-token"}
    | {"account-password", "account-end-session", "account-end-sessions"}
    | {"sign-in-code", "second-factor", "second-factor-renew", "second-factor-off"}
)
OBJECT_KEYS = frozenset({"digest", "batch_id", "report", "erasure_id"})  # URL parameters that identify an object


def root_urlconf() -> str:
    """Return the name of the dashboard's URLconf. In a host project, ROOT_URLCONF is the host's."""
    return str(settings.ROOT_URLCONF) if is_own_project() else "fencewatch.dashboard.mounted.routes"


def shard_url(database: str, name: str, *args: object) -> str:
    """Return the URL of a route on one shard, or its plain URL if `database` is empty."""
    urlconf = shard_urlconf(database, also=name) if database else root_urlconf()
    return reverse(name, args=args, urlconf=urlconf) if args else _fixed_url(name, urlconf, get_script_prefix())


@functools.cache  # a table asks for the same URL in each row
def _fixed_url(name: str, urlconf: str, _prefix: str) -> str:
    return reverse(name, urlconf=urlconf)


def shard_urlconf(database: str, *, also: str = "") -> str:
    """Return a URLconf that adds the prefix `/in/<database>/` to all per-shard routes and to the route named `also`."""
    return _shard_urlconf(database, also if also in CROSS_SHARD_ROUTES else "")  # type: ignore[return-value]  # Django takes modules too


@functools.cache
def _shard_urlconf(database: str, also: str) -> ModuleType:
    usual, urls = import_module(root_urlconf()), ModuleType(f"urls in {database}")
    own = [one for one in usual.urlpatterns if one.name == also or _is_per_shard(one)]
    patterns = [*(one for one in usual.urlpatterns if one not in own), path(f"in/{database}/", include(own))]
    handlers = {name: vars(usual)[name] for name in ("handler403", "handler404", "handler500")}
    vars(urls).update(urlpatterns=patterns, **handlers)
    return urls


def _is_per_shard(one: URLPattern) -> bool:
    return one.name not in CROSS_SHARD_ROUTES | UNSHARDED_ROUTES and OBJECT_KEYS.isdisjoint(one.pattern.converters)
