"""A suspended database reaches no other system and changes no item. After `fencewatch restored`, all goes on."""

import logging
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from threading import Event
from typing import Any

import kombu
import pytest
import redis
from django.core.management import CommandError, call_command
from django.db import connections
from django.test import override_settings
from psycopg import sql

from fencewatch.workitems.db.restore import marks
from fencewatch.workitems.features.alerting.notifications.channels import Channel
from fencewatch.workitems.features.alerting.notifications.notifier import notify
from fencewatch.workitems.features.messages import loop
from fencewatch.workitems.features.messages.configuration import Source
from fencewatch.workitems.maintenance.periodic_tasks import TASKS
from fencewatch.workitems.states import State
from tests.factories import batches, reconciles
from tests.factories.actions import act_on, age_items, audit_entries, reconcile_with, seen
from tests.factories.items import JOB_TYPE, add_job_type, enqueue, make_item, parked, quarantine, row
from tests.factories.messages import items, message, register_job_type
from tests.factories.notice_receivers import webhook
from tests.factories.outcomes import QUEUE, complete_items, destination, read_outcomes, run_relay
from tests.factories.people import add_person
from tests.factories.restores import restore, suspend
from tests.factories.second_person import send_request
from tests.factories.worker_reports import pass_minutes, report
from tests.fixtures.brokers import Valkey
from tests.fixtures.cluster import Cluster, Database
from tests.fixtures.processes import StartProcess, wait_until


@pytest.fixture
def north(tenants: tuple[str, str]) -> str:
    return tenants[0]


@pytest.fixture
def ada(north: str) -> Any:
    return add_person("ada", north)


def ask(using: str, query: str, *values: Any) -> list[Any]:
    with connections[using].cursor() as cursor:
        cursor.execute(query, values)
        return list(cursor.fetchall())


def test_only_the_duties_that_stay_inside_or_tell_of_it_run(
    superuser: Any, monkeypatch: pytest.MonkeyPatch, settings_for_all_duties: None
) -> None:
    def run_all() -> set[str]:
        ran: set[str] = set()
        connections.close_all()
        for task in TASKS:
            monkeypatch.setattr(f"fencewatch.workitems.{task.function}", lambda task=task: ran.add(task.name))
            task.load()()
        return ran

    suspend(superuser)
    assert run_all() == {"seal", "count", "publish", "notify"}
    restore()
    assert run_all() == {task.name for task in TASKS} - {"carry", "recover"}  # there is one database, and no mirror


@pytest.fixture
def settings_for_all_duties() -> Iterator[None]:
    with override_settings(AUDIT_PUBLISH="a folder", NOTICES="a file", MESSAGES="a file"):
        yield


def test_no_look_up_and_no_check_is_handed_out_also_to_an_earlier_release(north: str, ada: Any, superuser: Any) -> None:
    def handed_out() -> list[int]:
        return [
            int(reconciles.take() is not None),
            reconciles.schedule(),
            len(ask("reconciler", "SELECT FROM fencewatch.take_check(%s, 'host/1')", [JOB_TYPE])),
            ask("reconciler", "SELECT fencewatch.schedule_checks(10)")[0][0],
            len(ask("worker", "SELECT fencewatch.take_checks(%s)", [JOB_TYPE])),
        ]

    assert act_on(ada, "reconcile", parked(north)).outcome == "applied"
    make_item(State.UNKNOWN, north, "on schedule")
    quarantine(north, "waits for its check")
    ask("reconciler", "SELECT fencewatch.schedule_checks(10)")
    quarantine(north, "has no check yet")
    age_items(superuser, seconds=60)
    suspend(superuser)
    assert handed_out() == [0] * 5
    restore()
    assert all(handed_out())


def test_an_answer_that_was_under_way_runs_nothing_again(north: str, superuser: Any) -> None:
    parked(north, auto_redrives=1, settle_seconds=0)
    age_items(superuser, seconds=60)
    reconciles.schedule()
    run = reconciles.take()
    assert run is not None
    suspend(superuser)
    assert reconciles.land(run, "did_not_happen") == "unknown"


def test_actions_on_items_are_refused_and_logged_and_enqueues_go_on(north: str, ada: Any, superuser: Any) -> None:
    unknown = parked(north, second_person=["abandon"], settle_seconds=0)
    claimed, bad = make_item(State.CLAIMED, north, "claimed"), make_item(State.QUARANTINED, north, "bad")
    pia = add_person("pia", north, role="approver")
    reconcile_with(ada, unknown, "did_not_happen")
    before = superuser.execute("SELECT * FROM work_item ORDER BY item_id").fetchall()
    suspend(superuser)
    tried = [
        (ada, "revoke", claimed),
        *((ada, verb, unknown) for verb in ("reconcile", "redrive", "verdict", "abandon")),
    ]
    for person, verb, claim in (*tried, *((pia, verb, bad) for verb in ("check", "approve", "replace", "reject"))):
        answer = act_on(person, verb, claim, operation_id="new")
        assert (verb, answer.outcome, answer.because) == (verb, "refused", "suspended")
        assert audit_entries(superuser, verb)[-1][2:4] == ("refused", "suspended")
    assert send_request(ada, "abandon", unknown.op_digest, seen(north)).because == "suspended"
    assert superuser.execute("SELECT * FROM work_item ORDER BY item_id").fetchall() == before
    assert enqueue(north, "new").state == State.QUEUED


def test_a_batch_neither_starts_nor_goes_on_and_after_a_loss_waits_for_a_person(
    north: str, ada: Any, superuser: Any
) -> None:
    add_job_type()
    digests = [make_item(State.CLAIMED, north, name).op_digest for name in "abc"]
    running, cancelled, new = (batches.preview(ada, "revoke", [one]) for one in digests)
    batches.start(ada, running)
    batches.start(ada, cancelled)
    suspend(superuser)
    batches.run(superuser=superuser)
    assert batches.results(superuser, running) == [("waiting", None)]
    assert batches.decide(ada, "start_batch", new).because == "suspended"
    assert batches.decide(ada, "cancel_batch", cancelled).outcome == "applied"
    restore(kind="proved")
    assert batches.standing(superuser, running)[0] == "running"
    restore()
    batches.run(2, superuser=superuser)
    assert (batches.standing(superuser, running)[0], row(north, "a")["state"]) == ("paused", "claimed")
    assert batches.decide(ada, "resume_batch", running).outcome == "applied"
    batches.run(2, superuser=superuser)
    assert [row(north, name)["state"] == "claimed" for name in "abc"] == [False, True, True]


def test_no_outcome_reaches_the_broker(valkey: Valkey, publishing_tenant: str, superuser: Any) -> None:
    complete_items(publishing_tenant, 3)
    suspend(superuser)
    run_relay(destination(valkey))
    assert read_outcomes(valkey) == []
    restore()
    run_relay(destination(valkey))
    assert len(read_outcomes(valkey)) == 3


def test_the_only_notice_is_that_about_the_suspension_and_then_its_end(north: str, superuser: Any) -> None:
    with webhook() as hook:
        channels = [
            Channel(name="oncall", urls=(hook.url,), states=("unknown",), trouble=True),
            Channel(name="team", urls=(hook.url,), states=("unknown",)),
        ]
        assert notify(channels) == 1  # no worker
        pass_minutes(superuser, 6, "notice", "sent_at")
        parked(north)
        suspend(superuser, because="went_back")
        assert [notify(channels) for _ in range(2)] == [1, 0]
        assert hook.texts[1].startswith("Fencewatch: The database is suspended\n")
        assert "fencewatch restored" in hook.texts[1]
        assert not any(word in hook.texts[1] for word in ("unknown,", "No worker", "Solved"))
        restore()
        report()
        pass_minutes(superuser, 6, "notice", "sent_at")
        assert notify(channels) == 2
        assert "Solved: The database is suspended." in "".join(hook.texts[2:])


@pytest.mark.parametrize("words", [("readiness",), ("drill", JOB_TYPE, "--place=staging", "--yes")])
def test_no_command_probes_another_system(words: tuple[str, ...], superuser: Any) -> None:
    suspend(superuser)
    with pytest.raises(CommandError, match=r"suspended.*fencewatch restored"):
        call_command(*words)


@contextmanager
def intake(valkey: Valkey) -> Iterator[None]:
    def run() -> None:
        try:
            loop.take_messages(Source(name="test", url=valkey.url, queue="work"), stop=stop)
        finally:
            connections.close_all()

    stop = Event()
    with ThreadPoolExecutor(1) as thread:
        running = thread.submit(run)
        try:
            yield
        finally:
            stop.set()
        running.result()


def send(valkey: Valkey, body: bytes) -> None:
    with kombu.Connection(valkey.url) as connection:
        kombu.Producer(connection).publish(body, routing_key="work", content_type="application/json")


@pytest.fixture
def impatient(monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture) -> None:
    monkeypatch.setattr(marks, "CHECK_IN_SECONDS", 0.0)
    monkeypatch.setattr(loop, "ASK_AGAIN_SECONDS", 0.02)
    caplog.set_level(logging.INFO)


@pytest.mark.usefixtures("impatient")
def test_the_intake_leaves_the_messages_in_the_broker(
    valkey: Valkey, north: str, superuser: Any, caplog: pytest.LogCaptureFixture
) -> None:
    register_job_type()
    send(valkey, message(north, "before its start"))
    suspend(superuser)
    with intake(valkey), redis.Redis.from_url(valkey.url) as server:
        wait_until(lambda: "is suspended" in caplog.text, what="it waits")
        assert (server.llen("work"), items(superuser)) == (1, [])
        restore()
        wait_until(lambda: items(superuser), what="it goes on")
        caplog.clear()
        suspend(superuser)
        send(valkey, message(north, "while it runs"))
        wait_until(lambda: "is suspended" in caplog.text, what="it has let go of the queue")
        assert len(items(superuser)) == 1


@pytest.mark.usefixtures("impatient")
def test_the_intake_takes_nothing_before_it_has_seen_its_database(
    valkey: Valkey, north: str, cluster: Cluster, database: Database, caplog: pytest.LogCaptureFixture
) -> None:
    allow = sql.SQL("ALTER DATABASE {} ALLOW_CONNECTIONS {}")
    send(valkey, message(north))
    cluster.dba.execute(allow.format(sql.Identifier(database.name), False))
    try:
        with intake(valkey), redis.Redis.from_url(valkey.url) as server:
            wait_until(lambda: "does not answer" in caplog.text, what="it waits")
            assert server.llen("work") == 1
    finally:
        cluster.dba.execute(allow.format(sql.Identifier(database.name), True))


@pytest.mark.long
@pytest.mark.parametrize("program", ["keeper", "worker", "celery"])
def test_a_running_program_waits_and_goes_on_without_a_restart(
    program: str, valkey: Valkey, publishing_tenant: str, superuser: Any, start_process: StartProcess, tmp_path: Path
) -> None:
    def counted_until() -> Any:
        return superuser.execute("SELECT up_to::text FROM counted").fetchone()

    complete_items(publishing_tenant, 3)
    suspend(superuser)
    file = tmp_path / "messages.toml"
    file.touch(mode=0o600)
    file.write_text(f'[outcomes]\nurl = "{valkey.url}"\nqueue = "{QUEUE}"\n')
    celery = ("-m", "celery", "--app", "fencewatch.dashboard.celery")
    commands = (
        [(*celery, "worker", "--pool=solo"), (*celery, "beat")] if program == "celery" else [("manage.py", program)]
    )
    for command in commands:
        process, _ = start_process(
            *command,
            FENCEWATCH_BROKER_URL=valkey.url if program == "celery" else None,
            FENCEWATCH_MESSAGES=str(file),
            FENCEWATCH_JOB_MODULES="tests.factories.notes",
            FENCEWATCH_RELAY_EVERY_SECONDS="1",
        )
    rounds = set()
    wait_until(lambda: rounds.add(counted_until()) or len(rounds) > 3, what="its duties have run", process=process)
    assert read_outcomes(valkey) == []
    restore()
    sent: list[Any] = []
    wait_until(lambda: sent.extend(read_outcomes(valkey)) or len(sent) == 3, what="it goes on", process=process)
