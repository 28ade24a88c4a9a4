"""The overview's table of causes."""

import datetime
from collections.abc import Mapping, Sequence
from functools import cached_property
from html import escape
from typing import Any

import django_tables2 as tables
from django.template.defaultfilters import pluralize
from django.urls import reverse
from django.utils.safestring import SafeString
from django.utils.timezone import localtime

from fencewatch.dashboard.pages.common.tables import Cell, Table
from fencewatch.dashboard.pages.overview.cause_buttons import button_for, link
from fencewatch.dashboard.routing.shards import shard_url
from fencewatch.dashboard.templatetags.databases import in_database
from fencewatch.dashboard.templatetags.durations import exact
from fencewatch.dashboard.templatetags.figures import cause_title, failures, next_attempt
from fencewatch.dashboard.templatetags.states import state_badge
from fencewatch.workitems.queries.common.type_labels import type_label
from fencewatch.workitems.queries.overview.cause_history import Key
from fencewatch.workitems.queries.overview.causes import Waiting
from fencewatch.workitems.queries.work.next_step import Step

TIME_ONLY = datetime.timedelta(hours=12)  # an older time is shown with its date
_PERSON = (
    '<svg viewBox="0 0 16 16" aria-hidden="true"><circle cx="8" cy="5" r="2.8"/>'
    '<path d="M2.500 14.500a5.500 5 0 0 1 11 0"/></svg>'
)


def _column(header: str, accessor: str, *, sorts: bool = True) -> tables.Column:
    return tables.Column(verbose_name=header, accessor=accessor, orderable=sorts, empty_values=())


def _row_class(record: Waiting, table: Any) -> str:
    is_yours = record.is_assigned_to(table.reader)
    return f"s-{record.state}{' later' * record.is_later}{' yours' * is_yours}"


class CausesTable(Table):
    """The causes, each with one button. The simple cells are built here, because templates take longer.

    The button follows the next step of the cause's oldest item, where `steps` has it, and is quiet if that is a wait.
    """

    caption = "Causes"
    cells = "dashboard/overview/causes_cells.html"
    row_header = "cause"
    page_route = "cause"

    status = _column("State", "state")
    job = _column("Job type", "facts__name")
    cause = _column("Cause", "key", sorts=False)
    items = _column("Items", "count")
    begun = _column("May have acted", "may_have_acted")
    trend = _column("Trend", "key", sorts=False)
    first = _column("First seen", "since")
    last = _column("Last seen", "latest")
    assignee = Cell("Assignee")
    action = _column("Action", "key", sorts=False)

    class Meta(Table.Meta):
        attrs = {"class": "causes"}
        row_attrs = {"id": lambda record: f"c-{record.key}{record.database}", "class": _row_class}

    def __init__(
        self,
        causes: Sequence[Waiting],
        *,
        at: datetime.datetime,
        charts: Mapping[tuple[str, Key], str] | None = None,
        steps: Mapping[tuple[str, Key], Step] | None = None,
        reader: int | None = None,
        has_due_times: bool = True,
    ) -> None:
        super().__init__(causes)
        self.has_due_times = has_due_times
        self.at, self.charts, self.steps, self.reader = at, charts or {}, steps or {}, reader

    @cached_property
    def urls(self) -> dict[str, dict[str, str]]:
        """The URLs that the rows lead to, by shard and route."""
        databases = {cause.database for cause in self.data}
        return {name: {route: shard_url(name, route) for route in ("work", self.page_route)} for name in databases}

    def render_status(self, record: Waiting) -> str:
        return state_badge(record.shown_state)

    def render_job(self, record: Waiting) -> str:
        return SafeString(f"{escape(type_label(record.facts.name))}{in_database(record.database)}")

    def render_cause(self, record: Waiting) -> str:
        url = f"{self.urls[record.database][self.page_route]}?{record.query}"
        notes = "".join(f"<q>{escape(mark.note)}</q>" for mark in record.marks if mark.note and not mark.is_replaced)
        title = f'<a id="n-{record.key}{record.database}" href="{escape(url)}" data-row>{cause_title(record)}</a>'
        if retries := record.retries:
            failed = failures(retries) and f"{failures(retries)} failed attempt{pluralize(retries.most_failures)}"
            then = next_attempt(retries, self.at, lacks_due_times=not self.has_due_times)
            title += f' <span class="quiet retries">{", ".join(filter(None, (failed, then)))}</span>'
        return SafeString(title + notes)

    def render_items(self, record: Waiting) -> str:
        url = f"{self.urls[record.database]['work']}?{record.query}&order=oldest"
        return SafeString(f'<a href="{escape(url)}">{record.count_text}</a>')

    def render_begun(self, record: Waiting, value: int) -> str:
        if not value:
            return SafeString('<span class="quiet">none</span>' if record.denied else "")
        url = f"{self.urls[record.database]['work']}?{record.query}&begun=yes&order=oldest"
        return SafeString(f'<a href="{escape(url)}">{value:,}{"+" * record.is_cut}</a>')

    def render_trend(self, record: Waiting) -> str:
        return self.charts.get((record.database, record.identity), "")

    def render_first(self, value: datetime.datetime) -> str:
        when = localtime(value)
        shown = f"{when:%H:%M}" if self.at - when < TIME_ONLY else f"{when:%d %b %H:%M}"
        return SafeString(
            f'<time datetime="{value.astimezone(datetime.UTC).isoformat()}" title="{exact(when)}">{shown}</time>'
        )

    render_last = render_first

    def render_assignee(self, record: Waiting, bound_column: Any) -> str:
        url = escape(f"{self.urls[record.database]['cause']}?{record.query}#assignee")
        assign = f'<a class="nobody" href="{url}" aria-label="Assign" title="Assign">{_PERSON}</a>'
        nobody = SafeString(assign if record.is_mine and not record.has_failed else "")
        if not record.marks and not record.open_batch:
            return nobody
        with self.context.push(nobody=nobody):
            return SafeString(bound_column.column.render(record, self, bound_column, None))

    def render_action(self, record: Waiting) -> str:
        step = self.steps.get((record.database, record.identity))
        button = button_for(record, record.verb, [record.verb]) if record.is_mine else None
        # The user's permission is known only for the usual action. Any other step is left to the cause's page.
        is_next = step is None or button == button_for(record, step.verb, [record.verb])
        if button and record.open_batch and record.open_batch.stage == "running":
            return link(record, "button", reverse("batch", args=[record.open_batch.batch_id]), "Batch runs")
        is_for_user = step is not None and (bool(step.verb) or step.code in ("declined", "command"))
        if button and (is_next or not is_for_user):  # while the oldest item waits, others may not
            return button.html(self.context["csrf"], is_primary=is_next)
        label = "Run again or cancel" if step and step.verb == "redrive" else step.label if step else ""
        url = f"{self.urls[record.database]['cause']}?{record.query}"
        return link(record, "button bare", url, label if record.is_mine and is_for_user else "Open")


class WatchedCausesTable(CausesTable):
    """The causes of `fencewatch watch`, which has no history and no actions."""

    page_route = "work"

    trend = assignee = action = None  # type: ignore[assignment]


class FirstItemsTable(Table):
    """The oldest items of a cause."""

    caption = "Oldest items"
    cells = "dashboard/overview/cause_cells.html"
    row_header = "item"

    item = Cell("Item")
    tenant = Cell("Tenant")
    age = Cell("Age")
    step = Cell("Next step")

    class Meta(Table.Meta):
        attrs = {"class": "first-items"}
        row_attrs = {
            "id": lambda record: f"i-{record.row.full}",
            "data-step": lambda record: record.step and record.step.code,
        }


class AlarmsTable(Table):
    """One page of an attached table's alarms."""

    caption = "Alarms"
    cells = "dashboard/overview/alarms_cells.html"
    row_header = "item"

    pick = Cell("Select")
    item = Cell("Item")
    tenant = Cell("Tenant")
    result = Cell("What happened")
    since = Cell("Noticed")

    class Meta(Table.Meta):
        attrs = {"class": "group-members alarms"}
