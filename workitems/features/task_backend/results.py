"""Translation of Fencewatch's records into the `TaskResult` of django.tasks."""

import base64
import json
import re
from collections.abc import Mapping
from datetime import datetime
from typing import Any

from django.conf import settings
from django.utils import timezone

from fencewatch.workitems.errors import Terminal
from fencewatch.workitems.features.task_backend import frameworks
from fencewatch.workitems.features.task_backend.payload import task_as_enqueued
from fencewatch.workitems.features.task_backend.records import Record
from fencewatch.workitems.states import State

# Django has no status for doubt. FAILED would invite a second effect, so an unknown task stays unfinished.
STATUSES = {
    State.QUEUED: "READY",
    State.QUARANTINED: "READY",
    State.CLAIMED: "RUNNING",
    State.UNKNOWN: "RUNNING",
    State.SUCCEEDED: "SUCCESSFUL",
    State.FAILED_TERMINAL: "FAILED",
}
_ID = re.compile(r"[a-z2-7]{51}[aq]")


def id_of(digest: bytes) -> str:
    """Return the result id for an item's digest. Django demands fewer than 64 characters, so it is base32."""
    return base64.b32encode(digest).decode().rstrip("=").lower()


def digest_in(result_id: object) -> bytes | None:
    """Return the digest that a result id stands for, or None if it is malformed."""
    is_valid = isinstance(result_id, str) and _ID.fullmatch(result_id)
    return base64.b32decode(f"{result_id}====", casefold=True) if is_valid else None


def result_of(task: Any, result_id: str, record: Record, payload: Mapping[str, Any]) -> Any:
    """Build the `TaskResult` of a task, from its record and the `args` and `kwargs` of its payload."""
    framework = frameworks.of_task(task)
    assert framework is not None
    state, attempts = State(record["state"]), record["attempts"]
    errors = [(attempt["error_class"], attempt["traceback"]) for attempt in attempts if attempt["error_class"]]
    code = record["outcome_code"]
    # An operator or a provider may have ended it. Django's users expect the last error to say why.
    if state == State.FAILED_TERMINAL and not (attempts and attempts[-1]["error_class"]):
        errors.append(("fencewatch.Terminal", f"fencewatch.Terminal: {Terminal(str(code))}\n"))
    result = framework.base.TaskResult(
        task=_as_stored(task, record),
        id=result_id,
        status=framework.base.TaskResultStatus(STATUSES[state]),
        enqueued_at=_time(record["enqueued_at"]),
        started_at=_time(attempts[0]["started_at"]) if attempts else None,
        last_attempted_at=_time(attempts[-1]["started_at"]) if attempts else None,
        finished_at=_time(record["updated_at"]) if state in (State.SUCCEEDED, State.FAILED_TERMINAL) else None,
        args=payload.get("args", []),
        kwargs=payload.get("kwargs", {}),
        backend=task.backend,
        errors=[framework.base.TaskError(exception_class_path=path, traceback=text) for path, text in errors],
        worker_ids=[attempt["worker"] for attempt in attempts],
    )
    if state == State.SUCCEEDED and attempts and attempts[-1]["returned"] is not None:
        object.__setattr__(result, "_return_value", json.loads(attempts[-1]["returned"]))
    return result


def _as_stored(task: Any, record: Record) -> Any:
    """Copy a task with its item's priority and due time, which a replay does not change, and a retry does."""
    due = _time(record.get("run_after"))
    run_after = None if due is None or due == task.run_after else due.isoformat()  # an equal one keeps its time zone
    return task_as_enqueued(task, {"priority": record.get("priority"), "run_after": run_after})


def _time(text: str | None) -> datetime | None:
    if text is None:
        return None
    moment = datetime.fromisoformat(text)
    return moment if settings.USE_TZ else timezone.make_naive(moment, timezone.get_default_timezone())
