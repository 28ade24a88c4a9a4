"""A worker that has lost its claim or its database still says what has become of its call."""

from typing import Any

import pytest
from django.db import OperationalError

from fencewatch.workitems import protocol
from fencewatch.workitems.jobs import Target, Work
from fencewatch.workitems.worker import final_write
from fencewatch.workitems.worker.engine import Engine
from fencewatch.workitems.worker.runner import run_one
from tests.factories.items import let_leases_run_out
from tests.factories.jobs import define_and_sync, enqueue, state_and_outcome

pytestmark = pytest.mark.usefixtures("own_job_types")


def test_a_handler_that_learns_of_its_loss_after_its_call_reports_a_doubt(
    tenants: tuple[str, str], superuser: Any
) -> None:
    def send(work: Work) -> str:
        with work.effect():
            let_leases_run_out(superuser)
            protocol.sweep()
        work.heartbeat(1)
        return "sent"

    enqueue(tenants[0], job=(job := define_and_sync(Target.D, send)))
    run_one(job)
    assert state_and_outcome(tenants[0]) == ("unknown", "late_outcome")


@pytest.mark.long
@pytest.mark.parametrize(("is_swept", "ends"), [(True, ("unknown", "late_success")), (False, ("succeeded", "sent"))])
def test_an_outcome_that_a_cut_has_held_up_beyond_the_lease_is_written_later(
    tenants: tuple[str, str], superuser: Any, monkeypatch: pytest.MonkeyPatch, is_swept: bool, ends: tuple[str, str]
) -> None:
    def cut_off(_: protocol.Write) -> Any:
        raise OperationalError("server closed the connection unexpectedly")

    def send(work: Work) -> str:
        with work.effect():
            let_leases_run_out(superuser)
            if is_swept:
                protocol.sweep()
            work.send = cut_off
        return "sent"

    monkeypatch.setattr(final_write, "_PAUSES", (0,))
    enqueue(tenants[0], job=(job := define_and_sync(Target.D, send)))
    engine = Engine([job], concurrency=2, worker="host/1/aaaa", overdue=lambda: None)
    engine.run(seconds=20, stop=lambda: state_and_outcome(tenants[0]) == ends, until_idle=False)
    assert state_and_outcome(tenants[0]) == ends
