"""Tests that apply only to django-tasks-db: Django's view of a changed task, and a late write after a rerun."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.mirror.libraries.bank import FAILS
from tests.mirror.libraries.django_tasks import DjangoTasks
from tests.mirror.team import Team

pytestmark = pytest.mark.programs


@pytest.fixture
def queue(team: Team, tmp_path: Path) -> Iterator[DjangoTasks]:
    with DjangoTasks.installed(team, tmp_path) as made:
        yield made


def test_django_can_read_a_taken_task_and_a_redrive_leaves_it_as_it_was_enqueued(queue: DjangoTasks, attach) -> None:
    task = queue.enqueue()
    as_enqueued = queue.of(task, row := "to_jsonb(t) - 'enqueued_at' - 'worker_ids'")
    queue.freeze_worker(task).kill()
    queue.let_pass("61 minutes")
    attached = attach(profile=queue.profile)
    for path in ("/", "/work/?state=claimed", attached.page(task)):  # a time limit says nothing of the worker
        text = attached.text(path)
        assert re.search(r"claimed for long(?!er)", text), path
        assert not re.findall(r"(?i).{30}(?:unresponsive|stands still|lease (?:expired|r[au]n)|is due)", text), path
    attached.act(task, "revoke")
    assert queue.call("error", task) == "CancelledError"
    attached.redrive(task)
    assert queue.of(task, row) == as_enqueued


def test_a_frozen_worker_overwrites_a_task_that_ran_again(queue: DjangoTasks, attach) -> None:
    worker = queue.freeze_worker(task := queue.enqueue(FAILS))
    queue.let_pass("61 minutes")
    attached = attach(profile=queue.profile)
    assert attached.table.profile.late_writes == "accepted"
    attached.act(task, "revoke")
    attached.redrive(task)
    queue.work_off(task)
    assert queue.of(task, "status") == "SUCCESSFUL"
    worker.wake()
    assert queue.of(task, "status") == "FAILED"
