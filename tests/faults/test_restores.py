"""Real backups are restored while work of all four targets is queued, claimed and sent again. No effect is repeated."""

import io
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from django.core.management import call_command
from django.urls import reverse

from fencewatch.workitems import protocol
from fencewatch.workitems.db.restore import marks, status
from fencewatch.workitems.jobs import JobType, Work
from fencewatch.workitems.jobs.registration.job_type_table import sync
from fencewatch.workitems.jobs.stores import PostgresPayloads
from fencewatch.workitems.worker.attempt import carry_out
from fencewatch.workitems.worker.presence import Presence
from fencewatch.workitems.worker.runner import run_one
from tests.factories import failovers
from tests.factories.actions import act, seen
from tests.factories.items import let_leases_run_out, row
from tests.factories.jobs import enqueue
from tests.factories.payment_provider import Provider, provider
from tests.factories.people import add_person, signed_in
from tests.factories.second_person import decide, request_verb
from tests.faults.targets import ALL, JOB_OF_TARGET, text
from tests.fixtures.backups import Site, site
from tests.fixtures.cluster import TENANTS

pytestmark = [pytest.mark.programs, pytest.mark.xdist_group("restores")]

TENANT = next(iter(TENANTS))
BACKUPS = [
    pytest.param(Site.dump, id="pg_restore"),
    pytest.param(Site.base_backup, id="base backup", marks=pytest.mark.long),
    pytest.param(lambda at: at.base_backup(recovers=True), id="base backup with recovery"),
    pytest.param(Site.dump_all, id="pg_dumpall on a new server", marks=pytest.mark.long),
]


@pytest.fixture
def bank(monkeypatch: pytest.MonkeyPatch) -> Iterator[Provider]:
    with provider() as made:
        monkeypatch.setenv("PROVIDER_URL", made.url)
        yield made


@pytest.fixture
def at(backup: Path, tmp_path: Path, store_url: str, bank: Provider, monkeypatch: pytest.MonkeyPatch) -> Iterator[Site]:
    monkeypatch.setenv("STORE_URL", store_url)
    monkeypatch.setenv("FENCEWATCH_MARK_FILE", str(tmp_path / "fencewatch.mark"))
    with site(backup) as made:
        made.superuser.execute(
            "CREATE TABLE effect (operation_id text, fence bigint); GRANT INSERT ON effect TO fencewatch_worker"
        )
        sync({job.name: job for job in ALL})
        yield made


def send(what: str) -> None:
    """Enqueue one operation for each target, such as `queued D`."""
    for target, job in JOB_OF_TARGET.items():
        enqueue(TENANT, f"{what} {target}", job=job)


def claim(job: JobType) -> Work:
    (claimed,) = protocol.claim(job_type=job.name, worker="host/1/first")
    return Work(claimed, job, store=PostgresPayloads())


def work() -> int:
    """Run all that is due. Returns the number of claims."""
    claims = 0
    for job in JOB_OF_TARGET.values():
        while run_one(job, worker="host/2/next"):
            claims += 1
    return claims


def work_with_takeovers(at: Site) -> int:
    let_leases_run_out(at.superuser)
    protocol.sweep()
    return work()


def restored(*words: str) -> str:
    said = io.StringIO()
    call_command("restored", *words, stdout=said)
    return said.getvalue()


def effects(at: Site, written: list[int], bank: Provider) -> dict[str, int]:
    """How often each target was written to. At C that includes repeats, which a provider forgets to drop in time."""
    posts = [key for method, key in bank.requests if method == "POST"]
    (in_database,) = at.superuser.execute("SELECT count(*) FROM effect").fetchone() or (0,)
    return {"A": in_database, "B": len(written), "C": len(posts) - posts.count(""), "D": posts.count("")}


def unfinished(at: Site) -> dict[str, str]:
    return dict(at.superuser.execute("SELECT operation_id, state FROM work_item WHERE state <> 'succeeded'").fetchall())


def fences(at: Site) -> set[tuple[str, int]]:
    return set(at.superuser.execute("SELECT operation_id, fence FROM work_item").fetchall())


def overview(person: Any) -> str:
    Presence("host/2/next", ALL, slots=1).report(held=0, rate=0, sleeps=False)
    return signed_in(person).get(reverse("overview")).content.decode()


def find_out(operation: str, verdict: str, ada: Any, ben: Any) -> None:
    """Record what people found at the target, and run the operation if it has not happened."""
    digest = row(TENANT, operation)["op_digest"]
    assert act(ada, "verdict", digest, seen(TENANT, operation), verdict=verdict).outcome == "applied"
    if verdict == "did_not_happen":
        assert decide(ben, request_verb(ada, "redrive", TENANT, operation)).outcome == "applied"


@pytest.mark.parametrize("back_up", BACKUPS)
def test_after_a_restore_nothing_runs_twice_and_nothing_is_stuck(
    back_up: Any, at: Site, written: list[int], bank: Provider
) -> None:
    ada, ben = add_person("ada", TENANT), add_person("ben", TENANT)
    send("claimed")
    held = [claim(job) for job in JOB_OF_TARGET.values()]
    send("queued")
    restore = back_up(at)
    send("sent again")
    for one in held:
        carry_out(one)
    work()
    assert (effects(at, written, bank), unfinished(at)) == (dict.fromkeys("ABCD", 3), {})
    lost_fences = fences(at)
    marks.forget()  # the worker is killed, and only the file is left
    restore()

    assert work_with_takeovers(at) == 0
    assert status.read(using="keeper").suspension in ("went_back", "other_database")
    assert set(unfinished(at).values()) == {"claimed", "queued"}
    assert "All clear" not in overview(ada)
    assert "fencewatch restored" in overview(ada)

    assert "may be lost" in restored()
    send("sent again")
    send("new")
    work_with_takeovers(at)
    assert effects(at, written, bank) == {"A": 4, "B": 4, "C": 4, "D": 3}
    assert unfinished(at) == dict.fromkeys(("claimed D", "queued D", "sent again D", "new D"), "unknown")
    assert not lost_fences & fences(at)
    assert "All clear" not in overview(ada)

    for operation in unfinished(at):
        find_out(operation, "did_not_happen" if operation == "new D" else "happened", ada, ben)
    restored("--end-resend")
    send("later")
    work()
    assert (effects(at, written, bank), unfinished(at)) == (dict.fromkeys("ABCD", 5), {})
    assert "All clear" in overview(ada)


def test_a_running_worker_notices_it_without_a_file(at: Site, bank: Provider, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("FENCEWATCH_MARK_FILE", "none")
    enqueue(TENANT, job=text)
    marks.check_in(using="worker")
    restore = at.base_backup()
    assert work() == 1
    restore()
    assert (work(), len(bank.requests)) == (0, 1)


def test_a_claim_that_the_backup_holds_does_not_begin_after_another_worker_did_its_work(
    at: Site, written: list[int], bank: Provider
) -> None:
    send("op")
    frozen = [claim(JOB_OF_TARGET[target]) for target in "BCD"]
    restore = at.base_backup()
    work_with_takeovers(at)
    restore()
    for one in frozen:
        carry_out(one)
    assert effects(at, written, bank) == {"A": 0, "B": 1, "C": 1, "D": 1}


def test_a_backup_from_between_a_claim_and_its_effect_is_noticed(at: Site, written: list[int]) -> None:
    enqueue(TENANT, job=JOB_OF_TARGET["B"])
    held = claim(JOB_OF_TARGET["B"])
    restore = at.base_backup()
    carry_out(held)
    marks.forget()
    restore()
    assert (work_with_takeovers(at), len(written)) == (0, 1)


@pytest.mark.long
def test_a_restored_server_that_has_gone_on_without_a_mark_does_not_catch_up(
    at: Site, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    marks.check_in(using="worker")
    restore = at.base_backup()
    enqueue(TENANT, job=text)
    work()
    restore()
    with monkeypatch.context() as other_host:
        other_host.setenv("FENCEWATCH_MARK_FILE", str(tmp_path / "other.mark"))
        marks.forget()
        for number in range(5):
            enqueue(TENANT, f"op-{number + 2}", job=text)
            at.superuser.execute("SELECT pg_switch_wal()")
            assert marks.check_in(using="worker", force=True) is None
    at.restart()
    marks.forget()
    assert marks.check_in(using="worker") == "went_back"


def test_a_crash_of_the_server_is_no_restore(at: Site, bank: Provider) -> None:
    for operation in ("before", "after"):
        enqueue(TENANT, operation, job=text)
        assert work() == 1
        at.restart()
    assert (marks.check_in(using="worker"), unfinished(at), len(bank.requests)) == (None, {}, 2)


@pytest.mark.long
def test_one_dump_that_is_restored_twice_where_no_mark_is_gives_no_fence_twice(
    at: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("FENCEWATCH_MARK_FILE", "none")
    enqueue(TENANT, job=text)
    restore = at.dump()
    given = [claim(text).fence]
    for _ in range(2):
        marks.forget()
        restore()
        assert (work(), status.read(using="keeper").suspension) == (0, "other_database")  # as a copy on staging
        assert "no high-water mark" in restored()
        given.append(claim(text).fence)
    assert given[0] < given[1] < given[2] < 2**53


@pytest.mark.long
def test_after_pg_upgrade_work_goes_on_without_doubt_but_for_what_was_claimed(
    at: Site, written: list[int], bank: Provider
) -> None:
    ada, ben = add_person("ada", TENANT), add_person("ben", TENANT)
    send("done")
    work()
    send("claimed")
    for job in JOB_OF_TARGET.values():
        claim(job)
    send("queued")
    marks.forget()
    at.upgrade()

    assert (work_with_takeovers(at), status.read(using="keeper").suspension) == (0, "other_database")
    assert "All clear" not in overview(ada)
    assert "proves" in restored()
    for what in ("done", "new"):
        send(what)
    work_with_takeovers(at)
    assert (effects(at, written, bank), unfinished(at)) == ({"A": 4, "B": 4, "C": 4, "D": 3}, {"claimed D": "unknown"})
    assert [method for method, _ in bank.requests].count("GET") == 1
    find_out("claimed D", "did_not_happen", ada, ben)
    work()
    assert (effects(at, written, bank), unfinished(at)) == (dict.fromkeys("ABCD", 4), {})
    assert "All clear" in overview(ada)


@pytest.mark.long
def test_a_record_from_before_pg_upgrade_does_not_vouch_for_a_later_failover(at: Site, bank: Provider) -> None:
    people = add_person("ada", None), add_person("ben", None)
    at.base_backup(recovers=True)()
    failovers.lossless(people, 1, 2)
    enqueue(TENANT, job=text)
    marks.check_in(using="worker")
    at.upgrade()
    assert "proves" in restored()
    promote = at.base_backup(recovers=True)  # the server's own timeline goes from 1 to 2 again
    assert work() == 1
    marks.forget()
    Path(marks.mark_file.path() or "").unlink()
    promote()
    assert (work(), unfinished(at), len(bank.requests)) == (1, {"op-1": "unknown"}, 1)
