"""What proxies, units, Prometheus and brokers know of the processes: routes, variables, metrics and tasks."""

import re
from collections.abc import Iterable, Iterator
from itertools import product
from typing import Any

from celery.app.utils import find_app
from django.conf import settings
from django.urls import URLResolver, get_resolver

from fencewatch.compat import variables
from fencewatch.workitems.conf import environment
from fencewatch.workitems.features.alerting.metrics.exposition import METRICS
from tests.docs.pages import ROOT
from tests.docs.surface.imports import find


def lines() -> Iterator[str]:
    intake = find("fencewatch.dashboard.intake_settings:ROOT_URLCONF")
    for name, module in (("pages", settings.ROOT_URLCONF), ("intake", intake)):
        yield from (f"route {name} {route}" for route in routes(get_resolver(module).url_patterns))
    yield from (f"variable {name}" for name in _variables())
    for metric in METRICS:
        subject = f"metric fencewatch_{metric.name}"
        yield f"{subject}: {metric.kind}"
        yield from (f"{subject}: label {label}" for label in metric.labels)
        yield from (f"{subject}: label {metric.label}={value}" for value in metric.values if value)
    app = find_app("fencewatch.dashboard")  # as `celery -A` does
    app.loader.import_default_modules()
    yield from (f"task {name}" for name in app.tasks if not name.startswith("celery."))


def routes(patterns: Iterable[Any], prefix: str = "/") -> Iterator[str]:
    """Each address. A part that is one of some words gives an address for each word; any other part is `*`."""
    for entry in patterns:
        if getattr(entry, "name", "") == "api-unknown":  # it answers 404
            continue
        parts = re.split(r"<(?:\w+:)?(\w+)>", str(entry.pattern))
        choices = [_words(entry.pattern.converters[part].regex) if at % 2 else [part] for at, part in enumerate(parts)]
        for route in (prefix + "".join(words) for words in product(*choices)):
            yield from routes(entry.url_patterns, route) if isinstance(entry, URLResolver) else [route]


def _words(regex: str) -> list[str]:
    return regex.split("|") if re.fullmatch(r"[\w|-]+", regex) else ["*"]


def _variables() -> set[str]:
    """Those of the settings, those that single commands read, and those of format 1."""
    sources = [path for folder in ("workitems", "dashboard") for path in (ROOT / folder).rglob("*.py")]
    read = re.compile(r'"(FENCEWATCH_\w*[A-Z])"')
    named = {name for path in sources for name in read.findall(path.read_text())}
    return {*environment.DOCUMENTED, *named, *variables.RENAMED, *variables.IGNORED}
