"""The flags that `work list`, `work export-ids` and `batch new` derive from the filters of the work list."""

from argparse import SUPPRESS, ArgumentParser
from collections.abc import Collection
from typing import Any

from django.http import QueryDict

from fencewatch.dashboard.services.filters import given_filters
from fencewatch.workitems.conf.abilities import abilities
from fencewatch.workitems.queries.common.scope import FILTERS, Filters

_FLAGGED = {one.flag.split()[0][2:].replace("-", "_"): one for one in FILTERS.values() if one.flag}


def add_filter_flags(parser: ArgumentParser, *, without: Collection[str] = ()) -> None:
    """Add a flag for each filter that declares one, except for the filters named in `without`.

    The help leaves out those that can find nothing in this table.
    """
    lacking = abilities().lacking("filters")
    for one in (one for one in _FLAGGED.values() if one.name not in without):
        flag, _, metavar = one.flag.partition(" ")
        text = one.help or one.about[0].lower() + one.about[1:].removesuffix(".")
        if one.name in lacking:
            text = SUPPRESS
        if one.kind == "switch":
            parser.add_argument(flag, action="store_true", help=text)
        else:  # a second value is refused later, unless the filter takes several
            choices = list(one.options) or None
            parser.add_argument(flag, action="append", default=[], choices=choices, metavar=metavar or None, help=text)


def query_of(options: dict[str, Any]) -> QueryDict:
    """Return the query of the dashboard's work list for a command's flags."""
    query = QueryDict(mutable=True)
    for key, one in _FLAGGED.items():
        if given := options.get(key):
            query.setlist(one.name, ["yes"] if one.kind == "switch" else given)
    return query


def filters_of(options: dict[str, Any]) -> Filters:
    """Return the filters for a command's flags. Raise BadFilter."""
    return given_filters(query_of(options))
