"""The scheduler class of Celery beat."""

from copy import copy
from functools import cached_property
from typing import Any

from celery.beat import Scheduler
from django.db import connections

from fencewatch.dashboard.celery_settings import queue_of
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.maintenance.leader_election import LeaderElection
from fencewatch.workitems.maintenance.per_shard import served


class LeaderScheduler(Scheduler):
    """A Celery beat scheduler that sends a shard's periodic tasks only while it is that shard's elected leader.

    The election needs the keeper's database URL. Without that URL, the scheduler always sends.
    """

    producer: Any = None  # Celery's own producer would wait for the broker forever, while this process stays the leader

    @cached_property
    def _elections(self) -> dict[str, LeaderElection]:
        if "keeper" not in connections.settings:
            return {}
        return {name: LeaderElection("beat", using=shards.alias("keeper", name)) for name in served()}

    def setup_schedule(self) -> None:
        """Set up the schedule, and join the leader election of each shard."""
        super().setup_schedule()
        for election in self._elections.values():
            election.start()

    def apply_async(self, entry: Any, *arguments: Any, **options: Any) -> Any:
        """Send a due task. On failure give up leadership, so that a host that can reach the broker takes over."""
        try:
            for name in served():
                if not self._elections or self._elections[name].is_leader():
                    addressed = copy(entry)
                    addressed.options = {**entry.options, "queue": queue_of(name)}
                    super().apply_async(addressed, *arguments, **options)
        except Exception:
            for election in self._elections.values():
                election.step_down()
            raise
