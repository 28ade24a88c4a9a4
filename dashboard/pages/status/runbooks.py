"""Views that render the Markdown runbooks."""

import re
from functools import cache
from itertools import pairwise

from django.http import Http404, HttpResponse
from django.urls import get_script_prefix, reverse
from django.utils.safestring import SafeString, mark_safe
from django.views.decorators.http import require_safe
from markdown_it import MarkdownIt

from fencewatch.dashboard.pages.common.context import PersonRequest, operator_view
from fencewatch.dashboard.pages.common.known_filters import accepts_filters
from fencewatch.dashboard.pages.common.rendering import page
from fencewatch.workitems.conf.abilities import Abilities, abilities
from fencewatch.workitems.features.alerting.runbooks import INDEX, runbooks, title_of
from fencewatch.workitems.models import JobType

# Page names that runbooks write in italics, with the route that each one links to.
_PAGES = {
    "Overview": "overview",
    "Work": "work",
    "Inbox": "inbox",
    "Requests": "requests",
    "Batches": "batches",
    "Reports": "reports",
    "Job types": "job-types",
    "Workers": "workers",
    "Audit": "audit",
}
_PAGE_NAME = re.compile(rf"(?<!\*)\*({'|'.join(_PAGES)})\*(?!\*)")
_ALERT_ROW = re.compile(r"^\| \[`\w+`\]\(([\w-]+)\.md\).*\n", re.MULTILINE)  # in the index
_OTHER_RUNBOOK = re.compile(r"\]\(([\w-]+)\.md(#[\w-]+)?\)")


@require_safe
@operator_view
@accepts_filters("type")
def index(request: PersonRequest) -> HttpResponse:
    """Show the runbook index, which lists all alerts."""
    return _page(request, INDEX)


@require_safe
@operator_view
def runbook(request: PersonRequest, name: str) -> HttpResponse:
    """Show one runbook. If `?type=` names a job type that has its own runbook, link to that too."""
    if name not in runbooks() or name == INDEX:
        raise Http404
    return _page(request, name)


def _page(request: PersonRequest, name: str) -> HttpResponse:
    about = JobType.objects.filter(name=request.GET.get("type", "").replace("\x00", "")).first()
    context = {"title": title_of(name), "text": _as_html(name, abilities(), get_script_prefix()), "about": about}
    return page(request, "status/runbook", context | {"is_index": name == INDEX})


@cache
def _as_html(name: str, can: Abilities, prefix: str) -> SafeString:
    """Render a runbook's Markdown as HTML, escaping raw HTML. The URL prefix `prefix` serves only as a cache key."""
    lacking = can.lacking("runbooks")
    text = _ALERT_ROW.sub(lambda row: "" if row[1] in lacking else row[0], runbooks()[name])
    text = _PAGE_NAME.sub(lambda found: f"[{found[1]}]({reverse(_PAGES[found[1]])})", text)
    text = _OTHER_RUNBOOK.sub(lambda found: f"]({_url(found[1])}{found[2] or ''})", text)
    parser = MarkdownIt("js-default")
    tokens = parser.parse(text)
    for opening, content in pairwise(tokens):
        if opening.type == "heading_open":
            opening.attrSet("id", re.sub(r"[^\w\- ]", "", content.content.lower()).replace(" ", "-"))
    html = str(parser.renderer.render(tokens, parser.options, {}))
    return mark_safe(html)  # noqa: S308 - our own text, escaped


def _url(name: str) -> str:
    return reverse("runbooks") if name == INDEX else reverse("runbook", args=[name])
