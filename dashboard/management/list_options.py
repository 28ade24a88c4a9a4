"""The flags that `work list` and `batch new` share with the filters of the dashboard's work list."""

from argparse import ArgumentParser
from typing import Any

from django.http import QueryDict

from fencewatch.dashboard.pages.work.filters import filters_in
from fencewatch.workitems.queries.overview import BadFilter, Filters
from fencewatch.workitems.queries.scope import EVENTS

_FLAGS: dict[str, dict[str, Any]] = {
    "worker": {"metavar": "NAME", "help": "only items that this worker held, whatever their state is now"},
    "since": {"metavar": "TIME", "help": "only items that changed or were held from this time on (default zone: UTC)"},
    "until": {"metavar": "TIME", "help": "only items that changed or were held before this time"},
    "event": {"choices": list(EVENTS), "help": "only items that were taken over, quarantined or parked as unknown"},
    "error": {"metavar": "TEXT", "help": "only items with this text in their outcome code, their fault or its label"},
    "attempts": {"metavar": "N", "help": "only items with at least so many attempts"},
}


def add_filter_flags(parser: ArgumentParser) -> None:
    """Add the flags that filter by worker, period, event, error and attempts."""
    for name, details in _FLAGS.items():
        parser.add_argument(f"--{name}", action="append", default=[], **details)  # a second value is refused later


def query_of(options: dict[str, Any]) -> QueryDict:
    """Return the query of the dashboard's work list for a command's flags."""
    query = QueryDict(mutable=True)
    query.setlist("state", options["state"])
    query.update({name: "yes" for name in ("stalled", "pending", "closed") if options.get(name)})
    query.setlist("type", options["job_type"])
    for name in _FLAGS:
        query.setlist(name, options[name])
    return query


def filters_of(options: dict[str, Any]) -> Filters:
    """Return the filters for a command's flags. Raise BadFilter, also for an empty value, as from an unset variable."""
    query = query_of(options)
    for name, values in query.lists():
        if not all(value.strip() for value in values):
            raise BadFilter(f"the filter “{name}” is empty. Give it a value, or leave it out.")
    return filters_in(query)
