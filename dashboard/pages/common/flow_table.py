"""The table of an attached queue's job types, each with its finished and its waiting jobs."""

from collections.abc import Mapping, Sequence
from urllib.parse import urlencode

import django_tables2 as tables
from django.urls import reverse
from django.utils.html import format_html
from django.utils.safestring import SafeString

from fencewatch.dashboard.pages.common.tables import Table
from fencewatch.dashboard.templatetags.charts import NOT_KNOWN, jobs, measure
from fencewatch.workitems.queries.common.type_labels import type_label
from fencewatch.workitems.queries.overview.overview import THRESHOLDS
from fencewatch.workitems.queries.trends.flow import TypeFlow

_NOT_KNOWN = format_html('<span class="quiet">{}</span>', NOT_KNOWN)


def _column(header: str, meaning: str = "") -> tables.Column:
    return tables.Column(header, accessor="name", empty_values=(), attrs={"th": {"title": meaning}})


class FlowTable(Table):
    """One row for each job type, which links to its charts. `kept` has the further parameters of those links."""

    caption = "Jobs by type"
    row_header = "job"

    job = _column("Job type")
    done = _column("Done")
    failed = _column("Failed", "Jobs that have failed for good, or on which their queue has given up")
    share = _column("Failed share", "Of the finished jobs, in the times whose successes were seen")
    waiting = _column("Waiting", "Queued jobs that are due now")
    wait = _column("Longest wait")

    class Meta(Table.Meta):
        attrs = {"class": "by-type"}

    def __init__(self, types: Sequence[TypeFlow], *, kept: Mapping[str, str] = {}) -> None:
        self._kept = kept
        super().__init__(types)

    def render_job(self, record: TypeFlow) -> SafeString:
        url, label = f"{reverse('trends')}?{urlencode({**self._kept, 'type': record.name})}", type_label(record.name)
        return format_html('<a href="{}" title="{}">{}</a>', url, label, label)

    def render_done(self, record: TypeFlow) -> str:
        return _NOT_KNOWN if record.finished.done is None else jobs(record.finished, "done")

    def render_failed(self, record: TypeFlow) -> str:
        if record.finished.failed is None:
            return _NOT_KNOWN
        return _marked(jobs(record.finished, "failed"), "s-failed_terminal", if_so=record.finished.failed > 0)

    def render_share(self, record: TypeFlow) -> str:
        finished = record.finished
        if finished.failure_share is None and (finished.done, finished.failed) != (0, 0):
            return _NOT_KNOWN
        return measure(finished.failure_share, "share")

    def render_waiting(self, record: TypeFlow) -> str:
        return _NOT_KNOWN if record.waiting is None else measure(record.waiting, "count")

    def render_wait(self, record: TypeFlow) -> str:
        if record.longest_wait is None:
            return "–" if record.waiting == 0 else _NOT_KNOWN
        is_long = record.longest_wait > (THRESHOLDS["queued"] or 0)
        return _marked(measure(round(record.longest_wait), "seconds"), "s-stalled", if_so=is_long)


def _marked(text: str, colour: str, *, if_so: bool) -> str:
    return format_html('<strong class="{}">{}</strong>', colour, text) if if_so else text
