"""The figures of the charts as a table, for readers without script and for exact values."""

import datetime
from collections.abc import Sequence
from typing import Any

import django_tables2 as tables
from django.utils.html import format_html
from django.utils.timezone import localtime

from fencewatch.dashboard.pages.common.tables import Table
from fencewatch.dashboard.pages.trends.charts import Chart, WorkLinks
from fencewatch.dashboard.templatetags.charts import measure
from fencewatch.dashboard.templatetags.durations import exact
from fencewatch.workitems.queries.trends.trends import Point, Trends
from fencewatch.workitems.text.zones import abbreviation


class Figure(tables.Column):
    """The column of one chart. A figure other than zero links to the items behind it."""

    def __init__(self, chart: Chart) -> None:
        self.chart = chart
        # Missing samples sort below zero.
        order = f"{chart.measure}_rank"
        title = f"{chart.title}, peak" if chart.is_sampled else chart.title
        super().__init__(title, orderable=True, order_by=order, attrs={"th": {"title": chart.meaning}})

    def render(self, value: float, record: dict[str, Any], table: TrendsTable) -> str:
        text = measure(value, self.chart.unit)
        if not value or not self.chart.selections:
            return text
        url = table.links.behind([Point(record["since"], record["until"], value)], self.chart.selections[0])
        return format_html('<a href="{}">{}</a>', url, text)


class TrendsTable(Table):
    """One row for each step of the period, newest first."""

    caption = "The figures of each step of the period"
    row_header = "since"

    since = tables.Column("From", orderable=True)

    class Meta(Table.Meta):
        attrs = {"class": "work trends-table"}

    def __init__(self, found: Trends, links: WorkLinks, charts: Sequence[Chart]) -> None:
        self.links = links
        figures = [(chart.measure, Figure(chart)) for chart in charts]
        changes = ("changes", tables.Column("Changes", orderable=False, empty_values=()))
        super().__init__(_rows(found, charts), extra_columns=[*figures, changes], order_by="-since")

    def render_since(self, value: datetime.datetime, record: dict[str, Any]) -> str:
        url = self.links.to(value, record["until"])
        when = localtime(value)
        shown = f"{when:%d %b %H:%M} {abbreviation(when)}"
        return format_html('<a href="{}" title="{}" data-row>{}</a>', url, exact(value), shown)


def _rows(found: Trends, charts: Sequence[Chart]) -> list[dict[str, Any]]:
    rows = []
    for points in zip(*(found.series(chart.measure) for chart in charts), strict=True):
        since, until = points[0].since, points[0].until
        changes = ", ".join(marker.label for marker in found.markers if since <= marker.at < until)
        row: dict[str, Any] = {"since": since, "until": until, "changes": changes}
        for chart, point in zip(charts, points, strict=True):
            row |= {chart.measure: point.value, f"{chart.measure}_rank": -1 if point.value is None else point.value}
        rows.append(row)
    return rows
