"""What the watcher makes of events that are late, doubled, out of order or missing."""

import random
from typing import Any

import pytest

from fencewatch.workitems.features.shadow import ledger
from fencewatch.workitems.features.shadow.causes import because
from fencewatch.workitems.features.shadow.facts import Facts
from tests.factories.celery_events import Event, Teller


@pytest.fixture
def teller() -> Teller:
    return Teller()


def test_a_run_that_is_repeated_while_it_runs_is_named_with_both_runs(teller: Teller) -> None:
    teller.tell(*teller.run("x", 0, 45, "a"), *teller.run("x", 20, 65, "b"), *teller.run("y", 0, 45, "a"))
    counts, findings = teller.found(70)
    assert findings.keys() == {"x"}
    assert findings["x"].what == ("ran_twice", "overlapped", "ended_late")
    assert [(run.process, run.seconds) for run in findings["x"].runs] == [("a", 45), ("b", 45)]
    assert (counts["shop.invoice"].runs, counts["shop.invoice"].ran_twice) == (3, 1)
    assert because(findings["x"], Facts(redelivery_seconds=20)) == "redelivered"


def test_nothing_is_said_while_the_first_worker_may_have_died(teller: Teller) -> None:
    teller.tell(*teller.run("x", 0, worker="a"), *teller.run("x", 20, 25, "b"))
    teller.heard = {"a": 19.0}
    assert teller.found(30)[1] == {}
    teller.heard = {"a": 31.0}
    assert teller.found(32)[1]["x"].what == ("ran_twice", "overlapped")


def test_a_second_run_after_the_end_of_the_first_is_no_overlap(teller: Teller) -> None:
    teller.tell(*teller.run("x", 0, 5, "a"), *teller.run("x", 20, 25, "b"))
    assert teller.found(70)[1]["x"].what == ("ran_twice",)


@pytest.mark.parametrize("seed", range(30))
def test_the_order_of_arrival_and_doubled_events_change_nothing(teller: Teller, seed: int) -> None:
    events: list[Event] = [*teller.run("x", 0, 45, "a"), *teller.run("x", 20, 65, "b"), *teller.run("y", 1, 9, "a")]
    events += random.Random(seed).sample(events, 4)
    random.Random(seed + 1).shuffle(events)
    teller.tell(*events)
    counts, findings = teller.found(70)
    assert findings.keys() == {"x"}
    assert findings["x"].what == ("ran_twice", "overlapped", "ended_late")
    assert sorted(run.seconds or 0 for run in findings["x"].runs) == [45, 45]
    assert counts["shop.invoice"].ran_twice == 1


@pytest.mark.parametrize(
    "second",
    [
        {"retries": 1},
        {"parent_id": "x"},  # a task that replaced itself
    ],
)
def test_retries_and_replaced_tasks_are_other_messages(teller: Teller, second: dict[str, Any]) -> None:
    first = teller.run("x", 0, 3, end="retried")
    again = teller.run("x", 1, 4, "b", **second)
    teller.tell(*first[:2], *again, first[2])  # the new message often arrives before the end of the old run
    assert teller.found(70)[1] == {}


def test_a_message_that_the_code_gave_back_may_come_again(teller: Teller) -> None:
    given_back = teller.run("x", 0)
    teller.tell(*given_back, teller.event("rejected", "x", 1, requeue=True), *teller.run("x", 2, 3))
    assert teller.found(70)[1] == {}


def test_a_run_that_celery_skipped_is_none(teller: Teller) -> None:
    teller.tell(*teller.run("x", 0, 5), *teller.run("x", 20, worker="b"))
    assert teller.found(20.1)[1] == {}
    teller.tell(teller.event("succeeded", "x", 20.2, "b", runtime=None))
    assert teller.found(70)[1] == {}


def test_a_run_whose_worker_ended_is_lost_only_if_nobody_repeats_it(teller: Teller) -> None:
    teller.ledger.acked_late = {"shop.late"}
    teller.tell(*teller.run("x", 0), *teller.run("late", 0, task="shop.late"), *teller.run("y", 0, worker="b"))
    teller.ledger.process_ended("a", at=10)
    teller.gone = {"a"}
    counts, findings = teller.found(40)
    assert {task_id: finding.what for task_id, finding in findings.items()} == {"x": ("lost",)}
    assert counts["shop.invoice"].lost == 1
    teller.tell(*teller.run("late", 60, 65, "b", task="shop.late"))
    finding = teller.found(70)[1]["late"]
    assert finding.what == ("ran_twice",)
    assert because(finding, Facts()) == "worker_ended"


def test_a_worker_that_was_only_silent_takes_its_loss_back(teller: Teller) -> None:
    teller.tell(*teller.run("x", 0))
    teller.ledger.process_ended("a", at=10)
    assert teller.found(40)[1]["x"].lost
    teller.tell(teller.event("succeeded", "x", 50, runtime=50.0))
    counts, findings = teller.found(60)
    assert findings["x"].what == ()
    assert counts["shop.invoice"].lost == -1


@pytest.mark.parametrize(
    "told",
    [
        {"exception": "WorkerLostError('signal 9')"},
        {"exception": "ExceptionWithTraceback()", "traceback": "…\nbilliard.exceptions.WorkerLostError: signal 9\n"},
    ],
)
def test_a_process_that_celery_gave_up_is_a_loss(teller: Teller, told: dict[str, str]) -> None:
    teller.tell(*teller.run("x", 0), teller.event("failed", "x", 5, **told))
    assert teller.found(40)[1]["x"].what == ("lost",)


def test_a_message_that_celery_put_back_after_a_killed_process_runs_twice(teller: Teller) -> None:
    teller.ledger.put_back = {"shop.invoice"}
    teller.tell(*teller.run("x", 0), teller.event("rejected", "x", 5, requeue=True))
    assert teller.found(8)[1] == {}
    teller.tell(*teller.run("x", 10, 15))
    assert teller.found(40)[1]["x"].what == ("ran_twice",)


def test_a_run_that_began_before_the_watcher_is_compared_too(teller: Teller) -> None:
    teller.ledger.found_running("x", "shop.invoice", process="a", began_at=-5)
    teller.tell(*teller.run("x", 20, 65, "b"), teller.event("succeeded", "x", 40, "a", runtime=45.0))
    assert teller.found(70)[1]["x"].what == ("ran_twice", "overlapped", "ended_late")


def test_a_second_run_is_named_although_its_new_worker_told_only_the_end(teller: Teller) -> None:
    teller.ledger.acked_late = {"shop.invoice"}
    teller.tell(*teller.run("x", 0), *teller.run("retried", 0, 1, end="retried"))
    teller.tell(*(teller.event("succeeded", task_id, 15, "b", runtime=9.0) for task_id in ("x", "retried")))
    teller.ledger.process_ended("a", at=3)
    assert {task_id: found.what for task_id, found in teller.found(40)[1].items()} == {"x": ("ran_twice",)}


def test_a_task_that_is_acknowledged_at_its_begin_is_held_until_then(teller: Teller) -> None:
    teller.tell(teller.event("received", "x", 0, name="shop.mail"), teller.event("started", "x", 11))
    teller.tell(teller.event("succeeded", "x", 100, runtime=89.0))
    assert teller.found(101)[0]["shop.mail"].longest_held == 11


def test_a_missing_end_is_looked_up_and_is_no_loss(teller: Teller) -> None:
    teller.tell(*teller.run("x", 0))
    assert teller.ledger.running_since(1) == {"a": ["x"]}
    teller.ledger.end_unseen({"x"}, process="a", at=100)
    assert teller.found(101) == ({"shop.invoice": ledger.Count(runs=1)}, {})  # and nobody knows how long it took
    assert teller.ledger.running_since(1000) == {}


def test_a_task_cannot_make_names_without_end(teller: Teller) -> None:
    for number in range(1_100):
        teller.tell(*teller.run(f"x{number}", 0, 1, task=f"import customer {number}"))
    counts, _ = teller.found(5)
    assert counts["(other tasks)"].runs == 100


def test_open_tasks_do_not_fill_the_memory_while_the_watcher_is_behind(
    teller: Teller, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ledger, "MAX_OPEN", 10)
    teller.tell(*(event for number in range(30) for event in teller.run(str(number), number)))
    assert teller.ledger.under_way == 10  # nothing was settled yet
