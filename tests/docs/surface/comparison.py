"""Finds what a program that was written against one surface would miss in another."""

import ast
import re
from collections.abc import Iterable, Iterator
from pathlib import Path

SNAPSHOT = Path(__file__).with_name("snapshot.txt")
REQUIRES = ": requires "
_SIGNATURE = re.compile(r"((?:python|sql function) [^\s(]+)(\(.*\))( async)?")


def check(snapshot: Path, lines: set[str], *, write: bool) -> None:
    """Fail if these lines break the snapshot. If they only add to it, fail too, or with `write` store them."""
    released = snapshot.read_text().splitlines()
    assert released, "The snapshot is empty, so it would hide a removal. Restore it from git."
    broken = breaks(released, lines)
    assert not broken, "Released programs would break. See docs/reference/compatibility.md.\n" + "\n".join(broken)
    if write:
        snapshot.write_text("".join(f"{line}\n" for line in sorted(lines)))
    else:
        added = sorted(lines.difference(released))
        assert released == sorted(lines), "The public surface has grown: run `make manifest`.\n" + "\n".join(added)


def breaks(old: Iterable[str], new: Iterable[str]) -> list[str]:
    """What is no longer offered, and what is newly required of those who use something old."""
    before, after = _facts(old), _facts(new)
    gone = [fact for fact in before - after if REQUIRES not in fact and _with_any_value(fact) not in after]
    required = [fact for fact in after - before if REQUIRES in fact and fact.partition(REQUIRES)[0] in before]
    return sorted([*(f"gone: {fact}" for fact in gone), *(f"new: {fact}" for fact in required)])


def _with_any_value(fact: str) -> str:
    return re.sub(r"=[^=]*$", "=*", fact)


def _facts(lines: Iterable[str]) -> set[str]:
    """Each line, taken apart so that a compatible change only adds facts or drops requirements."""
    facts = set()
    for line in lines:
        if found := _SIGNATURE.fullmatch(line):
            subject, parameters, is_async = found.groups()
            facts |= {subject, f"{subject}: is {'awaited' if is_async else 'called'}"}
            facts |= {f"{subject}: {fact}" for fact in _of_parameters(parameters)}
        else:
            facts |= {line, re.sub(r"(: .+) is .+", r"\1", line)}  # a key of JSON has no type while it is null
    return facts


def _of_parameters(text: str) -> Iterator[str]:
    (function,) = ast.parse(f"def f{text}: ...").body
    assert isinstance(function, ast.FunctionDef)
    found = function.args
    positional = [*found.posonlyargs, *found.args]
    for place, parameter in enumerate(positional, start=1):
        yield f"takes an argument at position {place}"
        if parameter in found.args:
            yield from (f"takes {parameter.arg}", f"takes {parameter.arg} at position {place}")
        if place <= len(positional) - len(found.defaults):
            yield f"requires {parameter.arg if parameter in found.args else f'position {place}'}"
    for parameter, default in zip(found.kwonlyargs, found.kw_defaults, strict=True):
        yield f"takes {parameter.arg}"
        if default is None:
            yield f"requires {parameter.arg}"
    if found.vararg:
        yield f"takes any arguments after position {len(positional)}"
    if found.kwarg:
        yield "takes any keywords"
