"""The part of the rules in docs/internals/migrations.md that the catalogs of two releases can show."""

import re
from collections.abc import Iterator, Mapping
from pathlib import Path

from fencewatch.workitems.db.guards.drift import SEPARATOR

CALLERS = "fencewatch_(?:web|accounts|worker|reconciler|keeper|intake|producer)"
READ_WHOLE = ("drill", "enqueue_conflict", "twin")  # format 2's pages fail on a new column of these

type Catalog = Mapping[str, str]


def catalog_of(code: Path) -> Catalog:
    lines = next(code.glob("workitems/**/guards/manifest.txt")).read_text().splitlines()
    return dict(line.split(SEPARATOR, 1) for line in lines if SEPARATOR in line)


def breaches(old: Catalog, new: Catalog) -> Iterator[tuple[str, str]]:
    """Each object that the code of `old` may stumble over in `new`, and why."""
    for name, was in old.items():
        if name.startswith("column ") and _column(new.get(name, "")) != _column(was):
            yield name, "is gone, or takes other values"
        elif _is_rule(name, was) and new.get(name, None if "UNIQUE" in was else was) != was:
            yield name, "has changed"
        elif given := re.fullmatch(f"rights of {CALLERS} on (.*)", name):
            has = _rights(new.get(name, ""))
            if any(not {(right, column), (right, "")} & has for right, column in _rights(was)):
                yield name, "are fewer"
            elif given[1].startswith("function ") and _result(old[given[1]]) != _result(new[given[1]]):
                yield given[1], "returns something else"
    for name in sorted(new.keys() - old.keys()):
        if column := re.fullmatch(r"column (\w+)\.\w+", name):
            if column[1] in READ_WHOLE:
                yield name, "is new, in a table that is read with SELECT *"
            elif column[1] == "job_type" and "not null" in new[name]:
                yield name, "is new, and earlier rules insert null into it"
            elif f"table {column[1]}" in old and new[name].endswith("not null"):
                yield name, "is new, and needs a value"
        elif _is_rule(name, new[name]):
            named = {f"column {name.rpartition(' ')[2]}.{word}" for word in re.findall(r"\w+", new[name])} & new.keys()
            if named and named <= old.keys():
                yield name, "is a new rule for old columns"


def _column(detail: str) -> str:
    return re.sub(" default .*", " default", detail)


def _is_rule(name: str, detail: str) -> bool:
    return name.startswith("constraint ") or detail.startswith("CREATE UNIQUE")


def _result(detail: str) -> str:
    return detail.partition(" returns ")[2].rpartition(", body ")[0]


def _rights(detail: str) -> set[tuple[str, str]]:
    """Each right with its column; with none, it is for all of them."""
    found = re.findall(r"([A-Z]+)(?: \((.*?)\))?", detail)
    return {(right, column) for right, columns in found for column in columns.split(", ")}
