"""The readiness board: one row per job type, one column per control."""

from collections.abc import Sequence
from typing import Any

from fencewatch.dashboard.pages.common.tables import Cell, Table
from fencewatch.dashboard.templatetags.readiness import short
from fencewatch.workitems.readiness.controls import CONTROLS


class BoardTable(Table):
    """Each job type's standing in each control, and its next step."""

    caption = "Readiness of job types"
    cells = "dashboard/tables/readiness.html"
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
        super().__init__(rows, extra_columns=controls, sequence=("name", "...", "step"))
