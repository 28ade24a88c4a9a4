"""The built-in profiles of both pg-boss and graphile-worker, with their own workers."""

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from fencewatch.dashboard.embedded.table_notes import notes_on
from fencewatch.workitems.mirror.profiles.built_in import recognise
from fencewatch.workitems.mirror.profiles.mistakes import check_profile
from fencewatch.workitems.mirror.table.connection import Source
from fencewatch.workitems.mirror.table.table import UNKNOWN_SCHEMA
from tests.factories.payment_provider import answer
from tests.mirror.node_queues import (
    GRAPHILE_WORKER,
    PG_BOSS,
    PgBoss,
    Queue,
    node_queue,
    redrive,
)
from tests.mirror.team import Team

each_version = pytest.mark.parametrize("queue", [*PG_BOSS, *GRAPHILE_WORKER], indirect=True)
each_library = pytest.mark.parametrize("queue", ["pg-boss", "graphile-worker"], indirect=True)
pytestmark = pytest.mark.programs


@pytest.fixture
def queue(request: pytest.FixtureRequest, team: Team, source: Source, tmp_path: Path) -> Iterator[Queue]:
    with node_queue(request.param, team, source, tmp_path) as made:
        yield made


@each_version
def test_jobs_show_their_true_state_and_a_redriven_job_runs_once_under_its_id(queue: Queue, attach) -> None:
    late = queue.freeze_worker(frozen := queue.add())
    queue.freeze_worker(killed := queue.add()).kill()
    scheduled = queue.add(later=True)
    queue.let_pass("2 hours")
    queue.bank.answers.append(answer(503))
    failed, healthy = queue.add(), queue.add({"endless": True})
    queue.worker().wait_for(f"started {healthy}.")
    queue.wait_for_end(failed)

    attached = attach(profile=queue.profile, may_update=False)
    states = {frozen: "claimed", killed: "claimed", healthy: "claimed", failed: "unknown", scheduled: "queued"}
    assert attached.items() == states
    stalled = attached.ada.get("/work/?stalled=yes").text
    assert {job for job in states if attached.page(job) in stalled} == {frozen, killed}
    assert queue.row(attached, killed).lease_expires_at < queue.now() < queue.row(attached, healthy).lease_expires_at
    assert not queue.row(attached, scheduled).is_claimable
    row = queue.row(attached, failed)
    assert (row.state, row.job_type, row.attempts, row.max_attempts, row.outcome_code) == ("dead", "pay", 1, 1, None)
    assert "status 503" in str(queue.of(failed, attached.table.profile.read["error"]))

    late.kill()
    for job in (frozen, killed):
        attached.act(job, "revoke")
    redrive(attached, frozen, killed, failed)
    queue.wait_for_end(frozen, killed, failed)
    attached.scan()
    assert (set(queue.bank.effects), queue.bank.repeats, attached.alarms()) == ({frozen, killed, failed}, 0, {})
    assert {job for job, state in attached.items().items() if state not in ("succeeded", "gone")} == {
        healthy,
        scheduled,
    }


@each_library
def test_a_user_of_one_tenant_gets_nothing_of_another(queue: Queue, attach) -> None:
    north, south, nobodys = (queue.add({"shop": shop, "fails": "ann@example.com"}) for shop in ("north", "south", None))
    queue.work_off(north, south, nobodys)
    arguments = "data" if isinstance(queue, PgBoss) else "payload"
    attached = attach(profile=f"""{queue.profile}[read]\ntenant_id = "{arguments}->>'shop'"\n""")
    attached.let_settle()
    nora = attached.person("nora", "north")
    pages, listed = [attached.page(job) for job in (north, south, nobodys)], nora.get("/work/").text
    assert [page in listed for page in pages] == [True, False, False]
    assert [nora.get(page).status_code for page in pages] == [200, 404, 404]
    verdict = attached.send(attached.form(south, "verdict"), nora, verdict="happened", evidence="on the statement")
    assert (verdict.status_code, attached.items()[south]) == (404, "unknown")
    assert "ann@example.com" not in listed + nora.get(pages[0]).text


@each_version
def test_no_worker_runs_a_job_that_was_cancelled_or_found_to_have_happened(queue: Queue, attach) -> None:
    queue.freeze_worker(happened := queue.add()).kill()
    cancelled = queue.add()
    queue.let_pass("2 hours")
    attached = attach(profile=queue.profile)
    attached.act(cancelled, "abandon")
    attached.act(happened, "revoke")
    attached.let_settle()
    attached.act(happened, "verdict", verdict="happened", evidence="it is on the statement")
    queue.work_off(other := queue.add(), happened, cancelled)
    attached.scan()
    assert (list(queue.bank.effects), attached.items()[happened], attached.alarms()) == ([other], "succeeded", {})


@each_version
def test_the_start_up_notes_say_what_the_queue_itself_does_to_stuck_jobs(queue: Queue, source: Source) -> None:
    table = check_profile(source, recognise(source), acts=True)
    assert (table.profile.source, table.name, table.read_only) == (queue.library, queue.table, "")
    said = "\n".join(notes_on(source, table, acts=True))
    assert (said.count("itself reruns"), said.count("resolved or not"), said.count("Warning")) == (1, 1, 0), said
    if isinstance(queue, PgBoss):
        queue.call("updateQueue", "pay", {"retryLimit": 0})
        assert "Queues with retries: 0." in "\n".join(notes_on(source, table, acts=True))


@each_library
def test_an_unknown_schema_is_read_only_until_the_profile_is_named(queue: Queue, source: Source) -> None:
    queue.team.run(queue.next_schema)
    assert UNKNOWN_SCHEMA in check_profile(source, recognise(source), acts=True).read_only
    named = check_profile(source, replace(recognise(source), allows_unknown_schema=True), acts=True)
    assert (named.read_only, named.profile.late_writes) == ("", "accepted")
