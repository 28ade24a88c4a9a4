"""Tests that apply only to Symfony Messenger: its serializers, stamps, queues and notifications.

Unlike the contract, they use the profile as it is built in, so an item is named by its row's id.
"""

import datetime
import json
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.fixtures.processes import ROOT, wait_until
from tests.mirror.libraries.bank import FAILS
from tests.mirror.libraries.symfony_messenger import SymfonyMessenger
from tests.mirror.starting import grant_as_printed, refusal, start
from tests.mirror.team import Team

pytestmark = [pytest.mark.programs, pytest.mark.usefixtures("source_at")]

BUILT_IN = 'extends = "symfony-messenger"\n'
JSON = {"SERIALIZER": "json"}
NO_QUEUE = "does not show which queue its transport reads"
COMMAND = "messenger:failed:retry"
ELSEWHERE = "Run it elsewhere."
FAILURE_STAMP = "Symfony\\Component\\Messenger\\Stamp\\SentToFailureTransportStamp"


@pytest.fixture
def queue(team: Team, tmp_path: Path) -> Iterator[SymfonyMessenger]:
    """A test may set `variables`, because the client that has installed the table is not used again."""
    with SymfonyMessenger.installed(team, tmp_path) as made:
        grant_as_printed(team, made.schema)
        del made._client
        yield made


@pytest.fixture
def attach_queue(queue: SymfonyMessenger, attach):
    return lambda profile=BUILT_IN: attach(profile=profile, may_update=False)


def item_of(queue: SymfonyMessenger, job: str) -> str:
    return queue.of(job, "id::text")


def fail_once(queue: SymfonyMessenger, *jobs: str) -> list[str]:
    """Let these messages fail, and return their items. No worker is left."""
    queue.work_off(*jobs)
    return [item_of(queue, job) for job in jobs]


def change(queue: SymfonyMessenger, job: str, set_list: str) -> None:
    queue.team.run(f"UPDATE messenger_messages SET {set_list} WHERE id = {item_of(queue, job)}")


def profile_with_queues() -> str:
    """Return the manual's file that declares the queue of each transport."""
    manual = (ROOT / "docs/reference/queues.md").read_text()
    (profile,) = re.findall(f"```toml\n({BUILT_IN}.*?)```", manual, re.DOTALL)
    return profile


@pytest.mark.every_commit
def test_a_rerun_takes_off_the_failure_stamp_and_nothing_else_while_the_working_queue_is_empty(queue, attach_queue):
    kinds = ("", "bytes", "one object twice", "a chain", "a chain and one object twice")
    quoted = ("the text of a stamp", "the beginning of an envelope", "an envelope")  # in the message and in its error
    jobs = {kind: queue.enqueue(FAILS | {"note": 'a "b" \\ zoë \0'}, attached=kind) for kind in kinds}
    jobs |= {kind: queue.enqueue(FAILS | {"quotes": True}, attached=kind) for kind in quoted}
    items = dict(zip(jobs, fail_once(queue, *jobs.values()), strict=True))
    wanted = {kind: queue.call("encodeAgain", item, FAILURE_STAMP) for kind, item in items.items()}
    attached = attach_queue()
    for kind, job in jobs.items():
        row = queue.row(attached, job)
        assert (row.state, row.job_type, row.why_not.get("requeue")) == ("dead", "App.Message.Pay", None), kind
        assert kind in quoted or row.error_excerpt.decode() == "RuntimeException: status 503 for ann@example.com"
    attached.redrive(*items.values())
    for kind, job in jobs.items():
        assert queue.call("encodeAgain", items[kind]) == wanted[kind], kind
        assert "twice" in kind or queue.of(job, "body") == wanted[kind], kind
    queue.work_off(*jobs.values())
    assert sorted(queue.bank.payments) == sorted(jobs.values())


@pytest.mark.every_commit
def test_a_signed_message_is_rerun_only_if_it_had_no_signature_when_it_failed(queue, attach_queue) -> None:
    unverified, signed, waiting = queue.enqueue(FAILS), queue.enqueue(FAILS), queue.enqueue(later=True)
    fail_once(queue, unverified, signed)
    # Debian's release cannot sign. The headers are those of 8.2.
    signature = {"Body-Sign": "v2:00", "Sign-Algo": "sha256"}
    headers = {unverified: {"Sign-Trust": "unverified"} | signature, signed: signature, waiting: signature}
    for job, values in headers.items():
        change(queue, job, f"headers = '{json.dumps(values, separators=(',', ':'))}'")
    attached = attach_queue()
    attached.act(waiting, "abandon")
    attached.redrive(item_of(queue, unverified), waiting)
    assert [queue.of(job, "headers::json") for job in headers] == [{}, signature, signature]
    assert "signed" in queue.row(attached, signed).why_not["requeue"]
    queue.work_off(unverified, waiting)
    assert sorted(queue.bank.payments) == [unverified, waiting]


@pytest.mark.parametrize(
    "variables", [pytest.param({}, marks=pytest.mark.every_commit, id="php"), pytest.param(JSON, id="json")]
)
def test_it_happened_keeps_the_row_that_holds_the_rest_of_a_chain(queue, attach_queue, variables) -> None:
    queue.variables = variables
    single, chain = queue.enqueue(FAILS), queue.enqueue(FAILS, attached="" if variables else "a chain")
    items = fail_once(queue, single, chain)
    if variables:  # Debian's release cannot normalize the stamp
        stamp = json.dumps({"X-Message-Stamp-Symfony\\Component\\Messenger\\Stamp\\ChainStamp": "[]"})
        change(queue, chain, f"headers = headers::jsonb || '{stamp}'")
    attached = attach_queue()
    attached.let_settle()
    assert ["later messages of a chain" in attached.text(attached.page(item)) for item in items] == [False, True]
    for item in items:
        attached.act(item, "verdict", verdict="happened", evidence="it is on the statement")
    assert (queue.of(single, "queue_name"), queue.of(chain, "queue_name")) == (None, "failed")


@pytest.mark.every_commit
def test_a_message_that_only_symfonys_command_can_rerun_leaves_without_an_alarm(queue, attach_queue) -> None:
    (item,) = fail_once(queue, queue.enqueue(FAILS, transport="urgent"))
    attached = attach_queue()
    attached.let_settle()
    attached.deny(item)
    attached.act(item, "run_elsewhere")
    assert f"Run bin/console {COMMAND} <id> now" in attached.text(attached.page(item))
    queue.team.run("DELETE FROM messenger_messages")  # as that command does when the handler has ended
    attached.scan()
    assert (attached.items()[item], attached.alarms()) == ("gone", {})


def test_a_rerun_asks_about_a_delivery_that_outlasted_its_timeout(queue, attach_queue) -> None:
    queue.freeze_worker(job := queue.enqueue({"later_runs": "fails"}))
    queue.let_pass("40 days", job)
    (item,) = fail_once(queue, job)
    attached = attach_queue()
    assert (queue.bank.runs[job], queue.row(attached, job).state) == (2, "dead")
    attached.let_settle()
    attached.deny(item)
    assert attached.send(attached.form(item, "redrive"), worker_exited="").status_code == 422


def test_a_stamp_in_a_nested_envelope_or_in_an_error_is_not_the_messages_own(queue, attach_queue) -> None:
    waiting = queue.enqueue(later=True, attached="a chain with a failed message")
    retrying = queue.enqueue(FAILS | {"quotes": True}, retries=True, attached="the text of a stamp")
    failed = queue.enqueue(FAILS, attached="a chain with a failed message")
    fail_once(queue, retrying, failed)
    attached = attach_queue()
    rows = [queue.row(attached, job) for job in (waiting, retrying, failed)]
    assert [(row.state, row.job_type, bool(row.failing_since), bool(row.error_excerpt)) for row in rows] == [
        ("queued", "App.Message.Pay", False, False),
        ("queued", "App.Message.Pay", True, True),
        ("dead", "App.Message.Pay", True, True),
    ]
    assert "contains another failed message" in rows[2].why_not["requeue"]


@pytest.mark.parametrize("kind", ["", "one object twice"])
def test_a_rerun_repairs_a_stamp_whose_key_an_earlier_release_has_renamed(queue, attach_queue, kind: str) -> None:
    parked, failed_again, unknown = (
        queue.enqueue(FAILS, attached=kind, transport=name) for name in ("async", "async", "urgent")
    )
    items = fail_once(queue, parked, failed_again, unknown)
    wanted = [queue.call("encodeAgain", item, FAILURE_STAMP) for item in items[:2]]
    for job in (parked, failed_again, unknown):
        queue.call("renameFailureStamp", item_of(queue, job), job != parked)
    change(queue, parked, "queue_name = 'default', available_at = '9000-01-01'")
    attached = attach_queue()
    attached.redrive(*items[:2])
    assert [queue.call("encodeAgain", item) for item in items[:2]] == wanted
    reason = queue.row(attached, unknown).why_not["requeue"]
    assert (NO_QUEUE in reason, ELSEWHERE in reason) == (True, False), "Symfony's command would delete the row"


def test_a_profile_with_a_copy_of_the_write_that_renamed_the_key_is_refused(queue, tmp_path: Path) -> None:
    copy = "body = regexp_replace(body, 'SentTo(FailureTransportStamp)', 'OnceIn\\1')"
    (file := tmp_path / "own.toml").write_text(f"{BUILT_IN}write.requeue = '''{copy}'''")
    assert "write.requeue: is a copy of an earlier built-in write" in refusal(queue.team, "--profile", str(file))


@pytest.mark.parametrize(
    ("variables", "attached"),
    [({}, "one object twice"), ({}, "bytes"), (JSON, "")],
    ids=["php with references", "php in base64", "json"],
)
def test_a_redriven_message_that_fails_again_returns_to_a_failure_queue_of_any_name(
    queue: SymfonyMessenger, attach_queue, variables: dict[str, str], attached: str
) -> None:
    queue.variables = variables | {"FAILURE_QUEUE": "morgue"}
    job = queue.enqueue(FAILS | {"later_runs": "is invalid", "note": 'a "b" \\ zoë'}, attached=attached)
    queue.worker(1)
    queue.wait_for_end(job)
    dashboard = attach_queue()
    for run, error in enumerate(
        ["RuntimeException: status 503", *["App\\Message\\ValidationError: invalid amount"] * 2], 1
    ):
        row = queue.row(dashboard, job)
        assert (queue.bank.runs[job], row.state, row.job_type) == (run, "dead", "App.Message.Pay")
        assert row.error_excerpt.decode() == f"{error} for ann@example.com"
        dashboard.redrive(item_of(queue, job))
        queue.wait_for_end(job)
        dashboard.scan()
    assert (queue.of(job, "queue_name"), dashboard.alarms()) == ("morgue", {})


def test_another_transport_than_async_is_rerun_only_to_a_queue_that_another_row_shows(queue, attach_queue) -> None:
    jobs = {name: queue.enqueue(FAILS, transport=name) for name in ("mail", "urgent")}
    queue.work_off(*jobs.values())
    attached = attach_queue()
    for job in jobs.values():
        reason = queue.row(attached, job).why_not["requeue"]
        assert NO_QUEUE in reason
        assert ELSEWHERE in reason
    waiting = {name: queue.enqueue(later=True, transport=name) for name in jobs}
    attached.ours.execute("UPDATE mirrored_row SET relabel_at = relabel_at - interval '1 minute'")
    attached.scan()
    assert NO_QUEUE in queue.row(attached, jobs["urgent"]).why_not["requeue"], "its queue has another name"
    attached.act(waiting["urgent"], "abandon")
    attached.redrive(item_of(queue, jobs["mail"]), waiting["urgent"])
    assert [queue.of(job, "queue_name") for job in (jobs["mail"], waiting["urgent"])] == ["mail", "high"]


@pytest.mark.parametrize("variables", [{}, JSON], ids=["php", "json"])
def test_a_message_of_async_is_not_rerun_to_default_against_the_signs_of_the_table(queue, attach_queue, variables):
    queue.variables = variables
    usual, of_redis = queue.enqueue(FAILS), queue.enqueue(FAILS)
    fail_once(queue, usual, of_redis)
    # Redis gives a message an id such as 17-0.
    in_php = r"""regexp_replace(body, '(IdStamp.0id.";)[^;]*', '\1s:4:\\"17-0\\"')"""
    in_json = r"""regexp_replace(headers, '(IdStamp":"..."id.":)[^}]*', '\1\\"17-0\\"')"""
    change(queue, of_redis, f"body = {in_php}, headers = {in_json}")
    attached = attach_queue()

    def refused() -> list[str]:
        return [job for job in (usual, of_redis) if NO_QUEUE in queue.row(attached, job).why_not.get("requeue", "")]

    assert refused() == [of_redis]
    other = queue.enqueue(later=True)
    assert refused() == []
    change(queue, other, "body = 'O:36:{}'" if variables else "body = '{}'")
    assert refused() == [usual, of_redis], "the workers of that queue use another serializer"


def test_a_rerun_to_a_queue_that_no_worker_reads_is_soon_overdue(queue, attach_queue) -> None:
    (item,) = fail_once(queue, job := queue.enqueue(FAILS))
    attached = attach_queue()
    attached.redrive(item)
    attached.scan()
    assert "All clear" in attached.text()
    queue.let_pass("6 minutes", job)
    attached.scan()
    text = attached.text()
    assert ("All clear" in text, "Check that your workers run" in text) == (False, True), text


def test_a_rerun_to_a_declared_queue_wakes_an_idle_worker(queue, attach_queue) -> None:
    job = queue.enqueue(FAILS, transport="urgent")
    queue.worker(1, DEFAULT_TIMING="1", TRANSPORT="urgent")
    queue.wait_for_end(job)
    attach_queue(profile_with_queues()).redrive(item_of(queue, job))
    began = queue.now()
    queue.wait_for_end(job)
    assert (queue.bank.payments, queue.now() - began < 30) == ([job], True), "its next poll is a minute away"


def test_a_profile_that_lifts_the_refusal_reruns_to_the_queue_default(queue, attach_queue) -> None:
    (item,) = fail_once(queue, job := queue.enqueue(FAILS, transport="urgent"))
    attach_queue(f'{BUILT_IN}read.why_not_requeue = ""').redrive(item)
    assert queue.of(job, "queue_name") == "default"


@pytest.mark.long
def test_the_redelivery_after_an_hour_spares_a_taken_message_even_after_a_keepalive(queue, attach_queue) -> None:
    taken, rerun = queue.enqueue(), queue.enqueue()
    queue.freeze_worker(taken, rerun).kill()
    attached = attach_queue()
    attached.act(taken, "revoke")
    # Debian's release has no keepalive. The statement is that of later ones.
    queue.team.run(f"UPDATE messenger_messages SET delivered_at = now() AT TIME ZONE 'UTC' + '5 s' WHERE id = {taken}")
    attached.scan()
    assert (attached.items()[taken], list(attached.alarms())) == ("unknown", [taken])
    queue.let_pass("62 minutes")
    queue.worker(1, DEFAULT_TIMING="1", TRANSPORT="async")
    queue.wait_for_end(rerun, last := queue.enqueue())
    assert queue.bank.payments == [rerun, last]


@pytest.mark.long
def test_a_message_that_is_taken_from_a_worker_of_the_failure_queue_is_redriven_to_its_own(queue, attach_queue) -> None:
    queue.work_off(job := queue.enqueue(FAILS))
    queue.variables = {"TRANSPORT": "failed"}
    queue.freeze_worker(job).kill()
    queue.variables = {}
    queue.let_pass("31 minutes")
    attached, item = attach_queue(), item_of(queue, job)
    assert attached.items()[item] == "claimed"
    attached.act(item, "revoke")
    attached.redrive(item)
    queue.work_off(job)
    assert queue.bank.payments == [job]


@pytest.mark.long
def test_a_late_failure_of_a_taken_message_raises_an_alarm_and_its_retry_is_a_new_item(queue, attach_queue) -> None:
    worker = queue.freeze_worker(job := queue.enqueue(FAILS, retries=True))
    attached = attach_queue()
    attached.act(job, "revoke")
    worker.wake()
    attached.scan()
    assert (list(attached.alarms()), attached.items()[item_of(queue, job)]) == ([job], "queued")


@pytest.mark.long
def test_an_old_release_in_another_time_zone_runs_a_redrive_once_the_zone_is_named(queue, attach) -> None:
    queue.variables = {"PHP_ZONE": (zone := "America/Los_Angeles")}
    assert "that zone is not UTC, name it by --time-zone" in " ".join(start(queue.team).notes)
    queue.work_off(job := queue.enqueue(FAILS))
    attached = attach(profile=BUILT_IN, time_zone=zone)
    assert abs(queue.row(attached, job).updated_at - queue.now()) < datetime.timedelta(minutes=10).total_seconds()
    attached.redrive(item_of(queue, job))
    queue.worker(1)
    wait_until(lambda: queue.bank.payments == [job], what="the redriven message pays")
