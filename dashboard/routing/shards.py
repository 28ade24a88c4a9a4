"""Which addresses name a database.

Most do not: a page either shows all databases, or is about one thing, which is looked for in each. Only the other pages
begin with `/in/east/`. While a request is in east, `reverse` and `{% url %}` write this by themselves.
"""

import functools
import re
from importlib import import_module
from types import ModuleType

from django.conf import settings
from django.urls import URLPattern, include, path, reverse

from fencewatch.workitems.conf.databases import NAME_PATTERN

IN_ONE = re.compile(rf"/in/({NAME_PATTERN})(/.*)")
OF_ALL = frozenset({"overview", "work", "find", "inbox", "requests", "batches", "batch-new", "audit", "health"})
OF_NONE = frozenset({"alive", "sign-in", "sign-out", "runbooks", "runbook"})
THINGS = frozenset({"digest", "batch_id", "report", "erasure_id"})  # parts of addresses that only one database knows


def address_in(database: str, name: str, *args: object) -> str:
    """The address of a page for this database alone. Without a database, its usual address."""
    return reverse(name, args=args, urlconf=urls_in(database, also=name) if database else settings.ROOT_URLCONF)


def urls_in(database: str, *, also: str = "") -> str:
    """Django's configuration of addresses inside a database. `also`: a page of all databases that shows only this one."""
    return _urls_in(database, also if also in OF_ALL else "")  # type: ignore[return-value]  # Django takes modules too


@functools.cache
def _urls_in(database: str, also: str) -> ModuleType:
    usual, urls = import_module(settings.ROOT_URLCONF), ModuleType(f"urls in {database}")
    own = [one for one in usual.urlpatterns if one.name == also or _is_of_one(one)]
    patterns = [*(one for one in usual.urlpatterns if one not in own), path(f"in/{database}/", include(own))]
    vars(urls).update(urlpatterns=patterns, handler404=usual.handler404, handler500=usual.handler500)
    return urls


def _is_of_one(one: URLPattern) -> bool:
    return one.name not in OF_ALL | OF_NONE and THINGS.isdisjoint(one.pattern.converters)
