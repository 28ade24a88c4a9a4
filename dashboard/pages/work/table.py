"""The table of work items. Narrow screens show its rows as cards."""

import datetime
from collections.abc import Callable
from html import escape

import django_tables2 as tables
from django.urls import reverse
from django.utils.safestring import SafeString

from fencewatch.dashboard.people.names import names_of
from fencewatch.dashboard.templatetags.digests import fence_badge
from fencewatch.dashboard.templatetags.durations import ago, left, moment, until
from fencewatch.dashboard.templatetags.figures import shown_state
from fencewatch.dashboard.templatetags.people import on_hold
from fencewatch.dashboard.templatetags.states import state_badge
from fencewatch.workitems.queries.overview import Row
from fencewatch.workitems.states import RATE_LIMITED, State

_NO_ITEM = "0" * 64


def _column(header: str) -> tables.Column:
    """Create a column that shows the item's stored field of the same name, unless `WorkTable.render_<name>` exists."""
    return tables.Column(orderable=False, verbose_name=header)


class WorkTable(tables.Table):
    """The work list's table, which renders its 550 cells per page without templates, for speed.

    Nothing is escaped automatically, so each `render_<name>` method must do it: job types and outcomes are untrusted.
    """

    pick = _column("")
    state = _column("State")
    item = _column("Item")
    type = _column("Job type")
    situation = _column("Situation")
    effect = _column("Effect")
    owner = _column("Next step")
    attempts = _column("Attempts")
    fence = _column("Fence")
    tenant = _column("Tenant")
    since = _column("For")

    def __init__(
        self, rows: tuple[Row, ...], *, at: datetime.datetime, many_tenants: bool, can_pick: bool = False
    ) -> None:
        self.at = at
        self.names = names_of(row.facts.held_by for row in rows if row.held)
        self._url = reverse("item", args=[_NO_ITEM])
        hidden = {"tenant": not many_tenants, "pick": not can_pick}
        super().__init__(rows, exclude=[name for name, is_hidden in hidden.items() if is_hidden])

    def body(self) -> SafeString:
        """Render all rows as HTML."""
        cells = [(f'<td class="c-{column.name}">', self._cell(column.name)) for column in self.columns]
        return SafeString(
            "".join(
                f'\n    <tr id="w-{row.full[:20]}" class="s-{shown_state(row)}">'
                + "".join([f"{begins}{cell(row)}</td>" for begins, cell in cells])
                + "</tr>"
                for row in self.data
            )
        )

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
        target = record.facts.target
        title = escape(f"target {target or 'unknown'}: {record.facts.target_name}")
        return f'{_clipped(record.job_type)}<abbr class="target" title="{title}">{target or "?"}</abbr>'

    def render_situation(self, record: Row) -> str:
        if record.is_pending:
            return self._pending(record)
        if record.state is State.CLAIMED:
            return self._claimed(record)
        if record.state is State.QUEUED:
            return self._queued(record)
        if record.state is State.SUCCEEDED:
            return _clipped(record.outcome_code or "no outcome on record")
        return _clipped(record.went_wrong)

    def _pending(self, record: Row) -> str:
        if not record.can_ask:
            then = "waits for a webhook"
        elif record.next_ask_at is None:
            then = "asking now"
        else:
            then = f"next ask in {left(record.next_ask_at, self.at, '')}" if record.next_ask_at > self.at else "ask due"
        return f'<span class="unclipped">pending at the provider, {then}</span>'

    def _claimed(self, record: Row) -> str:
        if record.without_progress:
            return f"no progress for {ago(record.progress_at or record.since, self.at, '')}"
        if record.lapsed:
            return f"lease ran out {ago(record.lease_expires_at, self.at)}"
        return "waiting in the worker" if record.waiting else f"lease {left(record.lease_expires_at, self.at)}"

    def _queued(self, record: Row) -> str:
        if not record.facts.registered:
            return "job type not registered"
        if record.awaits_approval:
            return "probably sent twice, waits for approval" if record.is_held_twin else "first run waits for approval"
        if record.waits_for_hold:
            return f'<span class="unclipped">job type {on_hold(record.facts, self.names, self.at)}</span>'
        if record.waits_for_pause:
            ends = until(record.stored.paused_until, self.at)
            return f'<span class="unclipped">the provider has asked for a pause {ends}</span>'
        if record.outcome_code == RATE_LIMITED:
            return "runs again after the provider’s pause"
        if record.attempts:
            return f"<strong>tried {record.attempts} time{'' if record.attempts == 1 else 's'}</strong>, runs again"
        return "waiting for a worker" if record.due_in_seconds is None else "not due yet"

    def render_effect(self, record: Row) -> str:
        if record.state is State.SUCCEEDED:
            return '<span class="quiet">Done</span>'
        if record.is_pending:
            return '<span class="quiet">Sent, not finished</span>'
        if record.effect_at is not None:
            return f'<span class="acted">May have acted</span> {moment(record.effect_at, self.at)}'
        if record.begun:
            return '<span class="acted">May have acted</span>'
        return '<span class="quiet">Has not acted</span>'

    def render_owner(self, record: Row) -> str:
        return _clipped(record.next_owner)

    def render_attempts(self, record: Row) -> str:
        return f'{record.attempts}<span class="quiet">/{record.max_attempts}</span>'

    def render_fence(self, record: Row) -> str:
        return fence_badge(record.fence)

    def render_tenant(self, record: Row) -> str:
        return _clipped(record.tenant_label)

    def render_since(self, record: Row) -> str:
        if record.due_in_seconds is not None:
            return left(record.since, self.at, "left")
        return ago(record.since, self.at, "")


def _clipped(text: str) -> str:
    escaped = escape(text)
    return f'<span class="clip" title="{escaped}">{escaped}</span>'
