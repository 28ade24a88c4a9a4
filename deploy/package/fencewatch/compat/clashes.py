"""Adapters that let functions accept their signature from the first release as well as the current one.

They are installed only once a program uses an old import path. Each patches one module, which may be loaded before the
rest of its package, so this file imports inside its functions.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import make_dataclass
from functools import partial, wraps
from importlib import import_module
from typing import Any

from fencewatch.compat import names, warn

CALLS = {
    "fenced_transaction(claim, using=…)": "fenced_transaction(works)",
    "protocol.claim(limit=…) without alone=…": "alone=True to take over leases that ran out, or alone=False",
    "Work(deadline=…, moved_on=…)": "Work(claim._replace(deadline=…), …)",
    "the Celery methods of jobs.tasks.wake, sweep, reconcile and check": 'app.send_task("fencewatch.wake")',
}
"""For each old call, the replacement that its warning recommends."""
_TRANSACTION, _CLAIM, _WORK, _TASK = (partial(warn, old, new, in_code=True) for old, new in CALLS.items())


def _same_database(module: Any) -> None:
    present = module.fenced_transaction
    protocol = import_module("fencewatch.workitems.protocol")

    @wraps(present)
    def fenced_transaction(*arguments: Any, **options: Any) -> Any:
        if "claim" in options or (arguments and isinstance(arguments[0], protocol.Claim)):
            _TRANSACTION()
            return of_claim(*arguments, **options)
        return present(*arguments, **options)

    @contextmanager
    def of_claim(claim: Any, *, using: str = "worker") -> Iterator[None]:
        with import_module("django.db.transaction").atomic(using=using):
            protocol.lock(claim, using=using)
            yield

    module.fenced_transaction = fenced_transaction


def _protocol(module: Any) -> None:
    present = module.claim

    @wraps(present)
    def claim(**options: Any) -> Any:
        if options.get("limit", 1) > 1 and options.keys() <= {"job_type", "worker", "limit", "using"}:
            _CLAIM()
            return import_module("fencewatch.compat.protocol").claim_batch(**options)
        return present(**options)

    module.claim = module.lease.claim = claim
    module.__all__ = [*module.__all__, *names.NAMES["workitems.protocol"]]
    # Claim was a dataclass.
    module.Claim.__dataclass_fields__ = vars(make_dataclass("Claim", module.Claim._fields))["__dataclass_fields__"]


def _work(module: Any) -> None:
    present = module.Work.__init__

    @wraps(present)
    def init(work: Any, *arguments: Any, deadline: float | None = None, moved_on: Any = None, **options: Any) -> None:
        present(work, *arguments, **options)
        if deadline is not None or moved_on is not None:
            _WORK()
            import_module("fencewatch.compat.batches").join_batch(work, deadline=deadline, moved_on=moved_on)

    module.Work.__init__ = init


def _tasks(module: Any) -> None:
    def call(task: str, method: str, /, *arguments: Any, **options: Any) -> Any:
        _TASK()
        app = import_module("fencewatch.dashboard.celery").app
        import_module("fencewatch.dashboard.processes.tasks")
        return getattr(app.tasks[task], method)(*arguments, **options)

    for function in (module.wake, module.sweep, module.reconcile, module.check):
        function.name = f"fencewatch.{function.__name__}"
        for method in ("delay", "apply", "apply_async", "run", "s", "si", "signature"):
            setattr(function, method, partial(call, function.name, method))


CLASHES: dict[str, Callable[[Any], None]] = {
    "workitems.jobs.targets.same_database": _same_database,
    "workitems.protocol": _protocol,
    "workitems.jobs.work": _work,
    "workitems.jobs.tasks": _tasks,
}
