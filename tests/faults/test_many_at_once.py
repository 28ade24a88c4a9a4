"""`fencewatch worker`: fifty handlers run side by side in a process, while processes and connections die."""

import signal
import subprocess
import time
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from fencewatch.workitems.jobs import JobType, Target
from fencewatch.workitems.jobs.registration.job_type_table import sync
from fencewatch.workitems.jobs.registration.registry import isolated
from tests.factories.items import let_leases_run_out, row
from tests.factories.jobs import enqueue
from tests.factories.payment_provider import provider
from tests.faults.targets import JOB_OF_TARGET
from tests.fixtures.processes import StartProcess, wait_until

pytestmark = pytest.mark.programs

ITEMS = 40  # of each target
FENCED = (Target.A, Target.B, Target.C)
# A frozen worker keeps the row locks of its type A items, and waiting for them would take its whole lease.
EXPIRE_UNLOCKED = """
UPDATE work_item SET lease_expires_at = clock_timestamp() - interval '1 second'
 WHERE item_id IN (SELECT item_id FROM work_item WHERE state = 'claimed' FOR UPDATE SKIP LOCKED)
"""


def count(superuser: Any, condition: str = "true") -> int:
    ((number,),) = superuser.execute(f"SELECT count(*) FROM work_item WHERE {condition}").fetchall()
    return int(number)


def test_faults_beside_many_others_add_no_effect(
    tenants: tuple[str, str], superuser: Any, store_url: str, written: list[int], start_process: StartProcess
) -> None:
    superuser.execute("CREATE TABLE effect (operation_id text, fence bigint)")
    superuser.execute("GRANT INSERT ON effect TO fencewatch_worker")
    jobs = [JOB_OF_TARGET[target] for target in FENCED]
    sync({job.name: job for job in jobs})
    for job in jobs:
        for number in range(ITEMS):
            enqueue(tenants[0], f"{job.name} {number}", job=job)

    with provider() as bank:
        start = partial(
            start_process,
            *("manage.py", "worker", "--concurrency", "50"),
            FENCEWATCH_JOB_MODULES="tests.faults.targets",
            STORE_URL=store_url,
            PROVIDER_URL=bank.url,
        )
        workers: list[tuple[subprocess.Popen[bytes], Path]] = [start() for _ in range(2)]
        for part in (1, 2, 3):
            progress = part * ITEMS // 2
            wait_until(
                lambda: count(superuser, "state = 'succeeded'") >= progress,  # noqa: B023
                what=f"they move on (see {workers[0][1]})",
            )
            match part:
                case 1:
                    workers[0][0].kill()
                    workers.append(start())
                case 2:
                    workers[1][0].send_signal(signal.SIGSTOP)
                case 3:
                    superuser.execute(
                        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'fencewatch_worker'"
                        " AND datname = current_database()"
                    )
            superuser.execute(EXPIRE_UNLOCKED)
        workers[1][0].send_signal(signal.SIGCONT)

        expired_at = time.monotonic()

        def all_ended() -> bool:
            nonlocal expired_at
            if time.monotonic() - expired_at > 5:  # with a pause, since this also ends the leases of running handlers
                superuser.execute(EXPIRE_UNLOCKED)
                expired_at = time.monotonic()
            return count(superuser, "state = 'succeeded'") == len(FENCED) * ITEMS

        wait_until(all_ended, what=f"every item completed (see {workers[2][1]})")
        assert len(bank.effects) == ITEMS
    effects = [operation for (operation,) in superuser.execute("SELECT operation_id FROM effect").fetchall()]
    assert len(effects) == len(set(effects)) == ITEMS
    assert len(written) == ITEMS


@pytest.fixture
def kills(database: Any) -> JobType:
    with isolated():
        from tests.faults.killing_jobs import kills
    sync({kills.name: kills})
    return kills


@pytest.mark.long
def test_an_item_that_kills_its_worker_costs_only_itself(
    tenants: tuple[str, str], kills: JobType, start_process: StartProcess, superuser: Any
) -> None:
    """After a second death the items run each alone, so that the next one shows which item it is."""
    mates = [f"mate-{number}" for number in range(5)]
    for operation in ("killer", *mates):
        enqueue(tenants[0], operation, job=kills)
    start = partial(start_process, "manage.py", "worker", FENCEWATCH_JOB_MODULES="tests.faults.killing_jobs")
    dead, log = start()
    wait_until(lambda: dead.poll() is not None, what=f"the worker died (see {log})")
    let_leases_run_out(superuser)
    heir, log = start()
    wait_until(
        lambda: (
            {row(tenants[0], name)["state"] for name in ("killer", *mates)} == {"failed_terminal", "succeeded"}
            and row(tenants[0], "killer")["state"] == "failed_terminal"
        ),
        what=f"every item ended (see {log})",
    )
    found = {name: row(tenants[0], name) for name in ("killer", *mates)}
    assert {item["state"] for name, item in found.items() if name != "killer"} == {"succeeded"}
    assert {item["attempts"] - item["unspent_attempts"] for item in found.values()} == {1, 2}
    assert heir.poll() is None
    assert found["killer"]["unspent_attempts"] == 2, "it ended the worker and the shared child, and then ran alone"


def test_a_worker_that_is_asked_to_end_finishes_what_runs(
    tenants: tuple[str, str], kills: JobType, start_process: StartProcess, superuser: Any
) -> None:
    worker, log = start_process("manage.py", "worker", FENCEWATCH_JOB_MODULES="tests.faults.killing_jobs")
    enqueue(tenants[0], "one", job=kills)
    wait_until(lambda: row(tenants[0], "one")["state"] == "succeeded", what=f"it works (see {log})")
    worker.send_signal(signal.SIGTERM)
    wait_until(lambda: worker.poll() is not None, what=f"it ended (see {log})")
    assert worker.returncode == 0
    assert superuser.execute("SELECT held, sleeps FROM worker_presence").fetchall() == [(0, False)]
