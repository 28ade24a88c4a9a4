"""The snapshot of the public surface notices each kind of break, and takes each kind of addition."""

import argparse
import dataclasses
import enum
import sys
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from django.urls import get_resolver, include, path

from tests.docs.surface import commands, imports, outputs, services, sql
from tests.docs.surface.comparison import SNAPSHOT, breaks, check

RELEASED = SNAPSHOT.read_text().splitlines()


@pytest.fixture
def python(monkeypatch: pytest.MonkeyPatch) -> Callable[[object], set[str]]:
    """The lines of a module whose only name stands for this object."""

    def lines(value: object) -> set[str]:
        monkeypatch.setitem(sys.modules, "shop", SimpleNamespace(thing=value))
        return set(imports.describe("shop:thing"))

    return lines


def test_a_removal_of_each_kind_is_a_break() -> None:
    kinds = {line.split()[0].rstrip(":"): line for line in RELEASED if ": requires " not in line}
    assert set(kinds) == {
        *(
            "answer",
            "bundle",
            "command",
            "csv",
            "export",
            "json",
            "metric",
            "package",
            "path",
            "python",
            "route",
            "script",
        ),
        *("api", "sql", "task", "variable"),
    }
    for line in kinds.values():
        alike = [other for other in RELEASED if other.partition(" is ")[0] == line.partition(" is ")[0]]
        assert breaks(alike, set(alike) - {line}), line
    assert breaks(RELEASED, RELEASED) == []


def test_a_signature_may_only_accept_more(python: Any) -> None:
    async def awaited(a: int, b: int = 1, *, c: int, d: int = 1) -> None: ...

    old = python(lambda a, b=1, *, c, d=1: None)
    broken = {
        "gone: python shop:thing: takes d": lambda a, b=1, *, c: None,
        "gone: python shop:thing: takes b": lambda a, renamed=1, *, c, d=1: None,
        "gone: python shop:thing: takes b at position 2": lambda a, new=1, b=1, *, c, d=1: None,
        "gone: python shop:thing: takes an argument at position 2": lambda a, *, b=1, c, d=1: None,
        "gone: python shop:thing: takes a": lambda a, /, b=1, *, c, d=1: None,
        "new: python shop:thing: requires b": lambda a, b, *, c, d=1: None,
        "new: python shop:thing: requires new": lambda a, b=1, *, c, d=1, new: None,
        "gone: python shop:thing: takes c": lambda *args, **kwargs: None,
        "gone: python shop:thing: is called": awaited,
    }
    for sentence, function in broken.items():
        assert sentence in breaks(old, python(function))
    assert breaks(old, python(lambda a=0, b=2, new=1, *, d=1, c=0, **more: None)) == []
    assert breaks(old, python(lambda a, b=1, c=0, d=1: None)) == []
    assert breaks(python(lambda **more: None), python(lambda: None)) == ["gone: python shop:thing: takes any keywords"]


def test_a_class_keeps_its_methods_fields_and_members(python: Any) -> None:
    def made(*fields: str, **methods: Any) -> set[str]:
        return python(dataclasses.make_dataclass("Thing", fields, namespace=methods, module="fencewatch.anywhere"))

    old = made("a", "b", run=lambda self, x: None)
    assert "gone: python shop:thing.b" in breaks(old, made("a", run=lambda self, x: None))
    assert "gone: python shop:thing.run" in breaks(old, made("a", "b"))
    assert breaks(old, made("a", "b", run=lambda self, x, y: None)) == ["new: python shop:thing.run: requires y"]
    assert breaks(old, made("a", "b", run=lambda self, x: None, stop=lambda self, why: None)) == []
    states = python(enum.Enum("State", {"A": "a", "B": "b"}))
    assert breaks(states, python(enum.Enum("State", {"A": "a"}))) == ["gone: python shop:thing.B: equals 'b'"]
    assert breaks(states, python(enum.Enum("State", {"A": "a", "B": "other"})))


def test_a_released_name_is_looked_for_wherever_it_is_defined_now() -> None:
    moved = "python fencewatch.workitems.jobs.stores:StoreUnreachable(message=...)"  # the module only imports it
    released = [moved, "python fencewatch:withdrawn()", "path fencewatch.withdrawn"]
    assert {
        fact.partition(": is")[0] for fact in breaks(released, imports.of_subjects(imports.subjects_of(released)))
    } == {
        "gone: python fencewatch:withdrawn",
        "gone: path fencewatch.withdrawn",
    }


def test_a_command_keeps_its_subcommands_flags_and_choices() -> None:
    def lines(verb: str = "list", flag: str = "--state", **options: Any) -> set[str]:
        parser = argparse.ArgumentParser(add_help=False)
        parser.add_subparsers().add_parser(verb).add_argument(flag, **{"choices": ["a", "b"], **options})
        return set(commands.describe("command work", parser, without=set()))

    assert "gone: command work list" in breaks(lines(), lines(verb="show"))
    assert "gone: command work list: --state=a" in breaks(lines(), lines(flag="--status"))
    assert breaks(lines(), lines(choices=["a"])) == ["gone: command work list: --state=b"]
    assert breaks(lines(choices=None), lines()) == ["gone: command work list: --state=*"]
    assert breaks(lines(), lines(required=True)) == ["new: command work list: requires --state"]
    assert breaks(lines(required=True), lines(choices=None)) == []
    assert breaks(lines(), lines() | lines(verb="show", required=True)) == []


def test_a_route_is_its_address_whatever_its_parts_are_called() -> None:
    assert get_resolver().url_patterns  # registers the converters
    old = list(services.routes([path("work/<int:number>/<decision:verb>/", print)]))
    assert sorted(old) == ["/work/*/agree/", "/work/*/decline/", "/work/*/withdraw/"]
    new = services.routes([path("work/", include([path("<slug:item>/agree/", print)]))])
    assert breaks(old, new) == ["gone: /work/*/decline/", "gone: /work/*/withdraw/"]


def test_a_key_of_json_keeps_its_place_and_its_type() -> None:
    old = list(outputs.keys("list", {"items": [{"fence": 1, "code": None}]}))
    assert "gone: json list: .items[].code" in breaks(old, outputs.keys("list", {"items": [{"fence": 1}], "code": 1}))
    changed = outputs.keys("list", {"items": [{"fence": "1", "code": None}]})
    assert breaks(old, changed) == ["gone: json list: .items[].fence is a number"]
    assert breaks(old, outputs.keys("list", {"items": [{"fence": 2, "code": "paid", "new": 1}]})) == []


def test_sql_keeps_its_functions_columns_and_rights(superuser: Any) -> None:
    def after(change: str) -> set[str]:
        with superuser.transaction(force_rollback=True):
            superuser.execute(f"{change}; SET LOCAL ROLE fencewatch_worker")
            return set(sql.lines(superuser))

    old = after("SELECT")
    changes = {
        "ALTER FUNCTION enqueue RENAME TO put": "gone: sql function fencewatch.enqueue",
        "REVOKE ALL ON FUNCTION submit FROM fencewatch_producer": "gone: sql function fencewatch.submit",
        "ALTER TABLE work_item RENAME lease_owner TO owner": "gone: sql table work_item: lease_owner",
        "REVOKE UPDATE (fence) ON work_item FROM fencewatch_worker": "gone: sql table work_item: fence, workers may UPDATE",
        "ALTER TABLE work_item ADD new int NOT NULL": "new: sql table work_item: requires new",
    }
    for change, sentence in changes.items():
        assert sentence in breaks(old, after(change))
    assert breaks(old, after("ALTER TABLE work_item ADD new int NOT NULL DEFAULT 0")) == []


def test_make_manifest_takes_an_addition_and_never_a_removal(tmp_path: Path) -> None:
    snapshot = tmp_path / "snapshot.txt"
    snapshot.write_text("task b\n")
    with pytest.raises(AssertionError, match=r"run `make manifest`.\s+task a"):
        check(snapshot, {"task a", "task b"}, write=False)
    check(snapshot, {"task a", "task b"}, write=True)
    check(snapshot, {"task a", "task b"}, write=False)
    for write in (False, True):
        with pytest.raises(AssertionError, match="gone: task b"):
            check(snapshot, {"task a", "task c"}, write=write)
    assert snapshot.read_text() == "task a\ntask b\n"
    snapshot.write_text("")
    with pytest.raises(AssertionError, match="Restore it"):
        check(snapshot, {"task a"}, write=True)
