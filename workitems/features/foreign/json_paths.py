"""Reads a reply by the paths that a file of job types names, such as `refund.transactions.*.status`."""

from typing import Any

from fencewatch.workitems.jobs.classification.json_replies import at


def field_of(record: Any, path: str) -> Any:
    """Return the value at a path, or None. A number in the path is an index, and a `*` the first entry."""
    return values_at(record, path, by_index=True)[0]


def values_at(record: Any, path: str, *, by_index: bool = False) -> list[Any]:
    """Return the values at a path. A `*` stands for all entries of a list, and so does a number unless `by_index`."""
    values = [record]
    for step in path.split("."):
        values = [inner for one in values for inner in _step(one, step, by_index=by_index)]
    return values


def _step(value: Any, step: str, *, by_index: bool) -> list[Any]:
    if not isinstance(value, list) or not (step == "*" or step.isdecimal()):
        return [at(value, step)]
    return [at(value, int(step))] if by_index and step != "*" else value or [None]
