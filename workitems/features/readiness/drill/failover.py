"""The failover drill: runs the user's own failover command while a worker holds a claim."""

import subprocess
import time
from contextlib import suppress

from django.db import DatabaseError, InterfaceError, connections

from fencewatch.workitems.db.statements import fetch_value
from fencewatch.workitems.features.readiness.drill import workers
from fencewatch.workitems.features.readiness.drill.processes import CannotDrill
from fencewatch.workitems.features.readiness.drill.scenario import Scenario, Trial
from fencewatch.workitems.features.readiness.drill.workers import Point

TIMEOUT_SECONDS = 300.0  # many clusters need a minute


def fail_over(scenario: Scenario, command: str) -> Trial:
    """Pause a worker mid-claim, run the failover `command`, and let the workers continue on the promoted server.

    Two items are involved, one claimed and one queued. Raises CannotDrill if no server is promoted.
    """
    sandbox = scenario.sandbox
    trial = scenario.prepare("failover", tenants=(0, 1))
    scenario.enqueue("failover")
    before = _timeline()
    with workers.work(sandbox.job, sandbox.copy, until=Point.ACTING) as process:
        trial.came_to_point = process.wait()
        scenario.say("A worker is in the middle of a claim. The database fails over now.")
        done = subprocess.run(command, shell=True, check=False)  # noqa: S602  # the user's own command
        if done.returncode:
            raise CannotDrill(f"the command of --failover ended with {done.returncode}.")
        _await_promotion(before)
        sandbox.set_lease(sandbox.copy.lease)  # shows the keeper that this drill is still active
        if trial.came_to_point:
            process.wake()
        trial.first = process.result()
        scenario.take_over()
    scenario.count([trial])
    return trial


def _timeline() -> int:
    return int(fetch_value("SELECT fencewatch.timeline()", using="owner"))


def _await_promotion(before: int) -> None:
    """Wait until a standby is promoted: the owner role's DSN then reaches a PostgreSQL timeline newer than `before`."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while True:
        connections.close_all()
        with suppress(DatabaseError, InterfaceError):  # no server accepts writes yet
            if _timeline() > before:
                return
        if time.monotonic() > deadline:
            raise CannotDrill(
                "no server was promoted within five minutes, or FENCEWATCH_OWNER_DATABASE_URL does not lead to it. Name"
                " both servers there: docs/operate/failover.md."
            )
        time.sleep(0.2)
