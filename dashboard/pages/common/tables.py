"""The base of all tables: django-tables2 renders them, and sorts them by the query parameter `sort`."""

import copy
from functools import cached_property
from typing import Any

import django_tables2 as tables
from django.http import HttpRequest
from django_tables2.tables import TableOptions

from fencewatch.dashboard.pages.common.known_filters import UnknownFilter
from fencewatch.dashboard.pages.common.table_rows import rows_html
from fencewatch.dashboard.templating import get_template

SORT = "sort"


class Cell(tables.Column):
    """A column whose cells are the partial of its name in the table's `cells` template.

    The partial sees the page's context, the record as `row`, and the column as `column`. A column can be sorted if it
    has `order_by`. `partial` names another partial, for columns that share one, or `template#partial`.
    """

    empty_values = ()

    def __init__(self, header: str, *, partial: str = "", **options: Any) -> None:
        self.partial = partial
        super().__init__(**{"verbose_name": header, "orderable": "order_by" in options} | options)

    def render(self, record: Any, table: Any, bound_column: Any, value: Any) -> str:
        name = self.partial or bound_column.name
        if name not in table.partials:
            table.partials[name] = get_template(name if "#" in name else f"{table.cells}#{name}")
        with table.context.push(row=record, column=bound_column, value=value):
            return str(table.partials[name].render(table.context))


class _Columns(dict[str, Any]):
    """The columns of a table class. Each instance copies them, and need not copy their options, which never change."""

    def __deepcopy__(self, memo: object) -> dict[str, Any]:
        return {name: copy.copy(column) for name, column in self.items()}


class Table(tables.Table):
    """A table with a hidden caption, a header cell in each row, and sort links that htmx boosts.

    Each cell has the class `c-<column>`, and its header as `data-name` for narrow screens. A subclass's own `Meta`
    must inherit from this one.
    """

    caption = ""
    cells = ""  # the template with the partials of `Cell` columns
    row_header = ""  # the column that names each row

    class Meta:
        template_name = "dashboard/common/table.html"
        attrs: dict[str, Any] = {"class": "work plain"}
        order_by_field = SORT
        orderable = False
        default = "–"

    def __init_subclass__(cls) -> None:
        cls._meta = TableOptions(cls.Meta, cls.__name__)  # django-tables2 would not inherit it
        cls.base_columns = _Columns(cls.base_columns)

    @cached_property
    def partials(self) -> dict[str, Any]:
        """The partials that `Cell` columns have loaded, by name."""
        return {}

    def body(self) -> str:
        """Render all rows as HTML."""
        return rows_html(self)

    def sorted_for(self, request: HttpRequest) -> Table:
        """Sort the rows in memory as the request asks, and return the table. A paged list sorts in its query instead.

        Raises: UnknownFilter if `sort` names no sortable column.
        """
        if request.method != "POST" and (asked := request.GET.get(self.prefixed_order_by_field)):
            if asked.removeprefix("-") not in [column.name for column in self.columns.iterall() if column.orderable]:
                raise UnknownFilter(self.prefixed_order_by_field)
            self.order_by = asked
        return self
