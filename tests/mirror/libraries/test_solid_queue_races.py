"""A take through the pages races the worker that stores the job's outcome, in Solid Queue and in steady-queue."""

import random
from collections import Counter
from collections.abc import Iterator
from threading import Timer

import pytest

from fencewatch.workitems.mirror.writing.transaction import Transaction
from tests.fixtures.attach_folder import words
from tests.fixtures.processes import wait_until
from tests.mirror.attached import Attached
from tests.mirror.libraries.bank import HANGS
from tests.mirror.libraries.solid_queue import SolidQueue, SteadyQueue, WithExecutions

pytestmark = pytest.mark.programs

PAYLOADS = {"succeeded": HANGS, "dead": HANGS | {"then": "raises"}}  # by the state that the worker stores
EXECUTIONS = {"succeeded": ["finished"], "dead": ["failed"], "unknown": ["failed"]}
# While the test holds the advisory lock, a worker that has written an outcome cannot commit it.
HOLD_WORKERS = """
CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql
    AS 'BEGIN PERFORM pg_advisory_xact_lock_shared(1); RETURN NULL; END';
CREATE TRIGGER hold AFTER DELETE ON {claims} FOR EACH ROW WHEN (current_user <> '{role}') EXECUTE FUNCTION hold()
"""
IS_BLOCKED = "SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'"


class Race:
    """A worker, and the dashboard that takes its jobs."""

    def __init__(self, queue: WithExecutions, attached: Attached) -> None:
        self.queue, self.attached, self.worker = queue, attached, queue.worker(20)

    def start(self, outcomes: list[str]) -> dict[str, str]:
        """Return running jobs, each with the outcome that it will have once the bank has answered."""
        jobs = {self.queue.enqueue(PAYLOADS[outcome]): outcome for outcome in outcomes}
        wait_until(lambda: all(self.queue.bank.runs[job] for job in jobs), what=f"they start (see {self.worker.log})")
        self.attached.scan()
        return jobs

    def take(self, form: tuple[str, dict[str, str]] | None) -> bool:
        """Return whether the take has won. It loses because the job has changed (409), or is locked (503)."""
        answer = self.attached.send(form)
        assert answer.status_code in (303, 409, 503), words(answer)
        return answer.status_code == 303

    def has_ended(self, job: str) -> bool:
        return f"performed job {job}." in self.worker.log.read_text()

    def let_worker_write(self, job: str) -> None:
        """Let the bank answer, and wait until the worker has stored the outcome or waits for a lock."""
        self.queue.bank.open(job)
        wait_until(lambda: self.has_ended(job) or self.queue.team.run(IS_BLOCKED).rowcount, what="the worker writes")

    def assert_sound(self, jobs: dict[str, str], taken: set[str]) -> None:
        """Assert that each job has one state, and that no statement of the worker has failed."""
        queue, attached = self.queue, self.attached
        wait_until(lambda: all(map(self.has_ended, jobs)), what=f"the worker ends them (see {self.worker.log})")
        assert "psycopg" not in self.worker.log.read_text()
        overwritten = taken if isinstance(queue, SteadyQueue) else set()  # its worker checks no claim
        states = jobs | dict.fromkeys(taken - overwritten, "unknown")
        assert {job: queue.row(attached, job).state for job in jobs} == states
        assert {job: queue.executions(job) for job in jobs} == {job: EXECUTIONS[states[job]] for job in jobs}
        attached.scan()
        assert attached.alarms().keys() & jobs.keys() == overwritten


@pytest.fixture(params=[SolidQueue, SteadyQueue], ids=lambda library: library.name)
def race(request: pytest.FixtureRequest, team, tmp_path, attach) -> Iterator[Race]:
    with request.param.installed(team, tmp_path) as queue:
        yield Race(queue, attach(profile=queue.profile))


def test_a_take_and_an_outcome_leave_one_state_in_each_order_of_their_locks(race: Race, monkeypatch) -> None:
    queue, team = race.queue, race.queue.team
    team.run(HOLD_WORKERS.format(claims=queue.execution_table.format("claimed"), role=team.role))

    def worker_first(job: str) -> bool:
        form = race.attached.form(job, "revoke")
        team.run("SELECT pg_advisory_lock(1)")
        try:
            race.let_worker_write(job)
            return race.take(form)
        finally:
            team.run("SELECT pg_advisory_unlock(1)")

    def worker_before(step: str, job: str) -> bool:
        method = getattr(Transaction, step)
        with monkeypatch.context() as patch:
            patch.setattr(Transaction, step, lambda *given: race.let_worker_write(job) or method(*given))
            return race.take(race.attached.form(job, "revoke"))

    orders = {
        "the worker has all its locks": worker_first,
        "the take has the job's row": lambda job: worker_before("update", job),
        "the take has the claim too": lambda job: worker_before("commit", job),
    }
    won = set()
    for order, take in orders.items():
        for job, outcome in race.start(list(PAYLOADS)).items():
            is_taken = take(job)
            race.assert_sound({job: outcome}, {job} if is_taken else set())
            if is_taken:
                won.add((order, outcome))
    expected = {("the take has the claim too", outcome) for outcome in PAYLOADS}
    if isinstance(queue, SteadyQueue):  # a success begins with the job's row, and so waits for the take
        expected.add(("the take has the job's row", "succeeded"))
    assert won == expected


@pytest.mark.long
def test_300_takes_at_random_moments_leave_no_job_in_two_states(race: Race) -> None:
    chance, results = random.Random(1), Counter()
    # Seconds from the take's start to the bank's answer. Each moves towards the moment at which the two writes collide.
    delays = dict.fromkeys(PAYLOADS, 0.05)
    for _ in range(15):
        jobs, taken = race.start([*PAYLOADS] * 10), set()
        for job, outcome in jobs.items():
            form = race.attached.form(job, "revoke")
            Timer(delays[outcome] * chance.uniform(0.5, 1.5), race.queue.bank.open, [job]).start()
            if race.take(form):
                taken.add(job)
            results[outcome, job in taken] += 1
            delays[outcome] *= 0.9 if job in taken else 1.1
        race.assert_sound(jobs, taken)
    assert len(results) == 4
    assert min(results.values()) >= 15, f"each side must often win: {results}"
