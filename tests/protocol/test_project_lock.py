"""The project's role can lock and complete an item of target A whose whole claim it knows, and no other item."""

import secrets
import signal
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import psycopg
import pytest
from django.db import connections

from fencewatch.workitems import protocol
from fencewatch.workitems.errors import OwnershipLost
from fencewatch.workitems.jobs import Target
from fencewatch.workitems.jobs.runtime.watchdog import StoodStill
from fencewatch.workitems.protocol import Claim, Verb, Write
from fencewatch.workitems.protocol.locks import FunctionLock
from fencewatch.workitems.protocol.writes import send
from tests.factories.items import let_leases_run_out, row
from tests.factories.jobs import define_and_sync, enqueue, state_and_outcome
from tests.fixtures.processes import wait_until

pytestmark = pytest.mark.usefixtures("own_job_types")
CLAIM = "ARRAY[%s], ARRAY[%s], ARRAY[%s::bigint], ARRAY[%s], ARRAY[%s::text]"


@pytest.fixture
def project(superuser: Any) -> Iterator[Any]:
    """A second session, as a role that is only a producer."""
    role = f"project_{secrets.token_hex(4)}"
    superuser.execute(f"CREATE ROLE {role}; GRANT fencewatch_producer TO {role} WITH INHERIT TRUE, SET FALSE")
    with psycopg.connect(superuser.info.dsn, password=superuser.info.password, autocommit=True) as connection:
        connection.execute(f"SET SESSION AUTHORIZATION {role}".encode())
        yield connection
    superuser.execute(f"DROP ROLE {role}")


def claimed(tenant: str, target: Target = Target.A) -> Claim:
    job = define_and_sync(target)
    enqueue(tenant, job=job)
    (claim,) = protocol.claim(job_type=job.name, worker="first")
    return claim


def place_of(superuser: Any) -> str:
    return str(superuser.execute("SELECT ctid::text FROM fencewatch.work_item").fetchone()[0])


def lock(project: Any, claim: Claim, hint: str | None = None) -> Any:
    keys = [claim.tenant_id, claim.operation_id, claim.fence, claim.worker, hint]
    return project.execute(f"SELECT (fencewatch.lock_claims({CLAIM}))[1]", keys).fetchone()[0]


def complete(project: Any, claim: Claim, place: str, code: str | None = "done") -> Any:
    keys = [claim.tenant_id, claim.operation_id, claim.fence, claim.worker, place, code]
    return project.execute(f"SELECT fencewatch.complete_claims({CLAIM}, %s)", keys).fetchone()[0]


@pytest.mark.parametrize("hint", [None, "(0,1)", "(99,1)"])
def test_a_claim_is_completed_once_with_its_history(
    tenants: tuple[str, str], project: Any, superuser: Any, hint: str | None
) -> None:
    claim = claimed(tenants[0])

    with project.transaction():
        assert complete(project, claim, lock(project, claim, hint)) == 1

    assert state_and_outcome(tenants[0]) == ("succeeded", "done")
    events = superuser.execute("SELECT worker, db_role FROM fencewatch.work_event WHERE verb = 'complete'").fetchall()
    assert events == [("first", project.execute("SELECT session_user").fetchone()[0])]
    assert (lock(project, claim), complete(project, claim, place_of(superuser))) == (None, 0)


@pytest.mark.parametrize("part", ["tenant_id", "operation_id", "fence", "worker"])
def test_every_part_of_the_claim_must_match(tenants: tuple[str, str], project: Any, superuser: Any, part: str) -> None:
    claim = claimed(tenants[0])
    wrong: Any = {"tenant_id": tenants[1], "operation_id": "other", "fence": claim.fence - 1, "worker": "second"}
    for value in (wrong[part], None):
        other, place = claim._replace(**{part: value}), place_of(superuser)

        assert (lock(project, other), lock(project, other, place), complete(project, other, place)) == (None, None, 0)
    assert row(tenants[0])["state"] == "claimed"


@pytest.mark.parametrize("target", [Target.C, Target.D])
def test_items_of_other_targets_are_out_of_reach(
    tenants: tuple[str, str], project: Any, superuser: Any, target: Target
) -> None:
    claim = claimed(tenants[0], target)

    assert (lock(project, claim), complete(project, claim, place_of(superuser))) == (None, 0)


def test_a_stale_worker_can_neither_lock_nor_complete(tenants: tuple[str, str], project: Any, superuser: Any) -> None:
    claim = claimed(tenants[0])
    let_leases_run_out(superuser)
    assert protocol.claim(job_type=claim.job_type, worker="first")

    assert (lock(project, claim), complete(project, claim, place_of(superuser))) == (None, 0)


def test_a_locked_item_is_not_taken_over(tenants: tuple[str, str], project: Any, superuser: Any) -> None:
    claim = claimed(tenants[0])
    let_leases_run_out(superuser)

    with project.transaction():
        assert lock(project, claim)
        assert protocol.claim(job_type=claim.job_type, worker="second") == []
    assert protocol.claim(job_type=claim.job_type, worker="second")


def test_a_claim_from_before_a_restore_is_lost(tenants: tuple[str, str], project: Any, superuser: Any) -> None:
    claim = claimed(tenants[0])
    connections["owner"].cursor().execute(
        "SELECT fencewatch.start_epoch((SELECT max(number) FROM fencewatch.epoch), 'lossy', '0', NULL)"
    )

    assert (lock(project, claim), complete(project, claim, place_of(superuser))) == (None, 0)


def test_a_role_with_a_worker_scope_keeps_to_it(tenants: tuple[str, str], project: Any, superuser: Any) -> None:
    claim = claimed(tenants[0])
    (role,) = project.execute("SELECT session_user").fetchone()
    superuser.execute(f"GRANT fencewatch_worker TO {role} WITH INHERIT TRUE, SET FALSE")

    assert (lock(project, claim), complete(project, claim, place_of(superuser))) == (None, 0)


@pytest.mark.parametrize("code", [None, "", "two words"])
def test_a_completion_needs_a_code(tenants: tuple[str, str], project: Any, code: str | None) -> None:
    claim = claimed(tenants[0])

    with pytest.raises(psycopg.Error, match="outcome code"):
        complete(project, claim, lock(project, claim), code)


@pytest.mark.parametrize(
    ("call", "result"), [(f"get_payload({CLAIM}, %s, 'new', 9)", None), (f"put_payload({CLAIM}, %s, 'new', 'a')", True)]
)
def test_only_a_running_job_reaches_payloads(tenants: tuple[str, str], project: Any, call: str, result: Any) -> None:
    claim = claimed(tenants[0])

    def ask(worker: str | None) -> Any:
        keys = [claim.tenant_id, claim.operation_id, claim.fence, worker, None, claim.tenant_id]
        return project.execute(f"SELECT fencewatch.{call}", keys).fetchone()[0]

    for wrong in ("second", None):
        with pytest.raises(psycopg.errors.InsufficientPrivilege, match="only a running job"):
            ask(wrong)
    assert ask(claim.worker) is result


def test_the_commit_does_not_follow_a_completion_that_finds_no_claim(tenants: tuple[str, str]) -> None:
    claim = claimed(tenants[0])
    held = FunctionLock([claim], silence=60, using="worker")

    with pytest.raises(OwnershipLost), held.transaction():  # noqa: PT012 - the error must end the transaction
        assert send([Write(Verb.COMPLETE, claim, "by_handler")], using="worker") == ["succeeded"]
        held.complete([claim], "done")

    assert row(tenants[0])["state"] == "claimed"


@pytest.mark.parametrize("timing", ["IMMEDIATE", "DEFERRED"], ids=["completion", "commit"])
def test_an_interrupted_round_trip_closes_the_session(tenants: tuple[str, str], superuser: Any, timing: str) -> None:
    claim = claimed(tenants[0])
    superuser.execute(
        "CREATE FUNCTION public.waits() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER"
        " AS 'BEGIN PERFORM pg_advisory_xact_lock(78); RETURN NULL; END';"
        "CREATE CONSTRAINT TRIGGER waits AFTER UPDATE ON work_item"
        f" DEFERRABLE INITIALLY {timing} FOR EACH ROW EXECUTE FUNCTION public.waits();"
        "SELECT pg_advisory_lock(78)"
    )
    held = FunctionLock([claim], silence=60, using="worker")

    def interrupt() -> None:
        waiting = "SELECT FROM pg_locks WHERE locktype = 'advisory' AND pid = %s AND NOT granted"
        wait_until(lambda: superuser.execute(waiting, [pid]).rowcount, what="the statement waits")
        signal.pthread_kill(main, signal.SIGUSR1)

    def stand_still(*_: object) -> None:
        raise StoodStill

    connections["worker"].ensure_connection()
    session, main = connections["worker"].connection, threading.get_ident()
    pid, former = session.info.backend_pid, signal.signal(signal.SIGUSR1, stand_still)
    try:
        with ThreadPoolExecutor() as beside, pytest.raises(StoodStill), held.transaction():  # noqa: PT012
            beside.submit(interrupt)
            held.complete([claim], "done")
    finally:
        signal.signal(signal.SIGUSR1, former)
        superuser.execute("SELECT pg_advisory_unlock(78)")
        superuser.execute("DROP FUNCTION public.waits CASCADE")  # waits for the end of the closed session

    assert session.closed
    assert row(tenants[0])["state"] == ("succeeded" if timing == "DEFERRED" else "claimed")
