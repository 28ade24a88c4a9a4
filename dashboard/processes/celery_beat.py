"""Beat's scheduler. It wakes the workers of each database in which it has the turn."""

from copy import copy
from functools import cached_property
from typing import Any

from celery.beat import Scheduler
from django.db import connections

from fencewatch.dashboard.celery_settings import queue_of
from fencewatch.workitems.db import shards
from fencewatch.workitems.maintenance.leader_election import Turn
from fencewatch.workitems.maintenance.per_shard import served


class InTurns(Scheduler):
    """Keeps the schedule in memory. Without the keeper's database it cannot take turns, and always sends."""

    producer: Any = None  # Celery's own would wait for the broker without an end, while this process has the turn

    @cached_property
    def _turns(self) -> dict[str, Turn]:
        if "keeper" not in connections.settings:
            return {}
        return {name: Turn("beat", using=shards.alias("keeper", name)) for name in served()}

    def setup_schedule(self) -> None:
        """Start to ask for the turns."""
        super().setup_schedule()
        for turn in self._turns.values():
            turn.start()

    def apply_async(self, entry: Any, *arguments: Any, **options: Any) -> Any:
        """Send a task that is due. If this fails, a beat on another host may reach the broker."""
        try:
            for name in served():
                if not self._turns or self._turns[name].is_mine():
                    addressed = copy(entry)
                    addressed.options = {**entry.options, "queue": queue_of(name)}
                    super().apply_async(addressed, *arguments, **options)
        except Exception:
            for turn in self._turns.values():
                turn.pass_on()
            raise
