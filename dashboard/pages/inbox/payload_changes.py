"""The difference between a payload and its replacement: by path if both are JSON, and else by place in the text."""

import difflib
import json
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from fencewatch.workitems.jobs.payloads import Unparseable, parse

_VALUE_CHARS = 200
_LEAD_CHARS = 20  # of a long value, before its first difference
_MATCHED = 300  # the most elements or words to align, since difflib's time can grow with their cube
_WORD = re.compile(r"\w+|\s+|.", re.DOTALL)
_ABSENT: Any = object()


@dataclass(frozen=True, kw_only=True)
class Change:
    """One difference. `before` is empty for an addition, and `after` for a removal."""

    where: str
    before: str
    after: str


def changes(old: str, new: str) -> Iterator[Change]:
    """Yield the differences between two payloads. Layout and the order of keys count only if one is not JSON."""
    try:
        return _in_values("", parse(old.encode()), parse(new.encode()))
    except Unparseable:
        return _in_text(_WORD.findall(old), _WORD.findall(new))


def pointer(*steps: str | int) -> str:
    """Return the JSON pointer (RFC 6901) that follows these keys and indexes."""
    return "".join("/" + str(step).replace("~", "~0").replace("/", "~1") for step in steps)


def _in_values(path: str, old: Any, new: Any) -> Iterator[Change]:
    if isinstance(old, dict) and isinstance(new, dict):
        for key in old | new:
            yield from _in_values(path + pointer(key), old.get(key, _ABSENT), new.get(key, _ABSENT))
    elif isinstance(old, list) and isinstance(new, list):
        for gone, come in _unequal([_json(one) for one in old], [_json(one) for one in new]):
            for offset in range(max(len(gone), len(come))):
                before = old[gone[offset]] if offset < len(gone) else _ABSENT
                after = new[come[offset]] if offset < len(come) else _ABSENT
                yield from _in_values(f"{path}/{(gone if after is _ABSENT else come)[offset]}", before, after)
    elif _json(old) != _json(new):  # as text, because Python takes 1, 1.0 and true for equal
        yield _change(path or "Payload", _json(old), _json(new))


def _in_text(old: Sequence[str], new: Sequence[str]) -> Iterator[Change]:
    for gone, come in _unequal(old, new):
        lines = "".join(new[: come.start]).split("\n")
        where = f"line {len(lines)}, column {len(lines[-1]) + 1}"
        yield _change(where, "".join(old[gone.start : gone.stop]), "".join(new[come.start : come.stop]))


def _unequal(old: Sequence[str], new: Sequence[str]) -> Iterator[tuple[range, range]]:
    """Yield each stretch of `old` that differs, with the stretch of `new` that stands in its place."""
    start = _common(old, new)
    end = _common(old[start:][::-1], new[start:][::-1])
    gone, come = range(start, len(old) - end), range(start, len(new) - end)
    if max(len(gone), len(come)) > _MATCHED:
        yield gone, come
        return
    matcher = difflib.SequenceMatcher(None, old[start : gone.stop], new[start : come.stop], autojunk=False)
    yield from ((gone[a:b], come[c:d]) for kind, a, b, c, d in matcher.get_opcodes() if kind != "equal")


def _common(old: Sequence[str], new: Sequence[str]) -> int:
    """Return the length of the beginning that both share."""
    unequal = (place for place, (one, other) in enumerate(zip(old, new, strict=False)) if one != other)
    return next(unequal, min(len(old), len(new)))


def _json(value: Any) -> str:
    return "" if value is _ABSENT else json.dumps(value, ensure_ascii=False, sort_keys=True)


def _change(where: str, before: str, after: str) -> Change:
    is_long = max(len(before), len(after)) > _VALUE_CHARS
    start = max(_common(before, after) - _LEAD_CHARS, 0) if is_long else 0
    return Change(where=_shown(where, 0), before=_shown(before, start), after=_shown(after, start))


def _shown(text: str, start: int) -> str:
    """Cut a text to the part from `start` that fits a cell, and spell out the characters that nobody could see."""
    part = text[start : start + _VALUE_CHARS]
    visible = "".join(one if one.isprintable() else json.dumps(one)[1:-1] for one in part)
    return f"{'…' * (start > 0)}{visible}{'…' * (len(text) > start + _VALUE_CHARS)}"
