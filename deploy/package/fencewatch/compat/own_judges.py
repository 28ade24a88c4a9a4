"""Jobs that judge their provider's reply in their own code, as the guide once allowed. `classify=` has replaced that.

Such a job uses the response of its call, and may then raise Terminal. It gets a 2xx response that is no success, and a
status that it compares the response's with counts as one.
"""

import ast
import inspect
import textwrap
from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from functools import cache
from types import FunctionType
from typing import Any

import httpx

from fencewatch.compat import warn_once
from fencewatch.workitems.jobs.classification.json_replies import at, json_of
from fencewatch.workitems.jobs.classification.outcome import Outcome

_FIELDS = ("status", "state")
_PENDING_OR_DONE = ("approved", "created", "open")
_CALLS = ("post", "put", "patch", "delete", "call_sdk")
_REPLY, _TEXT, _STATUS = "reply", "text", "status"  # what an expression may hold: the response or its body, or a part

type _Function = ast.FunctionDef | ast.AsyncFunctionDef


def takes_reply(job: Any, reply: httpx.Response, outcome: Outcome) -> bool:
    """Return whether `job` gets this response although it is no success. The outcome still holds if the job returns."""
    return bool(
        job.reach.judges_reply and reply.is_success and outcome.kind != "pending" and json_of(reply) is not None
    )


def accepts_status(job: Any, reply: httpx.Response, outcome: Outcome) -> bool:
    """Return whether `job` tests the response for the status that it has, which the default classifier cannot judge."""
    if not (job.reach.judges_reply and reply.is_success) or "classify" in job.api.usage:
        return False
    body = json_of(reply)
    status = str(at(body, "status") or at(body, "state")).lower()
    is_open = outcome.code == "unknown_status" or (outcome.kind == "pending" and status in _PENDING_OR_DONE)
    if not (is_open and status in _tested_in(frozenset(job.reach.functions))):
        return False
    warn_once(
        f'{job.name} tests its reply for the status "{status}", which therefore counts as a success. Declare that in its'
        f' Api: classify=lambda reply: classify(reply, succeeded={{"{status}"}}).'
    )
    return True


@cache
def _tested_in(functions: frozenset[FunctionType]) -> frozenset[str]:
    """Return the strings that these functions test the status of their call's response for, in lower case."""
    trees = []
    for function in functions:
        with suppress(OSError, SyntaxError):
            source = textwrap.indent(inspect.getsource(function.__code__), " ")
            # `dedent` would fail on a string with lines that are indented less.
            trees += [
                node
                for node in ast.walk(ast.parse(f"if 1:\n{source}"))
                if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
            ][:1]
    return frozenset(word for tree in _Flow(trees).functions for word in tree.tested())


class _Flow:
    """Where a job's response goes: through assignments, arguments and results, in any order of the statements."""

    def __init__(self, trees: list[_Function]) -> None:
        self.functions = [_Scope(tree, self) for tree in trees]
        self._size = -1
        while self._size < (size := sum(len(held) for one in self.functions for held in one.holds.values())):
            self._size = size
            for one in self.functions:
                one.spread()

    def called_by(self, call: ast.Call) -> list[_Scope]:
        """Return the project's functions that have the name of the called one."""
        name = getattr(call.func, "id", None) or getattr(call.func, "attr", None)
        return [one for one in self.functions if one.tree.name == name]


class _Scope:
    """One function, and what each of its variables may hold. Its result is the variable `return`."""

    def __init__(self, tree: _Function, flow: _Flow) -> None:
        self.tree, self._flow = tree, flow
        self.holds: defaultdict[str, set[str]] = defaultdict(set)
        self._nodes = list(ast.walk(tree))
        self._assigned = [pair for node in self._nodes for pair in _assignments(node)]

    def spread(self) -> None:
        """Pass what is known on by one step."""
        for name, value in self._assigned:
            self.holds[name] |= self._of(value)
        for call in (node for node in self._nodes if isinstance(node, ast.Call)):
            for called in self._flow.called_by(call):
                names = [one.arg for one in called.tree.args.args if one.arg not in ("self", "cls")]
                for name, value in [
                    *zip(names, call.args, strict=False),
                    *((str(k.arg), k.value) for k in call.keywords),
                ]:
                    called.holds[name] |= self._of(value)

    def tested(self) -> Iterator[str]:
        """Yield each string that the status is compared with, matched against or looked up among."""
        for node in self._nodes:
            match node:
                case ast.Compare(left=left, comparators=others):
                    yield from self._compared(left, *others)
                case ast.Subscript(value=one, slice=other) | ast.Call(
                    ast.Attribute(one, "get" | "startswith"), [other, *_]
                ):
                    yield from self._compared(one, other)
                case ast.Match(subject=subject, cases=cases):
                    yield from (word for case in cases for word in self._matched(subject, case.pattern))

    def _compared(self, *sides: ast.expr) -> list[str]:
        held = set().union(*map(self._of, sides))
        words = [word for side in sides for word in self._strings(side)]
        # In the whole text, `created` may as well be the name of a field.
        return words if _STATUS in held else [word for word in words if _TEXT in held and word not in _PENDING_OR_DONE]

    def _matched(self, subject: ast.expr, pattern: ast.pattern) -> list[str]:
        patterns = [pattern] if _STATUS in self._of(subject) else []
        if isinstance(pattern, ast.MatchMapping) and _REPLY in self._of(subject):
            patterns = [one for key, one in zip(pattern.keys, pattern.patterns, strict=True) if _is_field(key)]
        values = (node.value for one in patterns for node in ast.walk(one) if isinstance(node, ast.MatchValue))
        return [word for value in values for word in self._strings(value)]

    def _of(self, node: ast.AST) -> set[str]:
        """Return what of the response an expression may hold."""
        match node:
            case ast.Name(id=name):
                return set(self.holds.get(name, ()))
            case ast.Call(ast.Attribute(ast.Name("work") | ast.Attribute(attr="work"), verb)) if verb in _CALLS:
                return {_REPLY}
            case ast.Call(ast.Attribute(ast.Name(name), verb)) if verb in _CALLS and name in self._first_parameter():
                return {_REPLY}
            case ast.Subscript(value=body, slice=key) | ast.Call(ast.Attribute(body, "get" | "pop"), [key, *_]):
                return {_STATUS} if _is_field(key) and _REPLY in self._of(body) else set()
            case ast.Attribute(value=owner, attr=name) if held := self._of(owner):
                return (
                    {_STATUS}
                    if name in _FIELDS
                    else {_TEXT}
                    if name in ("text", "content") and _REPLY in held
                    else set()
                )
            case ast.Call() if called := self._flow.called_by(node):
                return set().union(*(one.holds.get("return", ()) for one in called))
            case ast.Call(func=func, args=arguments, keywords=keywords):
                parts = [func.value] if isinstance(func, ast.Attribute) else []
                held = set().union(*map(self._of, [*parts, *arguments, *(one.value for one in keywords)]))
                is_parsed = _TEXT in held and getattr(func, "attr", "") not in ("lower", "upper", "decode", "strip")
                return {_REPLY} if is_parsed else held
            case ast.IfExp(body=one, orelse=other):
                return self._of(one) | self._of(other)
            case ast.BoolOp() | ast.Await() | ast.NamedExpr() | ast.Tuple():
                return set().union(*map(self._of, ast.iter_child_nodes(node)))
        return set()

    def _first_parameter(self) -> list[str]:
        return [one.arg for one in self.tree.args.args[:1]]

    def _strings(self, node: ast.expr) -> list[str]:
        """Return the string that an expression is, or those of a collection, also behind a variable."""
        values = [value for name, value in self._assigned if name == getattr(node, "id", None)] or [node]
        parts = [part for value in values for part in getattr(value, "elts", None) or getattr(value, "keys", [value])]
        return [part.value.lower() for part in parts if isinstance(part, ast.Constant) and isinstance(part.value, str)]


def _assignments(node: ast.AST) -> Iterator[tuple[str, ast.expr]]:
    if isinstance(node, ast.Return) and node.value:
        yield "return", node.value
    elif isinstance(node, ast.Assign | ast.AnnAssign | ast.NamedExpr) and node.value:
        for target in node.targets if isinstance(node, ast.Assign) else [node.target]:
            names = getattr(target, "elts", [target])
            values = (
                node.value.elts
                if isinstance(node.value, ast.Tuple) and names != [target]
                else [node.value] * len(names)
            )
            yield from (
                (name.id, value) for name, value in zip(names, values, strict=False) if isinstance(name, ast.Name)
            )


def _is_field(key: ast.expr) -> bool:
    return isinstance(key, ast.Constant) and key.value in _FIELDS
