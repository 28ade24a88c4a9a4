"""Parsing of the work list's filters. Pages, the API and commands all hand them over as the list's query string."""

from collections.abc import Collection
from typing import Any

from django.http import QueryDict

from fencewatch.workitems.queries.common.filter_row import Filter
from fencewatch.workitems.queries.common.scope import FILTERS, SORTS, BadFilter, Filters
from fencewatch.workitems.text.times import EXAMPLE, UnclearTime

ORDER = Filter("order", "`oldest` is the same as `sort=-age`.", choices={"newest": "", "oldest": ""})
SORT = Filter(
    "sort",
    "The order; a minus sign reverses it. The default, `age`, is newest first.",
    choices={way + name: name for name in SORTS for way in ("", "-")},
    hint=f"Use one of: {', '.join(SORTS)}. A minus sign before it reverses the order.",
)
PARAMETERS = {**FILTERS, "order": ORDER, "sort": SORT}
FIELDS = tuple(one.name for one in PARAMETERS.values())
_SINGLE = {one.name for one in PARAMETERS.values() if not one.several}
_OF_ANY_FORM = ("csrfmiddlewaretoken", "position")  # middleware/replicas.py adds the second
_HINTS = {
    "time": f"Write a time such as {EXAMPLE}, with an offset if you like.",
    "count": "Write a whole number from 1, which means at least so many.",
}


def parse_filters(data: QueryDict) -> Filters:
    """Parse the filters and the order in a query, and leave its other fields alone.

    Raise BadFilter for an invalid value, because ignoring it would list more items than the user asked for.
    """
    values: dict[str, Any] = {}
    invalid: dict[str, str] = {}  # the advice for each name
    for attribute, one in PARAMETERS.items():
        try:
            if (value := one.parse(data.getlist(one.name))) is not None:
                values[attribute] = value
        except UnclearTime as error:
            invalid[one.name] = str(error)
        except ValueError:
            invalid[one.name] = one.hint or _HINTS.get(one.kind, "Choose it again.")
    if invalid:
        names = ", ".join(f"“{name}”" for name in invalid)
        hints = dict.fromkeys(invalid.values())
        raise BadFilter(f"the value of the filter {names} is not valid. {' '.join(hints)}")
    for name, texts in data.lists():
        if name in _SINGLE and len(set(texts)) > 1:
            raise BadFilter(f"the filter “{name}” has several values. Keep one.")
    sort = values.pop("sort", None)
    return Filters(**values).in_order(sort) if sort else Filters(**values)


def filters_in(data: QueryDict, *, besides: Collection[str] = ()) -> Filters:
    """Parse a query or a form whose other fields are named in `besides`. Raise BadFilter, also for an unknown name."""
    refuse_unknown(data, known=FIELDS, besides=besides)
    return parse_filters(data)


def given_filters(query: QueryDict) -> Filters:
    """Parse a program's query. Raise BadFilter, also for an empty value, as from an unset variable."""
    for name, values in query.lists():
        if not all(value.strip() for value in values):
            raise BadFilter(f"the filter “{name}” is empty. Give it a value, or leave it out.")
    return filters_in(query)


def refuse_unknown(data: QueryDict, *, known: Collection[str], besides: Collection[str]) -> None:
    """Raise BadFilter if a query or a form has a field that is neither a `known` filter nor named in `besides`."""
    if unknown := [name for name in data if name not in (*known, *besides, *_OF_ANY_FORM)]:
        names = ", ".join(f"“{name[:60]}”" for name in unknown[:5])
        raise BadFilter(f"there is no filter {names} here. {f'Use: {", ".join(known)}.' if known else 'Remove it.'}")


def pairs_in(data: QueryDict) -> list[tuple[str, str]]:
    """Return the filters that are set in a query or a form, without the order, as (name, value)."""
    return [(one.name, value) for one in FILTERS.values() for value in data.getlist(one.name) if value]
