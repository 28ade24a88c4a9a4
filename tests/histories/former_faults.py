"""
Faults that this product once had. Each led to a second effect or a wrong end, and histories must find it when it is
back.

A fault is a missing condition in a function or policy of the database, or in a function of the worker.
Faults that need a long, exact sequence of steps are left to the model, in tests/model/variants.py.
"""

import inspect
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from textwrap import dedent
from typing import Any

from fencewatch.workitems.jobs.runtime import aliases
from fencewatch.workitems.protocol.lease import Claim
from fencewatch.workitems.worker import attempt


@dataclass(frozen=True)
class Fault:
    """``changes``: a function in SQL or Python or a policy, the present text in it, and the faulty text of before."""

    name: str
    changes: tuple[tuple[Any, str, str], ...]


FAULTS = [
    Fault(
        "the system to which a job type moved is asked about an effect at the old one",
        (
            (Claim.acted_elsewhere, 'self.effect_system not in ("", FOREIGN, self.system)', "False"),
            ("can_be_asked", "= ANY (ARRAY[''::text, '?'::text, (type).system])", "IS NOT NULL"),
        ),
    ),
    Fault(
        "a look-up by our key denies what a worker of another kind did under its own",
        ((Claim.held_by_others, "self.effect_system == FOREIGN", "False"),),
    ),
    Fault(
        "a worker of another kind is given what ours had begun",
        (("policy worker_write", "(effect_fence IS NULL)", "true"),),
    ),
    Fault(
        "a plain call that was made without a stamp is made again",
        (
            ("started_unstamped", "item.state = 'claimed'", "false"),
            (attempt._end_after_error, "work.has_started and work.job.target == Target.D", "False"),
        ),
    ),
    Fault(
        "a write by another alias stays when the item's transaction is undone",
        (
            (aliases.all_mean, "or leads_there(", "or False and leads_there("),
            (aliases._only_read, "not _READS.match(str(sql))", "False"),
        ),
    ),
]


@contextmanager
def put_back(fault: Fault, superuser: Any) -> Iterator[None]:
    """Bring the fault back until the end of the block."""
    undo = []
    try:
        for place, present, former in fault.changes:
            if isinstance(place, str):
                definition = _definition(place, superuser)
                assert present in definition, f"{place} does not contain {present!r} any more:\n{definition}"
                superuser.execute(definition.replace(present, former))
                undo.append(lambda definition=definition: superuser.execute(definition))
            else:
                undo.append(_replace_code(place, present, former))
        yield
    finally:
        for repair in undo:
            repair()


def _definition(place: str, superuser: Any) -> str:
    if place.startswith("policy "):
        (condition,) = superuser.execute(
            "SELECT pg_get_expr(polqual, polrelid) FROM pg_policy WHERE polname = %s", [place.removeprefix("policy ")]
        ).fetchone()
        return f"ALTER POLICY {place.removeprefix('policy ')} ON work_item USING ({condition})"
    (definition,) = superuser.execute("SELECT pg_get_functiondef(%s::regproc)", [f"fencewatch.{place}"]).fetchone()
    return str(definition)


def _replace_code(place: Any, present: str, former: str) -> Any:
    """Replace a text in the code of a Python function. Returns a function that restores the code."""
    function = inspect.unwrap(place.fget if isinstance(place, property) else place)
    source = dedent(inspect.getsource(function))
    assert present in source, f"{function.__qualname__} does not contain {present!r} any more"
    names: dict[str, Any] = {}
    source = source[source.index("def ") :]
    exec(source.replace(present, former), vars(sys.modules[function.__module__]), names)  # noqa: S102
    present_code, function.__code__ = function.__code__, names[function.__name__].__code__
    return lambda: setattr(function, "__code__", present_code)
