"""The dashboard's own template engine. A host project's templates, tags and formats neither affect it nor see it."""

import functools
from collections.abc import Mapping
from importlib import import_module
from typing import Any

from django import forms
from django.forms import renderers
from django.http import HttpRequest, HttpResponse
from django.template import Template
from django.template.backends.django import get_package_libraries
from django.template.context import make_context
from django.utils.safestring import SafeString

from fencewatch.dashboard.templating.partials import Engine
from fencewatch.workitems.conf import options
from fencewatch.workitems.conf.abilities import abilities
from fencewatch.workitems.conf.mirror import is_mirror, is_watching


class Form(forms.Form):
    """A form whose widgets look the same whatever the setting FORM_RENDERER is."""

    default_renderer = renderers.DjangoTemplates()


def mode(request: HttpRequest) -> dict[str, bool]:
    """Context processor: whether the pages run inside a host project (`mounted`), or in `fencewatch watch`."""
    return {"mounted": not options.is_own_project(), "watch": is_watching()}


@functools.cache
def _engine(mirrors: bool, watches: bool) -> Engine:
    """Build the engine. A template of `watch` replaces one of any mirror, and that replaces the usual one."""
    folders = ("templates/watch",) * watches + ("templates/mirror",) * mirrors + ("templates",)
    tags = import_module("fencewatch.dashboard.templatetags")
    return Engine(
        dirs=[str(options.ROOT / folder) for folder in folders],
        context_processors=[
            "django.template.context_processors.request",
            "django.contrib.messages.context_processors.messages",
            f"{__name__}.mode",
        ],
        libraries={
            **{module.rpartition(".")[2]: module for module in get_package_libraries(tags)},
            "cache": f"{__name__}.fragments",
            "django_tables2": f"{__name__}.tables",
            "l10n": "django.templatetags.l10n",
            "static": f"{__name__}.static",
        },
    )


def get_template(name: str) -> Template:
    """Return a template of the dashboard, or a partial such as `dashboard/work/work_cells.html#state`."""
    return _engine(is_mirror(), is_watching()).get_template(name)


def render_to_string(
    name: str, context: Mapping[str, Any] | None = None, request: HttpRequest | None = None
) -> SafeString:
    """Render a template of the dashboard. Numbers are never localised, because forms send them back."""
    values: dict[str, Any] = {"can": abilities(), **(context or {})}
    return get_template(name).render(make_context(values, request, use_l10n=False, use_tz=True))


def render(
    request: HttpRequest | None, name: str, context: Mapping[str, Any] | None = None, *, status: int = 200
) -> HttpResponse:
    """Respond with a template of the dashboard, in UTF-8."""
    return HttpResponse(render_to_string(name, context, request), "text/html; charset=utf-8", status=status)
