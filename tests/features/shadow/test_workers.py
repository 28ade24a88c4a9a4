from typing import Any

from fencewatch.workitems.features.shadow.workers import Workers


def heartbeat(at: float, **fields: Any) -> dict[str, Any]:
    return {"type": "worker-heartbeat", "hostname": "a@shop", "pid": 7, "timestamp": at, **fields}


def test_the_times_of_a_worker_with_a_wrong_clock_become_ours() -> None:
    workers = Workers()
    wrong = 5_000.0
    for now, delay in ((10.0, 0.9), (12.0, 0.0), (14.0, 0.4)):
        event = heartbeat(now - delay + wrong)
        workers.happened_at(workers.of(event, now=now), event, now=now)
    late = heartbeat(16.0 + wrong)
    assert workers.happened_at(workers.of(late, now=19.0), late, now=19.0) == 16.0


def test_a_worker_is_gone_after_silence_and_comes_back_as_the_same() -> None:
    workers = Workers()
    before = workers.of(heartbeat(0.0), now=0)
    assert workers.ended(now=20) == []
    assert workers.ended(now=40) == [before]
    assert workers.heard()(before.process) is None
    assert workers.of(heartbeat(50.0), now=50) is before
    assert workers.heard()(before.process) == 50


def test_a_new_process_with_the_id_of_the_old_one_is_another_worker() -> None:
    workers = Workers()
    before = workers.of(heartbeat(0.0, processed=9), now=0)
    workers.count(before, heartbeat(0.0, processed=9), now=0)
    after = workers.of(heartbeat(5.0, processed=0), now=5)
    assert after.process != before.process
    assert workers.ended(now=6) == [before]


def test_events_that_got_lost_are_noticed_by_the_heartbeats() -> None:
    workers = Workers()
    workers.counts_events = True
    for at, processed, begun in ((0, 5, 0), (2, 8, 3), (4, 20, 4)):
        worker = workers.of(heartbeat(at), now=at)
        for _ in range(begun):
            workers.count(worker, {"type": "task-started"}, now=at)
        workers.count(worker, heartbeat(at, processed=processed), now=at)
    assert workers.missing(now=5) == 0  # they may still arrive
    assert workers.missing(now=20) == 8
    assert workers.missing(now=30) == 0


def test_the_time_in_which_the_watcher_was_away_neither_ends_a_worker_nor_revives_it() -> None:
    workers = Workers()
    worker = workers.of(heartbeat(0.0), now=0)
    workers.heard_nothing(since=50)
    assert (workers.ended(now=60), workers.heard()(worker.process)) == ([], 0)
    assert workers.ended(now=90) == [worker]


def test_a_worker_counts_as_watched_only_once_it_sends_task_events() -> None:
    workers = Workers()
    replies, without_control = (workers.of(heartbeat(0.0, hostname=name), now=0) for name in "ab")
    assert workers.watched == []
    workers.confirm_sending({"a"})
    assert workers.watched == [replies]
    workers.of(heartbeat(1.0, hostname="b", type="task-received"), now=1)
    workers.of(heartbeat(2.0, hostname="b"), now=2)
    restarted = workers.of(heartbeat(2.0, hostname="a", pid=8), now=2)
    assert restarted in workers.present
    assert workers.watched == [replies, without_control]
