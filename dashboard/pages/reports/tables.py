"""The tables that show the first lines of a provider's report."""

from collections.abc import Sequence

import django_tables2 as tables
from django.utils.html import format_html

from fencewatch.dashboard.pages.common.tables import Table
from fencewatch.dashboard.templatetags.digests import number


class SampleTable(Table):
    """The lines as they stand in the file, under its own headings."""

    caption = "The first lines"

    class Meta(Table.Meta):
        attrs = {}
        default = ""

    def __init__(self, headings: Sequence[str], lines: Sequence[Sequence[str]]) -> None:
        columns = [(f"field{at}", tables.Column(verbose_name=heading)) for at, heading in enumerate(headings)]
        rows = [{f"field{at}": text for at, text in enumerate(line)} for line in lines]
        super().__init__(rows, extra_columns=columns)


class UnderstoodTable(Table):
    """The lines as they were understood."""

    caption = "The first lines, as they were understood"

    number = tables.Column(verbose_name="Line")
    says = tables.Column(verbose_name="Understood as")
    key = tables.Column(verbose_name="Key", accessor="texts__0")
    time = tables.Column(verbose_name="Time", accessor="texts__1")
    amount = tables.Column(verbose_name="Amount", accessor="texts__2")
    status = tables.Column(verbose_name="Status and type", accessor="texts__3")

    Meta = SampleTable.Meta

    def render_number(self, value: int) -> str:
        return number(value)

    def render_says(self, value: str) -> str:
        return format_html("<b>{}</b>", value)
