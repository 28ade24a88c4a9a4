"""Real workers report a missing beat and a frozen broker. Notices are sent although the broker is frozen."""

from pathlib import Path
from typing import Any

import pytest
from django.conf import settings

from fencewatch.workitems.features.alerting.notifications.health import common_problems
from tests.factories.notice_receivers import webhook
from tests.fixtures.brokers import Broker
from tests.fixtures.processes import StartProcess, wait_until

JOBS = {"FENCEWATCH_JOB_MODULES": "tests.faults.jobs"}


def kinds() -> list[str]:
    return [problem.kind for problem in common_problems()]


def test_a_missing_worker_and_a_stopped_beat_are_reported(start_celery: StartProcess, superuser: Any) -> None:
    assert kinds() == ["no_worker"]
    beat, _ = start_celery("beat")
    worker, log = start_celery("worker", "--concurrency", "1", **JOBS)
    wait_until(lambda: kinds() == [], what=f"the worker was seen (see {log})")
    ((types, slots),) = superuser.execute("SELECT job_types, slots FROM worker_presence").fetchall()
    assert set(types) == {"fault.pay", "fault.refund"}
    assert slots == settings.WORKER_CONCURRENCY
    beat.kill()
    wait_until(lambda: kinds() == ["no_beat"], what=f"the worker missed beat (see {log})")
    worker.terminate()
    worker.wait(timeout=60)
    assert superuser.execute("SELECT slots FROM worker_presence").fetchall() == [(0,)]


@pytest.mark.long
@pytest.mark.parametrize("broker", ["valkey", "rabbitmq"], indirect=True)
def test_a_frozen_broker_is_reported_by_page_and_notice(
    start_celery: StartProcess, broker: Broker, database: Any, tmp_path: Path
) -> None:
    with webhook() as hook:
        notices = tmp_path / "notices.toml"
        notices.write_text(f'[[channel]]\nname = "oncall"\nurls = ["{hook.url}"]\nstates = ["unknown"]\n')
        notices.chmod(0o600)
        start_celery("beat")
        _, log = start_celery("worker", "--concurrency", "1", **JOBS, FENCEWATCH_NOTICES=str(notices))
        wait_until(lambda: kinds() == [], what=f"the worker was seen (see {log})")
        broker.freeze()
        try:
            wait_until(lambda: kinds() == ["no_broker"], what=f"the worker missed the broker (see {log})")
            wait_until(lambda: hook.got, what=f"a notice was sent (see {log})")
        finally:
            broker.thaw()
        assert hook.got[0]["title"] == "Fencewatch: The broker does not answer"
        wait_until(lambda: kinds() == [], what=f"the worker was woken again (see {log})")
