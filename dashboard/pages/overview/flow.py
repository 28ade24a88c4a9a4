"""The panel with which an attached table's overview opens: done and failed jobs over time, and by job type."""

from collections.abc import Sequence
from dataclasses import dataclass

from fencewatch.dashboard.pages.common.flow_table import FlowTable
from fencewatch.dashboard.pages.overview.cause_chart import Chart, bar_chart
from fencewatch.dashboard.templatetags.charts import NOT_KNOWN
from fencewatch.workitems.queries.trends.flow import Flow

TYPES_SHOWN = 6  # so that the causes stay on the first screen


@dataclass(frozen=True, kw_only=True)
class Panel:
    """The flow as the overview shows it."""

    flow: Flow
    charts: Sequence[tuple[str, str, Chart]]  # each with its measure, and the state whose colour it has
    table: FlowTable
    more: int  # job types that the table omits

    @property
    def has_gaps(self) -> bool:
        """True if a chart has a time about which nothing is known, besides the minute that has just begun."""
        steps = list(self.flow.steps.values())[:-1]
        return bool(self.charts) and any(None in (one.done, one.failed) for one in steps)


def panel_of(flow: Flow) -> Panel:
    """Lay out the flow in the viewer's zone. There are no charts before the first count."""
    charts = []
    if flow.counted_until:
        for measure, state in (("done", "succeeded"), ("failed", "failed_terminal")):
            chart = bar_chart(flow.series(measure), noun=f"{measure.capitalize()} jobs", gap=NOT_KNOWN, most_levels=2)
            charts.append((measure, state, chart))
    shown = flow.types[:TYPES_SHOWN]
    return Panel(flow=flow, charts=charts, table=FlowTable(shown), more=len(flow.types) - len(shown))
