"""Jobs that judge their provider's reply in their own code, as the guide once allowed. `classify=` has replaced that.

Such a job uses the response of its call, and may then raise Terminal. It gets a 2xx response that is no success, and a
status that it compares the response's with counts as one.
"""

import ast
import inspect
import textwrap
from collections.abc import Iterator
from functools import cache
from types import FunctionType
from typing import Any

import httpx

from fencewatch.compat import warn_once
from fencewatch.workitems.jobs.classification.json_replies import at, json_of
from fencewatch.workitems.jobs.classification.outcome import Outcome

_FIELDS = ("status", "state")
_PENDING_OR_DONE = ("approved", "created", "open")
_SAME_TEXT = ("lower", "upper", "casefold", "strip")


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
    handler = inspect.unwrap(getattr(job.handler, "function", job.handler))
    if not is_open or not any(status in _tested_in(one, one is handler) for one in job.reach.functions):
        return False
    warn_once(
        f'{job.name} tests its reply for the status "{status}", which therefore counts as a success. Declare that in its'
        f' Api: classify=lambda reply: classify(reply, succeeded={{"{status}"}}).'
    )
    return True


@cache
def _tested_in(function: FunctionType, is_handler: bool) -> frozenset[str]:
    """Return the strings that a function compares with the status of a JSON response, in lower case."""
    try:
        source = textwrap.indent(inspect.getsource(function.__code__), " ")
        tree = ast.parse(f"if 1:\n{source}")  # `dedent` fails on a string with lines that are indented less
    except (OSError, SyntaxError):
        return frozenset()
    # A helper may be given the body or the status. A handler's arguments are its payload.
    parameters = () if is_handler else inspect.signature(function, follow_wrapped=False).parameters
    return frozenset(_Function(tree, set(parameters)).tested())


class _Function:
    """The syntax of one function, and what its variables are assigned."""

    def __init__(self, tree: ast.AST, parameters: set[str]) -> None:
        self._nodes = list(ast.walk(tree))
        self._parameters = parameters
        self._values: dict[str, ast.expr] = {}
        for node in self._nodes:
            if isinstance(node, ast.Assign | ast.AnnAssign | ast.NamedExpr) and node.value is not None:
                targets = node.targets if isinstance(node, ast.Assign) else [node.target]
                self._values |= {target.id: node.value for target in targets if isinstance(target, ast.Name)}

    def tested(self) -> Iterator[str]:
        """Yield each string on the other side of a comparison with the status, or in a `case` for it."""
        for node in self._nodes:
            if isinstance(node, ast.Compare):
                sides = [node.left, *node.comparators]
                if any(map(self._is_status, sides)):
                    yield from (text for side in sides for text in self._strings(side))
            elif isinstance(node, ast.Match):
                for case in node.cases:
                    yield from self._of_pattern(node.subject, case.pattern)

    def _of_pattern(self, subject: ast.expr, pattern: ast.pattern) -> Iterator[str]:
        patterns = [pattern] if self._is_status(subject) else []
        if isinstance(pattern, ast.MatchMapping) and self._is_body(subject):
            patterns = [one for key, one in zip(pattern.keys, pattern.patterns, strict=True) if _is_field(key)]
        values = (node.value for one in patterns for node in ast.walk(one) if isinstance(node, ast.MatchValue))
        return (text for value in values for text in self._strings(value))

    def _is_status(self, node: ast.expr) -> bool:
        match self._source(node):
            case ast.Subscript(value=body, slice=key) | ast.Call(func=ast.Attribute(body, "get"), args=[key, *_]):
                return _is_field(key) and self._is_body(body)
            case ast.Name(id=name):
                return name in self._parameters and name in _FIELDS
        return False

    def _is_body(self, node: ast.expr) -> bool:
        match self._source(node):
            case ast.Call(func=ast.Attribute(attr="json" | "loads") | ast.Name(id="loads")):
                return True
            case ast.Name(id=name):
                return name in self._parameters
        return False

    def _strings(self, node: ast.expr) -> list[str]:
        match self._source(node):
            case ast.Constant(value=str(text)):
                return [text.lower()]
            case ast.Tuple(elts=parts) | ast.List(elts=parts) | ast.Set(elts=parts) | ast.Dict(keys=parts):
                return [
                    part.value.lower()
                    for part in parts
                    if isinstance(part, ast.Constant) and isinstance(part.value, str)
                ]
        return []

    def _source(self, node: ast.expr) -> ast.expr:
        """Return the expression behind variables, and behind wrappers such as `.lower()` and `or ""`."""
        for _ in self._nodes:  # a variable may be assigned from itself
            match node:
                case ast.Name(id=name) if name in self._values:
                    node = self._values[name]
                case ast.Call(func=ast.Attribute(inner, method)) if method in _SAME_TEXT:
                    node = inner
                case ast.Call(func=ast.Name(id="str"), args=[inner]) | ast.BoolOp(values=[inner, *_]):
                    node = inner
                case ast.NamedExpr(value=inner):
                    node = inner
                case _:
                    break
        return node


def _is_field(key: ast.expr) -> bool:
    return isinstance(key, ast.Constant) and key.value in _FIELDS
