"""The Celery settings that affect duplicate and lost task runs, and the explanations and warnings based on them."""

from collections.abc import Mapping
from dataclasses import dataclass, fields
from typing import Any, Self

ALMOST = 0.9  # fraction of the visibility timeout; a worker reports a receipt slightly after the broker's timer starts
NEAR = 0.5


@dataclass(frozen=True, kw_only=True)
class Facts:
    """A Celery application's settings, plus statistics of `fencewatch shadow`. Stored as JSON, so it holds no secret.

    `redelivery_seconds` is the broker's visibility timeout, or None if it has none or is unknown. `acked_late` names
    the tasks with acks_late, `put_back` those with reject_on_worker_lost, and `silent_tasks` those without send_events.
    `tells_sent` is the setting task_send_sent_event.
    """

    redelivery_seconds: float | None = None
    acked_late: tuple[str, ...] = ()
    put_back: tuple[str, ...] = ()
    silent_tasks: tuple[str, ...] = ()
    tells_sent: bool = False
    workers: int = 0
    events_per_second: float = 0.0
    behind_seconds: float = 0.0
    missing: int = 0

    @classmethod
    def read(cls, stored: Mapping[str, Any]) -> Self:
        """Build the Celery application's `Facts` from stored JSON, ignoring fields that another release wrote."""
        known = {field.name for field in fields(cls)}
        found: dict[str, Any] = {
            name: tuple(value) if isinstance(value, list) else value for name, value in stored.items()
        }
        return cls(**{name: value for name, value in found.items() if name in known})


BECAUSE = {
    "redelivered": (
        "A worker had it for {held}, but the broker delivers a task again after {limit}. Raise visibility_timeout in"
        " broker_transport_options above the longest time that a worker can have a task."
    ),
    "worker_ended": (
        "The worker of the first run ended in the middle, and the broker delivered the task again, since it is"
        " acknowledged late (task_acks_late)."
    ),
    "put_back": (
        "The process of the first run was killed, and Celery put the task back (reject_on_worker_lost). It looks the"
        " same if your code raises Reject. Look in the log of the worker, and at its memory."
    ),
    "sent_again": "Your code sent this id {sent} times. Give each operation an id of its own, or send it once.",
    "after_the_end": (
        "The task came again after it had ended. Either your code sent the same id again, or the worker could not"
        " acknowledge it, since it had lost its connection to the broker."
    ),
    "connection_lost": (
        "The broker delivered it again while it ran. This happens when a worker loses its connection to the broker and"
        " the task is acknowledged late (task_acks_late)."
    ),
    "lost": (
        "Its worker ended in the middle, and nobody runs it again. Set acks_late and reject_on_worker_lost for this"
        " task if it may run twice; otherwise look up what it has done."
    ),
    "": "",
}
"""The explanation and the suggested fix for each cause."""


def warning(facts: Facts, *, longest_held: float) -> str:
    """Return a warning if a Celery task stayed unacknowledged for half the broker's visibility timeout, or else ""."""
    limit = facts.redelivery_seconds
    if limit is None or longest_held < limit * NEAR:
        return ""
    return (
        f"A worker had one for {format_duration(longest_held)}, and after {format_duration(limit)} the broker delivers"
        " it again. Raise visibility_timeout in broker_transport_options before it runs twice."
    )


def format_duration(seconds: float) -> str:
    """Format a duration as `less than 0.1 s`, `0.4 s`, `45 s`, `12 min` or `3 h 20 min`."""
    if seconds < 0.05:
        return "less than 0.1 s"
    if seconds < 10:
        return f"{seconds:.1f}".removesuffix(".0") + " s"
    if seconds < 120:
        return f"{seconds:.0f} s"
    minutes = round(seconds / 60)
    return f"{minutes} min" if minutes < 120 else f"{minutes // 60} h {minutes % 60} min".removesuffix(" 0 min")
