"""The table of work items. Narrow screens show its rows as cards."""

import copy
import functools
import re
from collections.abc import Callable, Collection, Mapping
from html import escape
from urllib.parse import quote_plus, urlencode

import django_tables2 as tables
from django.urls import reverse
from django.utils.html import conditional_escape
from django.utils.safestring import SafeString
from django_tables2.columns import BoundColumn
from django_tables2.data import TableListData

from fencewatch.dashboard.pages.common.tables import SORT, Table
from fencewatch.dashboard.people.names import names_of
from fencewatch.dashboard.templatetags.digests import fence_badge
from fencewatch.dashboard.templatetags.durations import ago, left, moment, until
from fencewatch.dashboard.templatetags.figures import shown_state
from fencewatch.dashboard.templatetags.outcomes import current_outcome_text
from fencewatch.dashboard.templatetags.people import on_hold
from fencewatch.dashboard.templatetags.states import state_badge
from fencewatch.workitems.conf.abilities import abilities
from fencewatch.workitems.queries.common.rows import Row
from fencewatch.workitems.queries.common.type_labels import type_label
from fencewatch.workitems.queries.status.mirror import Status
from fencewatch.workitems.queries.work.lists import Page
from fencewatch.workitems.queries.work.next_step import Step
from fencewatch.workitems.states import DEAD_LETTER, RATE_LIMITED, State

_NO_ITEM = "0" * 64
_MAY_BE_ABSENT = {"worker": "lease_owner", "attempts": "attempts", "fence": "fence"}
_TARGETS = {"A": "database", "B": "store", "C": "API", "D": "external", "E": "harmless", "F": "Celery"}
_LONG_WORD = 20  # characters
_FEW = 3  # so many rows keep all their columns
_IN_EVERY_ROW = ("pick", "state", "item")
_quoted = functools.lru_cache(maxsize=256)(quote_plus)


class _Column(tables.Column):
    """A column without nested options, so that each table needs only a shallow copy of it."""

    def __deepcopy__(self, memo: object) -> _Column:
        return copy.copy(self)


def hidden_columns(mirror: Status | None) -> set[str]:
    """Return the columns that say nothing about a mirrored row. Under a profile, the fence is Fencewatch's own."""
    return {*mirror.absent, *["fence"] * mirror.has_profile} if mirror else set()


def _column(header: str, *, orderable: bool = False) -> tables.Column:
    """Create a column that shows the item's stored field of the same name, unless `WorkTable.render_<name>` exists."""
    return _Column(orderable=orderable, verbose_name=header, empty_values=())


class _Sorted(TableListData):
    """The rows of one page, which the database has sorted."""

    def order_by(self, aliases: object) -> None:
        """Keep the order."""


class WorkTable(Table):
    """The work list's table. It joins its headers and cells itself, which is faster than django-tables2.

    A column whose cells are all the same leaves the table, and `alike` says it once.

    Nothing is escaped automatically, so each `render_<name>` method must do it: job types and outcomes are untrusted.
    """

    caption = "Work items"

    pick = _column(SafeString('<span class="visually-hidden">Select</span>'))
    state = _column("State", orderable=True)
    item = _column("Item")
    type = _column("Job type", orderable=True)
    situation = _column("Situation", orderable=True)
    effect = _column("Effect", orderable=True)
    began = _column("Began")
    step = _column("Next step")
    worker = _column("Worker", orderable=True)
    attempts = _column("Attempts", orderable=True)
    fence = _column("Fence", orderable=True)
    tenant = _column("Tenant", orderable=True)
    age = _column("For", orderable=True)

    class Meta(Table.Meta):
        template_name = "dashboard/work/work_cells.html"
        attrs = {"class": "work items"}

    def __init__(
        self,
        page: Page,
        *,
        many_tenants: bool,
        steps: Mapping[bytes, Step] | None = None,
        can_pick: bool = False,
        query: str = "",
        absent: Collection[str] = (),
    ) -> None:
        """`query` has the list's filters but `worker`, for the links that narrow it to one worker.

        `absent` names the columns that a mirrored table lacks. Without `steps`, their column is left out.
        """
        self._steps, self._can = steps or {}, abilities()
        self._has_limit = "max_attempts" not in absent
        self.at, self._workers, self._sorted_by = page.at, page.workers, page.filters.sorted_by
        self.names = names_of(row.facts.held_by for row in page.rows if row.held)
        self._fence_badge = functools.cache(fence_badge)  # most rows have the same fence
        self._url = reverse("item", args=[_NO_ITEM])
        self._of_worker = escape(f"{reverse('work')}?{query}{'&' if query else ''}worker=")
        hidden = {"tenant": not many_tenants, "pick": not can_pick, "step": steps is None}
        hidden |= {name: column in absent for name, column in _MAY_BE_ABSENT.items()}
        exclude = [name for name, is_hidden in hidden.items() if is_hidden]
        super().__init__(_Sorted(page.rows), exclude=exclude, order_by=self._sorted_by)

    def alike(self) -> SafeString:
        """Render what all rows have in common as HTML. Each name still sorts, since other pages may differ."""
        parts = []
        for column in self.columns:
            if column.name in self._alike and (self._alike[column.name] or column.orderable):
                name = f'<span class="name">{self._header(column)}</span>'
                parts.append(f'<span class="c-{column.name}">{name} {self._alike[column.name] or "none"}</span>')
        return SafeString("\n".join(parts))

    def head(self) -> SafeString:
        """Render the header cells as HTML, like common/table.html."""
        cells = []
        for column in self.columns:
            if (name := column.name) not in self._alike:
                way = {name: "ascending", f"-{name}": "descending"}.get(self._sorted_by)
                order = f' aria-sort="{way}"' if way else ""
                cells.append(f'<th scope="col" class="c-{name}"{order}>{self._header(column)}</th>')
        return SafeString("".join(cells))

    def body(self) -> SafeString:
        """Render all rows as HTML."""
        columns = [
            [f'<td class="c-{name}">{cell}</td>' for cell in cells]
            for name, cells in self._cells.items()
            if name not in self._alike
        ]
        rows = zip(map(self._row_tag, self.data), *columns, strict=True)
        return SafeString("".join(f"\n    {''.join(row)}</tr>" for row in rows))

    @functools.cached_property
    def _cells(self) -> dict[str, list[str]]:
        """The content of each column's cells as HTML, by the column's name."""
        return {column.name: list(map(self._cell(column.name), self.data)) for column in self.columns}

    @functools.cached_property
    def _alike(self) -> dict[str, str]:
        """The one content of each column that leaves the table, by its name."""
        stay = (*_IN_EVERY_ROW, self._sorted_by.removeprefix("-"))
        return {
            name: cells[0]
            for name, cells in self._cells.items()
            if name not in stay and len(cells) > _FEW and len(set(cells)) == 1
        }

    @functools.cached_property
    def _sort_link(self) -> str:
        """The escaped address of this list's first page, up to the value of `sort`."""
        asked = self.context["request"].GET.lists()
        kept = urlencode({name: values for name, values in asked if name not in (SORT, "cursor")}, doseq=True)
        return escape(f"?{kept}{'&' if kept else ''}{SORT}=")

    def _header(self, column: BoundColumn) -> str:
        name = column.name
        text: str = conditional_escape(column.column.verbose_name)
        if not column.orderable:
            return text
        order = f"-{name}" if self._sorted_by == name else name
        return f'<a class="sort" id="{SORT}-{name}" href="{self._sort_link}{order}">{text}</a>'

    def _row_tag(self, row: Row) -> str:
        step = f' data-step="{self._steps[row.digest].code}"' if row.digest in self._steps else ""
        return f'<tr id="w-{row.full[:20]}" class="s-{shown_state(row)}"{step}>'

    def _cell(self, name: str) -> Callable[[Row], str]:
        def stored(record: Row) -> str:
            value = getattr(record.stored, name)
            return "–" if value is None else escape(str(value))

        return getattr(self, f"render_{name}", stored)

    def render_pick(self, record: Row) -> str:
        return (
            f'<label class="tick"><input type="checkbox" name="item" value="{record.full}:{record.fence}" form="many"'
            f' aria-label="Select {record.short}"></label>'
        )

    def render_state(self, record: Row) -> str:
        return state_badge(shown_state(record))

    def render_item(self, record: Row) -> str:
        url = escape(self._url.replace(_NO_ITEM, record.full))
        return f'<a class="digest" href="{url}" data-row>{record.short}</a>'

    def render_type(self, record: Row) -> str:
        if record.facts.is_undeclared or not record.facts.registered:
            return _text(type_label(record.job_type))
        title = escape(f"Target: {record.facts.target_words}")
        name = _text(type_label(record.job_type))
        return f'{name} <abbr class="target" title="{title}">{_TARGETS[record.facts.target]}</abbr>'

    def render_situation(self, record: Row) -> str:
        if record.is_pending:
            return self._pending(record)
        if record.state is State.CLAIMED:
            return self._claimed(record)
        if record.state is State.QUEUED:
            priority = f' <span class="quiet">· priority {record.priority:d}</span>' if record.priority else ""
            return self._queued(record) + priority
        if record.state is State.SUCCEEDED or record.went_wrong == record.outcome_code:
            return _text(current_outcome_text(record) or "no outcome on record")
        return _text(record.went_wrong)

    def _pending(self, record: Row) -> str:
        if not record.can_ask:
            then = "waits for a webhook"
        elif record.next_ask_at is None:
            then = "asking now"
        else:
            then = f"next ask in {left(record.next_ask_at, self.at, '')}" if record.next_ask_at > self.at else "ask due"
        return f"pending at the provider, {then}"

    def _claimed(self, record: Row) -> str:
        if not record.facts.has_lease:
            return "claimed for long" if record.stalled else "with a worker"
        if record.has_no_lease:
            return "has no lease"
        if record.without_progress and not self._can.see_claims:
            return f"claimed for about {ago(record.since, self.at, '')}"
        if record.without_progress:
            return f"no progress for {ago(record.progress_at or record.since, self.at, '')}"
        if record.lapsed:
            return f"lease ran out {ago(record.lease_expires_at, self.at)}"
        return "not started yet" if record.waiting else f"lease {left(record.lease_expires_at, self.at)}"

    def _queued(self, record: Row) -> str:
        if not record.facts.registered:
            return "job type not registered"
        if record.awaits_approval:
            return "probably sent twice, waits for approval" if record.is_held_twin else "first run waits for approval"
        if record.waits_for_hold:
            return f"job type {on_hold(record.facts, self.names, self.at)}"
        if record.waits_for_pause:
            ends = until(record.stored.paused_until, self.at)
            return f"the provider has asked for a pause {ends}"
        if record.waits_for_limit:
            full = record.stored.limit_wait.full
            return _text(f"queued behind a limit: {full}") if full else "queued behind a limit"
        if record.outcome_code == RATE_LIMITED:
            return "runs again after the provider’s pause"
        if record.is_retrying:
            return _text(record.last_failure) + self._next_attempt(record)
        if record.outcome_code == DEAD_LETTER and not self._can.run_jobs:
            return "dead letter: the copy of a failed job"
        if not self._can.run_jobs:  # when it is due, and whether it runs again, is for the team's workers to say
            return "queued for your workers"
        if record.attempts:
            return f"<strong>tried {record.attempts} time{'' if record.attempts == 1 else 's'}</strong>, runs again"
        return "queued for a worker" if record.due_in_seconds is None else "not due yet"

    def _next_attempt(self, record: Row) -> str:
        if record.due_in_seconds is None:
            return ""
        return f' <span class="quiet">· next attempt at {moment(record.since, self.at)}</span>'

    def render_effect(self, record: Row) -> str:
        if record.state is State.SUCCEEDED:
            return '<span class="quiet">Done</span>'
        if record.is_pending:
            return '<span class="quiet">Sent, not finished</span>'
        if record.stored.is_denied:
            return f'<span class="quiet">Did not happen{"" if record.stored.is_denial_final else " so far"}</span>'
        if record.effect_at is not None or record.begun:
            return '<span class="acted">May have acted</span>'
        return f'<span class="quiet">{record.unbegun_words}</span>'

    def render_began(self, record: Row) -> str:
        return "" if record.state is State.SUCCEEDED else moment(record.effect_at, self.at)

    def render_step(self, record: Row) -> str:
        step = self._steps.get(record.digest)
        return f'<span class="{"to-do" if step.verb else "quiet"}">{_text(step.label)}</span>' if step else ""

    def render_worker(self, record: Row) -> str:
        name = self._workers.get(record.digest)
        if name is None:
            return ""
        return f'<a href="{self._of_worker}{_quoted(name)}" hx-boost="true">{_text(name)}</a>'

    def render_attempts(self, record: Row) -> str:
        # A redrive need not raise the limit in an attached table's row.
        is_beyond = record.attempts > record.max_attempts and not self._can.run_jobs
        limit = f'<span class="quiet">/{record.max_attempts}</span>' if self._has_limit and not is_beyond else ""
        return f"{record.attempts}{limit}"

    def render_fence(self, record: Row) -> str:
        return self._fence_badge(record.fence)

    def render_tenant(self, record: Row) -> str:
        return _text(record.tenant_label)

    def render_age(self, record: Row) -> str:
        if record.due_in_seconds is not None:
            return left(record.since, self.at, "left")
        return ago(record.since, self.at, "")


@functools.lru_cache(maxsize=1024)  # most texts repeat from row to row
def _text(text: str) -> str:
    """Escape a text. If it has a word that could widen the table beyond the screen, let that break, best after a separator."""
    if all(len(word) <= _LONG_WORD for word in text.split()):
        return escape(text)
    return f'<span class="long">{re.sub(r"(?<=[./_])", "<wbr>", escape(text))}</span>'
