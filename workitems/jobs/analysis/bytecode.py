"""Bytecode helpers for call_graph.py. They find a handler's imports, and its calls such as `work.post(...)`."""

import dis
from collections.abc import Iterator, Mapping
from itertools import dropwhile
from types import CodeType

_CALLS = frozenset({"post", "put", "patch", "delete", "call_sdk"})


def names_in(argument: object) -> tuple[object, ...]:
    """Return the variable names in a bytecode instruction's argument: two for LOAD_FAST_LOAD_FAST and the like."""
    return argument if isinstance(argument, tuple) else (argument,)


def calls_of_work(steps: list[dis.Instruction], *, first: tuple[str, ...]) -> Iterator[tuple[int, int]]:
    """Find each call such as `work.post(…)` or a task's `context.work.post(…)` in `steps`, and yield its start and end.

    `first` lists further names, besides `work`, that the handler's context argument may have.
    """
    for start, step in enumerate(steps):
        if step.opname != "LOAD_ATTR" or step.argval not in _CALLS:
            continue
        before = steps[start - 1]
        is_of_task = (before.opname, before.argval) == ("LOAD_ATTR", "work") and _loads(steps[start - 2], ("context",))
        if not (is_of_task or _loads(before, ("work", *first))):
            continue
        depth, skips_to = dis.stack_effect(step.opcode, step.arg), 0
        for end, later in enumerate(steps[start + 1 :], start + 1):
            if later.offset < skips_to:  # the other branch of `a if b else c`
                continue
            skips_to = later.argval if later.opname == "JUMP_FORWARD" else 0
            depth += dis.stack_effect(later.opcode, later.arg, jump=False)
            if depth <= 0 and later.opname.startswith("CALL"):
                yield start, end
                break


def _loads(step: dis.Instruction, names: tuple[str, ...]) -> bool:
    """Return whether a bytecode instruction leaves a variable with one of these names on top of the stack."""
    return step.opname.startswith(("LOAD_FAST", "LOAD_DEREF", "STORE_FAST_LOAD")) and names_in(step.argval)[-1] in names


def given_to_sdk(steps: list[dis.Instruction], calls: Mapping[int, int]) -> set[int]:
    """Return the indexes of the bytecode `steps` that build the argument of `work.call_sdk`, inner functions included.

    `calls` maps the start index of each call such as `work.call_sdk(…)` to its end index.
    """
    given = {at for start, end in calls.items() if steps[start].argval == "call_sdk" for at in range(start + 1, end)}
    names = {steps[at].argval for at in given if isinstance(steps[at].argval, str)}
    inner = {at for at, step in enumerate(steps) if isinstance(step.argval, CodeType) and step.argval.co_name in names}
    return given | inner


def uses_result(following: list[dis.Instruction]) -> bool:
    """Return whether a call's result is used, with or without `await`. `following` is the bytecode after the call."""
    if following[0].opname == "GET_AWAITABLE":
        following = list(dropwhile(lambda step: step.opname != "END_SEND", following))[1:]
    return following[0].opname != "POP_TOP"


def is_for_closure(steps: list[dis.Instruction]) -> bool:
    """Return whether the first of the bytecode instructions `steps` only passes a variable into a closure."""
    rest = list(dropwhile(lambda step: step.opname.startswith(("LOAD_FAST", "LOAD_CLOSURE")), steps))
    return len(rest) > 1 and rest[0].opname == "BUILD_TUPLE" and isinstance(rest[1].argval, CodeType)


def imports(steps: list[dis.Instruction]) -> Iterator[tuple[str, str, str | None]]:
    """Yield (variable, module, attribute) for each import in the bytecode `steps`. `import x` has no attribute."""
    module = ""
    for at, step in enumerate(steps[:-1]):
        if step.opname == "IMPORT_NAME":
            level, wanted = steps[at - 2].argval, steps[at - 1].argval
            module = "." * level + step.argval
        following = steps[at + 1]
        if following.opname.startswith("STORE_") and step.opname in ("IMPORT_NAME", "IMPORT_FROM"):
            variable = str(names_in(following.argval)[0])
            if step.opname == "IMPORT_NAME":
                yield variable, module.partition(".")[0], None
            else:  # without a list of names, it is `import a.b as c`
                yield variable, module, step.argval if wanted else None
