"""Detection of a decorator that calls an `async def` function or a generator function, and drops the result.

Only the start of the inner function shows that it ran. `sys.monitoring` counts these starts, at no cost to other code.
"""

import inspect
import sys
from collections import Counter
from collections.abc import Callable
from types import CodeType
from typing import Any

from fencewatch.workitems.errors import BadHandler
from fencewatch.workitems.jobs.codes import is_code

_LAZY = inspect.CO_COROUTINE | inspect.CO_GENERATOR | inspect.CO_ASYNC_GENERATOR
_TOOL = "fencewatch"
_TOOL_IDS = (3, 4)  # the others are reserved
_starts: dict[CodeType, int] = {}
_calls: Counter[CodeType] = Counter()


def watch(function: Callable[..., Any]) -> Callable[[], Callable[[Any], Any]] | None:
    """Return a function to call before each run of the job `function`, or None if no decorator can drop its result.

    It returns a check, which takes the run's final result and returns it, or raises BadHandler. An async decorator may
    skip the function. A synchronous one must then return an outcome code.
    """
    wrapper = inspect.unwrap(function, stop=_is_innermost_wrapper)
    inner = getattr(getattr(wrapper, "__wrapped__", None), "__code__", None)
    if inner is None or not inner.co_flags & _LAZY or (tool := _tool()) is None:
        return None
    _starts.setdefault(inner, 0)
    _monitor(tool, inner, sys.monitoring.events.PY_START)
    may_skip = inspect.iscoroutinefunction(function) or inspect.isasyncgenfunction(function)
    if may_skip and (code := getattr(wrapper, "__code__", None)):
        _monitor(tool, code, sys.monitoring.events.CALL)

    def before() -> Callable[[Any], Any]:
        starts, calls = _starts[inner], _calls[inner]

        def check(result: Any) -> Any:
            if _starts[inner] == starts and (_calls[inner] > calls if may_skip else not is_code(result)):
                raise BadHandler(
                    "a decorator returned without running the async function or generator under it. Let it return the"
                    " function's result. To skip the function, do not call it, and return an outcome code."
                )
            return result

        return check

    return before


def _is_innermost_wrapper(wrapper: Any) -> bool:
    return not hasattr(wrapper.__wrapped__, "__wrapped__")


def _monitor(tool: int, code: CodeType, event: int) -> None:
    sys.monitoring.set_local_events(tool, code, sys.monitoring.get_local_events(tool, code) | event)


def _tool() -> int | None:
    """Return our id in `sys.monitoring`, or None if other tools have taken all."""
    monitoring = sys.monitoring
    tool = next((tool for tool in _TOOL_IDS if monitoring.get_tool(tool) in (None, _TOOL)), None)
    if tool is not None and monitoring.get_tool(tool) is None:
        monitoring.use_tool_id(tool, _TOOL)
        monitoring.register_callback(tool, monitoring.events.PY_START, _count_start)
        monitoring.register_callback(tool, monitoring.events.CALL, _count_call)
    return tool


def _count_start(code: CodeType, _offset: int) -> None:
    _starts[code] += 1


def _count_call(_code: CodeType, _offset: int, called: object, _argument: object) -> None:
    if inspect.isfunction(called) and called.__code__ in _starts:
        _calls[called.__code__] += 1
