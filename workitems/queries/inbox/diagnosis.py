"""The diagnosis of one payload or a group of them: what differs from the schema, in how many, and the remedy.

It is derived from stored payload checks alone, also from those of earlier releases, which have no comparison.
"""

import json
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from fencewatch.workitems.jobs.payloads.differences import MASK
from fencewatch.workitems.jobs.payloads.explanations import broken, expected, unreadable
from fencewatch.workitems.queries.common.payload_checks import CheckRun
from fencewatch.workitems.states import QuarantineReason

_CHANGES = 4  # named in a remedy
_FOUND = 3  # variants named in one line
_TO_READ = {
    "size": "keep it within 1 MiB",
    "object": "send a JSON object",
    "utf8": "encode it as UTF-8",
    "no_byte_order_mark": "leave out the byte order mark",
    "unique_keys": "send each key once",
    "finite_numbers": "leave out NaN and infinities",
    "exact_numbers": "send long numbers as strings",
    "whole_surrogate_pairs": "cut text only between characters",
    "depth": "nest it at most 64 levels deep",
}


@dataclass(frozen=True, kw_only=True)
class Problem:
    """One difference in words. Problems of two payloads are equal if only `found` differs."""

    path: str  # empty: the payload as a whole
    kind: str
    expected: str
    change: str  # an imperative that removes the problem
    found: str = field(default="", compare=False)


@dataclass(frozen=True, kw_only=True)
class Line:
    """A problem, with the number of payloads that have it and the variants found in them."""

    problem: Problem
    count: int
    found: tuple[tuple[str, int], ...]  # the most frequent first
    other_found: int  # payloads with a variant that `found` omits


@dataclass(frozen=True, kw_only=True)
class Diagnosis:
    """The findings about `total` payloads. Each is valid, invalid, under way or in need of a check."""

    total: int
    valid: int
    invalid: int
    under_way: int
    outdated: int  # of those in need of a check: their earlier findings are still shown
    examined: int  # payloads with a finished check, however old; `lines` counts among these
    lines: tuple[Line, ...]  # the most frequent first
    nearest: tuple[int, ...]  # the versions with which they were compared
    fits: int | None  # another version that all invalid payloads follow
    is_cut: bool  # a payload has more differences than were stored

    @property
    def unchecked(self) -> int:
        """The number of payloads that need a check, or another one."""
        return self.total - self.valid - self.invalid - self.under_way

    @property
    def remedy(self) -> str:
        """The changes that would make the payloads valid, in a sentence or two. Empty if no fault is known."""
        changes = list(dict.fromkeys(line.problem.change for line in self.lines))
        if not changes:
            return ""
        if len(changes) > _CHANGES or self.is_cut:
            changes = [*changes[: _CHANGES - 1], "mend the other differences"]
        them = "it" if self.total == 1 else "them"
        sentence = f"To make {them} valid, {_listed(changes)}."
        if self.fits is not None:
            return f"{sentence} Or send {them} as version {self.fits}, which fits as it is."
        versions = [line for line in self.lines if line.problem.kind == "Unsupported version"]
        if versions and versions[0].found[0][0].isdecimal():
            return f"{sentence} Or deploy a schema for version {versions[0].found[0][0]}, then check again."
        return sentence

    def next_action(self, allowed: Sequence[str], *, is_unread: bool = False) -> str:
        """Return the first of the `allowed` actions that can succeed and brings the items further, or "".

        `is_unread`: Fencewatch cannot read the payloads, so an approval needs no check.
        """
        if self.valid or is_unread:
            useful = ["approve"]
        elif self.unchecked:
            useful = ["check"]
        else:
            useful = [] if self.under_way else ["replace", "reject"]
        if self.unchecked and "check" not in allowed and not is_unread:  # its job type is not registered
            useful.append("reject")
        return next((verb for verb in useful if verb in allowed), "")


def diagnose(checks: Sequence[CheckRun | None]) -> Diagnosis:
    """Summarise the latest checks of some payloads. None stands for a payload without a check."""
    present = [check for check in checks if check is not None]
    examined = [check for check in present if check.status == "checked"]
    variants: dict[Problem, Counter[str]] = defaultdict(Counter)
    for check in examined:
        for problem in dict.fromkeys(problems_of(check)):
            variants[problem][problem.found] += 1
    lines = (_line(problem, found) for problem, found in variants.items())
    compared = [_comparison(check) for check in examined if check.reason is not None]
    fits = {comparison.get("fits") for comparison in compared}
    return Diagnosis(
        total=len(checks),
        valid=sum(check.valid_until is not None for check in examined),
        invalid=sum(check.is_invalid for check in examined),
        under_way=sum(check.is_under_way for check in present),
        outdated=sum(check.is_outdated and check.valid_until is None for check in examined),
        examined=len(examined),
        lines=tuple(sorted(lines, key=lambda line: -line.count)),
        nearest=tuple(sorted({one["nearest"] for one in compared if one.get("nearest") and one["differences"]})),
        fits=fits.pop() if len(fits) == 1 else None,
        is_cut=any(comparison.get("is_cut") for comparison in compared),
    )


def problems_of(check: CheckRun) -> Iterator[Problem]:
    """Yield the problems that a finished check found in its payload."""
    findings = check.findings
    if check.reason is None:
        return
    if "not_read" in findings:
        change = "let Fencewatch read the payload"
        yield Problem(path="", kind="Not read", expected="a payload", found=findings["not_read"], change=change)
    elif check.reason == QuarantineReason.PAYLOAD_MISSING:
        change = "store the payload that was enqueued under its reference"
        yield Problem(path="", kind="Missing", expected="a stored payload", found="nothing", change=change)
    elif check.reason == QuarantineReason.UNPARSEABLE:
        yield _unreadable(findings)
    elif check.reason == QuarantineReason.HASH_MISMATCH:
        change = "store exactly the bytes that were hashed at enqueue"
        yield Problem(path="", kind="Changed", expected="the hash given at enqueue", found="another", change=change)
    for difference in _comparison(check).get("differences") or _of_earlier_release(check):
        yield _problem(difference)


def _comparison(check: CheckRun) -> Mapping[str, Any]:
    comparison: Mapping[str, Any] = check.findings.get("comparison") or {}
    return comparison


def _of_earlier_release(check: CheckRun) -> Iterator[Mapping[str, Any]]:
    """Yield the differences that follow from a check which recorded only faults."""
    findings = check.findings
    if check.reason == QuarantineReason.UNKNOWN_VERSION:
        wanted = json.dumps(findings["known"]) if findings.get("known") else ""
        yield {"path": "/version", "rule": "known", "wanted": wanted, "found": str(findings.get("found", ""))}
    if check.reason != QuarantineReason.SCHEMA_INVALID:
        return
    for fault in check.faults:
        path, rule, wanted = fault.get("path", ""), fault["rule"], fault.get("detail", "")
        if rule in ("required", "additionalProperties"):
            names = [MASK]
            with suppress(ValueError):
                names = json.loads(f"[{wanted}]") or names
            yield from ({"path": f"{path.rstrip('/')}/{name}", "rule": rule} for name in names)
        else:
            yield {"path": path, "rule": rule, "wanted": wanted}


def _problem(difference: Mapping[str, Any]) -> Problem:
    path, rule, times = difference["path"].rstrip("/"), difference["rule"], difference.get("times", 1)
    wanted, found, subject = difference.get("wanted", ""), difference.get("found", ""), path or "the payload"
    if rule == "known":
        kind, wants = "Unsupported version", expected("enum", wanted) or "a supported version"
        change = f"set /version to {wants}"
    elif rule == "required":
        kind, wants, found = "Missing", expected("type", wanted) or "a value", found or "nothing"
        change = f"add {path}"
    elif rule == "additionalProperties":
        kind, wants, parent = "Extra", "nothing", path.removesuffix(f"/{MASK}")
        change = f"remove {path}" if parent == path else f"remove undeclared keys{parent and f' from {parent}'}"
    elif rule == "type":
        kind, wants = "Wrong type", expected(rule, wanted)
        change = f"send {subject} as {wants}" if wants else f"correct the type of {subject}"
    else:
        kind, wants, found = "Not allowed", expected(rule, wanted), found or broken(rule)
        if not wanted or not wants:
            change = f"correct {subject}"
        elif rule in ("pattern", "format") or rule.endswith(("Length", "Items", "Contains", "Properties")):
            change = f"give {subject} {wants}"
        else:
            change = f"make {subject} {wants}"
    found = f"{found}, {times:,} times" if times > 1 else found
    return Problem(path=path, kind=kind, expected=wants, found=found, change=change)


def _unreadable(findings: Mapping[str, Any]) -> Problem:
    rule, encoding = findings.get("rule", "json"), findings.get("encoding", "utf-8")
    if findings.get("ends_early") or encoding == "utf-8, cut inside a character":
        change = "send the whole payload"
        return Problem(path="", kind="Cut off", expected="complete JSON", found="it ends early", change=change)
    if not encoding.startswith("utf-8"):
        return Problem(path="", kind="Unreadable", expected="UTF-8", found=encoding, change=_TO_READ["utf8"])
    place = f" at line {findings['line']}, column {findings['column']}" if "line" in findings else ""
    found = f"it {unreadable(rule).removeprefix('Payload ')}{place}"
    change = _TO_READ.get(rule, "send valid JSON")
    return Problem(path="", kind="Unreadable", expected="strict JSON", found=found, change=change)


def _line(problem: Problem, found: Counter[str]) -> Line:
    named = tuple(found.most_common(_FOUND))
    return Line(problem=problem, count=found.total(), found=named, other_found=found.total() - sum(n for _, n in named))


def _listed(texts: Sequence[str]) -> str:
    return " and ".join([", ".join(texts[:-1]), texts[-1]] if len(texts) > 1 else texts)
