"""Finds the requests that a job's source spells out, as in `work.post(f"/refunds/{id}")`. This serves only warnings."""

import ast
import inspect
import re
from collections.abc import Callable, Iterator
from textwrap import dedent
from typing import Any

from fencewatch.workitems.jobs.analysis.call_graph import reach_of

_METHODS = ("post", "put", "patch", "delete")


def written_calls(handler: Callable[..., Any]) -> Iterator[tuple[str, str]]:
    """Yield the method and path of each call through `work` in a handler and its helpers. `{id}` marks a variable."""
    for function in reach_of(handler).functions:
        try:
            tree = ast.parse(dedent(inspect.getsource(function)))
        except OSError, SyntaxError:
            continue
        names = ("work", *function.__code__.co_varnames[: function is handler])
        for node in ast.walk(tree):
            match node:
                case ast.Call(ast.Attribute(ast.Name(name), verb), [url, *_], options) if verb in _METHODS:
                    method = next((_text(one.value) for one in options if one.arg == "method"), verb)
                    path = _text(url).partition("?")[0]
                    if name in names and method.lower() in _METHODS and re.fullmatch(r"(/[\w{}.-]+)+/?", path):
                        yield method.upper(), path


def _text(node: ast.expr) -> str:
    if isinstance(node, ast.JoinedStr):
        return "".join(map(_text, node.values))
    return str(node.value) if isinstance(node, ast.Constant) else "{id}"
