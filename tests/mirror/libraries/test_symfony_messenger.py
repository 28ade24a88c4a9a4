"""Tests that apply only to Symfony Messenger: its serializers, stamps, queues and notifications.

Unlike the contract, they use the profile as it is built in, so an item is named by its row's id.
"""

import datetime
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.fixtures.processes import ROOT, wait_until
from tests.mirror.libraries.bank import FAILS
from tests.mirror.libraries.symfony_messenger import SymfonyMessenger
from tests.mirror.starting import grant_as_printed, start
from tests.mirror.team import Team

pytestmark = [pytest.mark.programs, pytest.mark.usefixtures("source_at")]

BUILT_IN = 'extends = "symfony-messenger"\n'
JSON = {"SERIALIZER": "json"}
NO_QUEUE = "does not show which queue its transport reads"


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


def profile_for_one_queue() -> str:
    """Return the manual's file that declares `default` to be the only working queue."""
    manual = (ROOT / "docs/reference/queues.md").read_text()
    (profile,) = re.findall(f"```toml\n({BUILT_IN}.*?)```", manual, re.DOTALL)
    return profile


@pytest.mark.parametrize(
    ("variables", "attached"),
    [({}, "one object twice"), ({}, "bytes"), (JSON, "")],
    ids=["php with references", "php in base64", "json"],
)
def test_a_redriven_message_that_fails_again_returns_to_a_failure_queue_of_any_name(
    queue: SymfonyMessenger, attach_queue, variables: dict[str, str], attached: str
) -> None:
    queue.variables = variables | {"FAILURE_QUEUE": "morgue"}
    queue.enqueue(later=True)  # it shows that `default` is in use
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


def test_a_failed_message_is_redriven_only_to_a_queue_that_another_row_shows(queue, attach_queue) -> None:
    jobs = {name: queue.enqueue(FAILS, transport=name) for name in ("async", "mail", "urgent")}
    queue.work_off(*jobs.values())
    attached = attach_queue()
    assert all(NO_QUEUE in queue.row(attached, job).why_not["requeue"] for job in jobs.values())
    waiting = {name: queue.enqueue(later=True, transport=name) for name in jobs}
    attached.ours.execute("UPDATE mirrored_row SET relabel_at = relabel_at - interval '1 minute'")
    attached.scan()
    assert NO_QUEUE in queue.row(attached, jobs["urgent"]).why_not["requeue"], "its queue has another name"
    attached.act(waiting["urgent"], "abandon")
    attached.redrive(item_of(queue, jobs["async"]), item_of(queue, jobs["mail"]), waiting["urgent"])
    redriven = (jobs["async"], jobs["mail"], waiting["urgent"])
    assert [queue.of(job, "queue_name") for job in redriven] == ["default", "mail", "high"]


def test_a_redrive_to_a_declared_queue_wakes_an_idle_worker_and_spares_a_signed_message(queue, attach_queue) -> None:
    job, signed = queue.enqueue(FAILS), queue.enqueue(FAILS)
    queue.worker(1, DEFAULT_TIMING="1", TRANSPORT="async")
    queue.wait_for_end(job, signed)
    # Debian's release cannot sign. The header is that of later ones.
    queue.team.run(
        f"""UPDATE messenger_messages SET headers = '{{"Body-Sign":"00"}}' WHERE id = {item_of(queue, signed)}"""
    )
    assert "signed" in queue.of(signed, f"({queue.read['why_not_requeue']})")
    attached = attach_queue(profile_for_one_queue())
    assert "signed" in queue.row(attached, signed).why_not["requeue"]
    attached.redrive(item_of(queue, job))
    began = queue.now()
    queue.wait_for_end(job)
    assert (queue.bank.payments, queue.now() - began < 30) == ([job], True), "its next poll is a minute away"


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
    queue.enqueue(later=True)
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
    attached = attach(profile=profile_for_one_queue(), time_zone=zone)
    assert abs(queue.row(attached, job).updated_at - queue.now()) < datetime.timedelta(minutes=10).total_seconds()
    attached.redrive(item_of(queue, job))
    queue.worker(1)
    wait_until(lambda: queue.bank.payments == [job], what="the redriven message pays")
