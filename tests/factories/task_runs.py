"""Reports of periodic tasks, as the keeper and the workers send them."""

from collections.abc import Container
from typing import Any

from fencewatch.workitems.db.statements import execute
from fencewatch.workitems.maintenance.periodic_tasks import TASKS


def task_ran(name: str, *, every: float = 5, error: str | None = None) -> None:
    execute("SELECT fencewatch.report_task(%s, %s, %s, NULL)", [name, every, error], using="keeper")


def all_tasks_ran(*, but: Container[str] = ()) -> None:
    for task in TASKS:
        if task.name not in but:
            task_ran(task.name, every=task.interval())


def pass_seconds(superuser: Any, seconds: int) -> None:
    """Move all reports into the past."""
    columns = ("seen_at", "resumed_at", "running_since", "failing_since")
    superuser.execute(
        f"UPDATE task_run SET {', '.join(f'{name} = {name} - {seconds} * %(s)s::interval' for name in columns)}",
        {"s": "1 second"},
    )
