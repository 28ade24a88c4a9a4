"""Failover: the database fails over while a worker has a claim. The user's own command does it, as in an emergency."""

import subprocess
import time

from django.db import DatabaseError, InterfaceError, connections

from fencewatch.workitems.readiness.drill import workers
from fencewatch.workitems.readiness.drill.processes import CannotDrill
from fencewatch.workitems.readiness.drill.scenario import Course, Trial
from fencewatch.workitems.readiness.drill.workers import Point

PATIENCE_SECONDS = 300.0  # many clusters need a minute


def fail_over(course: Course, command: str) -> Trial:
    """Stop a worker in the middle of a claim, run the command, and let the workers go on with the promoted server.

    Two items are on their way: one is claimed, and one waits. Raises: CannotDrill if no server was promoted.
    """
    stand_in = course.stand_in
    trial = course.prepare("failover", tenants=(0, 1))
    course.enqueue("failover")
    before = _timeline()
    process = workers.work(stand_in.job, stand_in.copy, until=Point.ACTING)
    try:
        trial.came_to_point = process.wait()
        course.say("A worker is in the middle of a claim. The database fails over now.")
        done = subprocess.run(command, shell=True, check=False)  # noqa: S602  # the command of whoever calls us
        if done.returncode:
            raise CannotDrill(f"the command of --failover ended with {done.returncode}.")
        _await_promotion(before)
        stand_in.set_lease(stand_in.copy.lease)  # so that the keeper knows that this drill goes on
        if trial.came_to_point:
            process.wake()
        trial.first = process.result()
        course.take_over()
    finally:
        process.end()
    course.count([trial])
    return trial


def _timeline() -> int:
    with connections["owner"].cursor() as cursor:
        cursor.execute("SELECT fencewatch.timeline()")
        return int(cursor.fetchone()[0])


def _await_promotion(before: int) -> None:
    """Wait until the address of the database leads to a server that was promoted."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while True:
        connections.close_all()
        try:
            if _timeline() > before:
                return
        except (DatabaseError, InterfaceError):  # nobody accepts writes yet
            pass
        if time.monotonic() > deadline:
            raise CannotDrill(
                "no server was promoted within five minutes, or FENCEWATCH_OWNER_DATABASE_URL does not lead to it. Name"
                " both servers there: docs/operate/failover.md."
            )
        time.sleep(0.2)
