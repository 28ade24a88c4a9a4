"""The rows of a table as HTML. This gives what django-tables2's own loop would, which inspects each cell's renderer anew."""

import functools
from collections.abc import Callable
from html import escape
from typing import Any

from django.db import models
from django.template.base import render_value_in_context
from django.utils.safestring import SafeString
from django_tables2.utils import A, signature

type _Cell = Callable[[Any], Any]  # of a bound row

_signature = functools.lru_cache(maxsize=1024)(signature)


def rows_html(table: Any) -> SafeString:
    """Render the `<tr>` of each record. Call it while `{% render_table %}` runs."""
    cells = [(*_tags(table, column), _cell(table, column)) for column in table.columns]
    attrs = [
        (name, _bound(value, table=table) if callable(value) else value) for name, value in table.row_attrs.items()
    ]
    html = []
    for row in table.rows:
        own = {name: value(record=row.record) if callable(value) else value for name, value in attrs}
        own["class"] = f"{own.get('class') or ''} {row.get_even_odd_css_class()}".lstrip()
        listed = " ".join(f'{name}="{_text(value, table)}"' for name, value in own.items() if value is not None)
        html.append(f"\n    <tr {listed}>")
        html += [f"{begins}{_text(cell(row), table)}{ends}" for begins, ends, cell in cells]
        html.append("</tr>")
    return SafeString("".join(html))


def _tags(table: Any, column: Any) -> tuple[str, str]:
    if column.name == table.row_header:
        return f'<th scope="row" class="c-{column.name}">', "</th>"
    return f'<td class="c-{column.name}" data-name="{_text(column.header, table)}">', "</td>"


def _text(value: Any, table: Any) -> str:
    if type(value) is SafeString:
        return value
    return escape(value) if type(value) is str else render_value_in_context(value, table.context)


def _cell(table: Any, column: Any) -> _Cell:
    """Return a function that computes a column's cell. Links and models' fields are left to django-tables2."""
    render = _bound(column.render, table=table, column=column.column, bound_column=column)
    accessor, empty, name, is_link = A(column.accessor), column.column.empty_values, column.name, bool(column.link)
    first = accessor.bits[0]

    def cell(row: Any) -> Any:
        record = row.record
        if is_link or isinstance(record, models.Model):
            return row.get_cell(name)
        # A failed lookup is slow, because its error message holds the whole record.
        may_have = hasattr(record, first) or hasattr(record, "__getitem__")
        value = accessor.resolve(record, quiet=True) if may_have else None
        return column.default if value in empty else render(value=value, record=record, bound_row=row)

    return cell


def _bound(function: Callable[..., Any], **fixed: Any) -> Callable[..., Any]:
    """Return a caller that passes `function` the arguments that it names, out of `fixed` and the caller's own."""
    names, takes_all = _signature(getattr(function, "__func__", function))
    if takes_all:
        return functools.partial(function, **fixed)
    call = functools.partial(function, **{name: value for name, value in fixed.items() if name in names})
    return lambda **given: call(**{name: value for name, value in given.items() if name in names})
