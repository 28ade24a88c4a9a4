"""The tables with one row per job type: their work, and the readiness board."""

import datetime
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from fencewatch.dashboard.pages.common.tables import Cell, Table
from fencewatch.dashboard.templatetags.readiness import short
from fencewatch.workitems.conf.abilities import abilities
from fencewatch.workitems.features.readiness.controls import CONTROLS
from fencewatch.workitems.queries.common.job_facts import JobFacts
from fencewatch.workitems.queries.job_types.holds import TenantHold
from fencewatch.workitems.queries.job_types.job_load import Count, Load
from fencewatch.workitems.queries.status.unseen import Unseen

STUCK = ("stalled", "unknown", "quarantined")


@dataclass(frozen=True, kw_only=True)
class JobTypeRow:
    """A job type with its work and its pauses."""

    facts: JobFacts
    load: Load
    provider_pause: tuple[datetime.datetime, datetime.datetime] | None  # its start and end
    tenant_holds: Sequence[TenantHold]

    @property
    def waiting(self) -> Count | None:
        """The queued items, or None if they were not counted in time."""
        return self.load.counts.get("queued")

    @property
    def running(self) -> Count | None:
        """The claimed items, stalled ones included, or None if they were not counted in time."""
        return self.load.counts.get("claimed")

    @property
    def stuck(self) -> list[tuple[str, Count]]:
        """The states in which items need a person, each with its count."""
        return [(state, count) for state in STUCK if (count := self.load.counts.get(state)) and count.items]

    @property
    def is_counted(self) -> bool:
        """True if every kind of stuck item was counted to the end, so that none means none."""
        return all(state in self.load.counts and not self.load.counts[state].is_cut for state in STUCK)

    def troubles(self, at: datetime.datetime) -> tuple[bool, ...]:
        """Return which troubles it has at the time `at`, the worst first. Counts would reorder a live table too often."""
        stuck, held_until = dict(self.stuck), self.facts.held_until
        is_paused = bool(self.provider_pause or self.tenant_holds or (held_until and held_until > at))
        return ("unknown" in stuck, "stalled" in stuck, "quarantined" in stuck, not self.facts.registered, is_paused)

    @property
    def ranks(self) -> dict[str, float]:
        """The number by which each column sorts this row."""
        load = self.load
        return {
            **{state: load.counts.get(state, Count()).items for state in ("queued", "claimed")},
            "stuck": sum(count.items for _, count in self.stuck),
            "oldest": -load.due_since.timestamp() if load.due_since else float("-inf"),
            "rate": load.per_minute or 0,
        }


class JobTypesTable(Table):
    """The table of queued, claimed and stuck items by job type, those in trouble first. Each count links to the work list."""

    caption = "Job types"
    cells = "dashboard/job_types/job_types_cells.html"
    row_header = "name"

    name = Cell("Job type", order_by="facts__name")
    waiting = Cell("Queued", order_by="ranks__queued", attrs={"th": {"title": "Whether due or not"}})
    running = Cell("Claimed", order_by="ranks__claimed", attrs={"th": {"title": "Stalled ones included"}})
    stuck = Cell("Stuck", order_by="ranks__stuck")
    oldest = Cell("Oldest wait", order_by="ranks__oldest", attrs={"th": {"title": "Since the first item became due"}})
    rate = Cell("Rate", order_by="ranks__rate", attrs={"th": {"title": "Finished items, over the last 5 minutes"}})
    limit = Cell("Limit")
    paused = Cell("Paused")

    class Meta(Table.Meta):
        attrs = {"class": "job-types"}
        row_attrs = {"id": lambda record: f"t-{record.facts.name}"}
        empty_text = "No job type is registered yet."

    def __init__(self, rows: Sequence[JobTypeRow], *, at: datetime.datetime, unseen: Unseen) -> None:
        can = abilities()
        shown = {"oldest": can.see_claims, "rate": can.see_claims, "limit": can.run_jobs, "paused": can.pause}
        shown |= {"waiting": "queued" not in unseen.states, "running": "claimed" not in unseen.states}
        worst_first = sorted(rows, key=lambda row: row.troubles(at), reverse=True)
        super().__init__(worst_first, exclude=[name for name, is_shown in shown.items() if not is_shown])
        self.at, self.unseen = at, unseen


class BoardTable(Table):
    """Each job type's standing in each control, and its next step."""

    caption = "Readiness of job types"
    cells = "dashboard/job_types/readiness_cells.html"
    row_header = "name"

    name = Cell("Job type", order_by="name")
    step = Cell("What is missing")

    class Meta(Table.Meta):
        attrs = {"class": "board"}

    def __init__(self, rows: Sequence[Any]) -> None:
        controls = [
            (
                f"control{control.number}",
                Cell(
                    short(control), partial="control", accessor=f"cells__{at}", attrs={"th": {"title": control.title}}
                ),
            )
            for at, control in enumerate(CONTROLS)
        ]
        no_go_first = sorted(rows, key=lambda row: row.is_go)
        super().__init__(no_go_first, extra_columns=controls, sequence=("name", "...", "step"))
