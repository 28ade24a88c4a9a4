"""One of several keepers, beats or workers is the leader, and another takes over when it dies or freezes."""

import signal
from pathlib import Path
from typing import Any

import psycopg
import pytest
import redis

from fencewatch.demo import servers
from fencewatch.workitems.features.audit.signing_keys import make_key, write_key
from fencewatch.workitems.maintenance.leader_election import IS_FOLLOWER, IS_LEADER
from tests.factories.audit_log import add_entries
from tests.fixtures.brokers import Valkey
from tests.fixtures.cluster import LOGINS, Database, signed_in_as
from tests.fixtures.processes import StartProcess, wait_until


def takes(session: Any, name: str = "keeper") -> bool:
    return bool(session.execute("SELECT fencewatch.take_turn(%s)", [name]).fetchone()[0])


def await_words(log: Path, words: str) -> None:
    wait_until(lambda: words in log.read_text(), what=f"{log} says: {words}")


def test_a_turn_ends_with_its_session_even_if_a_stranger_takes_its_lock(database: Database, superuser: Any) -> None:
    with signed_in_as("keeper", database) as second:
        with signed_in_as("keeper", database) as first:
            assert [takes(first), takes(second), takes(first), takes(second, "beat")] == [True, False, True, True]
            assert first.execute("SHOW idle_session_timeout").fetchone() == ("5s",)
        superuser.execute("SELECT pg_advisory_lock(lock_number) FROM turn WHERE name = 'keeper'")
        try:
            assert takes(second)
        finally:
            superuser.execute("SELECT pg_advisory_unlock_all()")


def test_no_other_role_takes_a_turn_and_no_keeper_piles_up_locks(database: Database, superuser: Any) -> None:
    for role in set(LOGINS) - {"keeper"}:
        with signed_in_as(role, database) as session, pytest.raises(psycopg.errors.InsufficientPrivilege):
            takes(session)
    with signed_in_as("keeper", database) as keeper:
        keeper.execute("SELECT fencewatch.take_turn(n::text) FROM generate_series(1, 50) n")
        held = "SELECT count(*), (SELECT count(*) FROM turn) FROM pg_locks WHERE locktype = 'advisory' AND pid = %s"
        assert superuser.execute(held, [keeper.info.backend_pid]).fetchone() == (1, 1)


@pytest.mark.parametrize(
    ("command", "fault"),
    [
        ("keeper", signal.SIGKILL),
        pytest.param("keeper", signal.SIGSTOP, marks=pytest.mark.long),
        pytest.param("worker", signal.SIGSTOP, marks=pytest.mark.long),
    ],
)
def test_the_second_does_no_duty_until_the_first_is_gone(
    command: str, fault: signal.Signals, start_process: StartProcess, superuser: Any
) -> None:
    def start(*, seals_every: str) -> Any:
        return start_process(
            *("manage.py", command),
            FENCEWATCH_LOG_LEVEL="INFO",
            FENCEWATCH_SEAL_EVERY_SECONDS=seals_every,
            FENCEWATCH_JOB_MODULES="tests.factories.notes",
        )

    def seals() -> int:
        return int(superuser.execute("SELECT count(*) FROM audit_seal").fetchone()[0])

    add_entries()
    first, first_log = start(seals_every="60")
    await_words(first_log, IS_LEADER)
    second, second_log = start(seals_every="1")
    await_words(second_log, IS_FOLLOWER)
    has_waited = (
        "SELECT count(*) = 2 FROM pg_stat_activity WHERE application_name = 'fencewatch turn'"
        " AND datname = current_database() AND query_start > backend_start + interval '2 seconds'"
    )
    wait_until(lambda: superuser.execute(has_waited).fetchone()[0], what="the seal of the second is overdue")
    assert seals() == 0

    first.send_signal(fault)

    wait_until(seals, what="the second seals", process=second)
    if fault == signal.SIGSTOP:
        first.send_signal(signal.SIGCONT)
        await_words(first_log, IS_FOLLOWER)


@pytest.mark.long
def test_a_keeper_does_not_wait_for_one_that_cannot_do_its_duties(start_process: StartProcess, tmp_path: Path) -> None:
    write_key(tmp_path / "key", make_key("test"))
    (published := tmp_path / "published").mkdir()
    add_entries()
    await_words(start_process("manage.py", "keeper", FENCEWATCH_LOG_LEVEL="INFO")[1], IS_LEADER)
    with_key, log = start_process(
        *("manage.py", "keeper"),
        FENCEWATCH_LOG_LEVEL="INFO",
        FENCEWATCH_AUDIT_PUBLISH=str(published),
        FENCEWATCH_AUDIT_KEY_FILE=str(tmp_path / "key"),
        FENCEWATCH_PUBLISH_EVERY_SECONDS="1",
    )
    await_words(log, IS_LEADER)
    assert IS_FOLLOWER not in log.read_text()
    wait_until(lambda: any(published.iterdir()), what="a seal is published", process=with_key)


@pytest.mark.long
@pytest.mark.parametrize("fault", [signal.SIGKILL, signal.SIGSTOP])
def test_one_beat_sends_at_a_time(fault: signal.Signals, start_celery: StartProcess, valkey: Valkey) -> None:
    with redis.Redis.from_url(valkey.url) as broker:

        def sent_by(process: Any) -> int:
            messages: Any = broker.lrange("fencewatch", 0, -1)
            return sum(f"gen{process.pid}@".encode() in message for message in messages)

        first, _ = start_celery("beat")
        wait_until(lambda: sent_by(first), what="the first sends", process=first)
        second, log = start_celery("beat")
        await_words(log, IS_FOLLOWER)
        before = sent_by(first)
        wait_until(lambda: sent_by(first) > before + 15, what="the first goes on", process=first)
        assert sent_by(second) == 0

        first.send_signal(fault)

        wait_until(lambda: sent_by(second), what="the second sends", process=second)


@pytest.mark.long
def test_a_beat_that_cannot_reach_the_broker_passes_its_turn_on(start_celery: StartProcess) -> None:
    _, cut_off = start_celery("beat", FENCEWATCH_BROKER_URL=f"redis://127.0.0.1:{servers.free_port()}/0")
    await_words(cut_off, IS_LEADER)
    _, other = start_celery("beat")
    await_words(other, IS_LEADER)
    await_words(cut_off, IS_FOLLOWER)
