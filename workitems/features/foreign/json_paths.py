"""Reads a reply by the paths that a file of job types names, such as `refund.transactions.*.status`."""

from typing import Any

from fencewatch.workitems.jobs.classification.json_replies import at, list_at


def field_of(record: Any, path: str) -> Any:
    """Return the value at a path, or None. A number in the path is an index."""
    return at(record, *(int(step) if step.isdecimal() else step for step in path.split(".")))


def values_at(record: Any, path: str) -> list[Any]:
    """Return the values at a path. A `*` or a number stands for all entries of a list, because none speaks for all."""
    values = [record]
    for step in path.split("."):
        is_entry = step == "*" or step.isdecimal()
        values = [inner for one in values for inner in (list_at(one) or [None] if is_entry else [at(one, step)])]
    return values
