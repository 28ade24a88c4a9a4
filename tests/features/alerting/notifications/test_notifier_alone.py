"""The stored state of a notice, beside other rows that differ from it in only one column."""

import json
import threading
from collections.abc import Iterator, Mapping, Sequence
from datetime import timedelta
from typing import Any

import pytest
from django.db import connections

from tests.fixtures.cluster import Cluster, Database
from tests.fixtures.processes import wait_until

OLD, NEWER = "2026-01-01T00:00:00+00:00", "2026-01-02T00:00:00+00:00"
LINE = {"job_type": "test.job", "state": "unknown", "waiting": 2, "newest": OLD}
ENDED = {"job_type": "no_worker", "state": "trouble", "waiting": 0}
type Row = Mapping[str, Any]


def minutes(number: float) -> timedelta:
    """A value for a column: so many minutes ago."""
    return timedelta(minutes=number)


HOUR, DAY = minutes(61), minutes(25 * 60)
NOTICE = {"channel": "oncall", **LINE, "sent_at": minutes(6)}  # the last message was sent more than five minutes ago


@pytest.fixture(scope="module")
def database(cluster: Cluster) -> Iterator[Database]:
    with cluster.database() as shared:
        yield shared


@pytest.fixture
def connection(superuser: Any) -> Iterator[Any]:
    """Run each test in a transaction that is rolled back."""
    with superuser.transaction(force_rollback=True):
        yield superuser


def replace_rows(superuser: Any, table: str, *rows: Row) -> None:
    """Replace all rows of the table by these."""
    superuser.execute(f"DELETE FROM {table}")
    for row in rows:
        values = ", ".join("now() - %s" if isinstance(value, timedelta) else "%s" for value in row.values())
        superuser.execute(f"INSERT INTO {table} ({', '.join(row)}) VALUES ({values})", list(row.values()))


def replace_channels(superuser: Any, *rows: Row) -> None:
    replace_rows(superuser, "notice")
    replace_rows(superuser, "notice_channel", *rows)


def due_notices(superuser: Any, *lines: Row, ends: Sequence[str] = ()) -> list[tuple[str, str, bool]]:
    """The due notices of the channel `oncall`: the first after five minutes, a repeated one after a day."""
    found = superuser.execute(
        "SELECT of_type, of_state, is_reminder"
        " FROM fencewatch.open_notice('oncall', %s, now() - interval '5 seconds', 24, 5, %s) ORDER BY 1, 2",
        [json.dumps(lines), list(ends)],
    )
    return list(found.fetchall())


def stored_rows(superuser: Any, table: str, *columns: str) -> set[tuple[Any, ...]]:
    return set(superuser.execute(f"SELECT {', '.join(columns)} FROM {table}").fetchall())


# ---------------------------------------------------------------------------------------------------------------------
# Notices that are due
# ---------------------------------------------------------------------------------------------------------------------
@pytest.mark.parametrize(
    ("last", "waits", "is_reminder"),
    [
        # None means that no notice is due.
        ({}, {}, None),
        ({}, {"newest": NEWER}, False),
        ({}, {"waiting": 3}, False),
        ({}, {"waiting": 1}, None),
        ({"sent_at": minutes(4)}, {"newest": NEWER}, None),
        ({"sent_at": minutes(4)}, {"waiting": 3}, None),
        ({"sent_at": DAY}, {}, True),
        ({"sent_at": DAY}, {"newest": NEWER}, False),
        ({"sent_at": DAY}, {"waiting": 3}, False),
        ({"sent_at": DAY, "state": "failed_terminal"}, {"state": "failed_terminal"}, None),
        ({"sent_at": DAY, "state": "key_record"}, {"state": "key_record"}, None),
        ({"channel": "other"}, {}, False),
        ({"job_type": "other.job"}, {}, False),
        ({"state": "quarantined"}, {}, False),
    ],
)
def test_a_channel_gets_new_notices_and_daily_reminders(
    last: Row, waits: Row, is_reminder: bool | None, connection: Any
) -> None:
    replace_channels(connection, {"channel": "other"}, {"channel": "oncall"})
    replace_rows(connection, "notice", {**NOTICE, **last})
    line = {**LINE, **waits}
    expected = [] if is_reminder is None else [(line["job_type"], line["state"], is_reminder)]
    assert due_notices(connection, line) == expected


def test_a_smaller_count_is_stored_only_for_its_job_type_state_and_channel(connection: Any) -> None:
    replace_channels(connection, {"channel": "other"}, {"channel": "oncall"})
    others: list[Row] = [{"channel": "other"}, {"job_type": "other.job"}, {"state": "quarantined"}]
    replace_rows(connection, "notice", *({**NOTICE, **over} for over in [{}, *others]))
    assert due_notices(connection, {**LINE, "waiting": 1}, *({**LINE, **over} for over in others[1:])) == []
    assert stored_rows(connection, "notice", "channel", "job_type", "state", "waiting") == {
        ("oncall", "test.job", "unknown", 1),
        ("other", "test.job", "unknown", 2),
        ("oncall", "other.job", "unknown", 2),
        ("oncall", "test.job", "quarantined", 2),
    }


def test_finished_notices_are_deleted_after_five_minutes_and_the_end_of_a_trouble_is_reported(connection: Any) -> None:
    replace_channels(connection, {"channel": "other"}, {"channel": "oncall"})
    replace_rows(
        connection,
        "notice",
        {**NOTICE, "job_type": "is.gone", "waiting": 0},
        {**NOTICE, "job_type": "no_worker", "waiting": 0},  # a job type of that name
        {**NOTICE, **ENDED, "job_type": "not.over"},
        {**NOTICE, "job_type": "went.just.now", "sent_at": minutes(4)},
        {**NOTICE, "job_type": "still.waits"},
        {**NOTICE, "job_type": "is.gone", "waiting": 0, "channel": "other"},
        {**NOTICE, **ENDED},
        {**NOTICE, **ENDED, "job_type": "no_beat", "sent_at": minutes(4)},
        {**NOTICE, **ENDED, "job_type": "no_seal", "waiting": 1},
        {**NOTICE, **ENDED, "job_type": "no_broker", "channel": "other"},
    )
    lines = [{**LINE, "job_type": "still.waits"}, {**LINE, **ENDED, "job_type": "no_seal", "waiting": 1}]
    ends = ["no_worker", "no_beat", "no_seal", "no_broker"]
    assert due_notices(connection, *lines, ends=ends) == [("no_worker", "trouble", False)]
    assert stored_rows(connection, "notice", "channel", "job_type", "state") == {
        ("oncall", "went.just.now", "unknown"),
        ("oncall", "still.waits", "unknown"),
        ("other", "is.gone", "unknown"),
        ("oncall", "no_worker", "trouble"),
        ("oncall", "no_beat", "trouble"),
        ("oncall", "no_seal", "trouble"),
        ("other", "no_broker", "trouble"),
    }


# ---------------------------------------------------------------------------------------------------------------------
# The notifier that may use a channel
# ---------------------------------------------------------------------------------------------------------------------
@pytest.mark.parametrize(
    ("columns", "is_free"),
    [
        ({}, True),
        ({"leased_until": minutes(-1)}, False),
        ({"leased_until": minutes(1)}, True),
        ({"tried_at": minutes(0)}, False),  # by another notifier, after this one had read the clock
        ({"tried_at": minutes(0.2)}, True),
        ({"tried_at": minutes(0.2), "failures": 1}, False),
        ({"tried_at": minutes(1.1), "failures": 1}, True),
        ({"tried_at": minutes(59), "failures": 9}, False),
        ({"tried_at": minutes(61), "failures": 9}, True),
    ],
)
def test_a_notifier_takes_a_channel_unless_another_one_uses_it_or_it_has_just_failed(
    columns: Row, is_free: bool, connection: Any
) -> None:
    for other in ({}, {"leased_until": minutes(-1)}):  # the state of another channel has no influence
        replace_channels(connection, {"channel": "other", **other}, {"channel": "oncall", **columns})
        assert bool(due_notices(connection, LINE)) == is_free
        assert stored_rows(connection, "notice_channel", "channel", "fence") == {("other", 0), ("oncall", int(is_free))}


def test_a_channel_without_due_notices_is_not_taken(connection: Any) -> None:
    assert due_notices(connection) == []
    assert stored_rows(connection, "notice_channel", "channel", "fence", "leased_until") == {("oncall", 0, None)}


def test_only_one_of_two_simultaneous_notifiers_takes_a_channel(database: Database) -> None:
    superuser, answers = database.superuser, list[int]()
    replace_channels(superuser, {"channel": "oncall"})

    def take() -> None:
        with connections["keeper"].cursor() as cursor:
            cursor.execute(
                "SELECT * FROM fencewatch.open_notice('oncall', %s, now(), 24, 5, '{}')", [json.dumps([LINE])]
            )
            answers.append(len(cursor.fetchall()))
        connections["keeper"].close()

    threads = [threading.Thread(target=take) for _ in range(2)]
    with superuser.transaction():
        superuser.execute("SELECT FROM notice_channel FOR UPDATE")
        for thread in threads:
            thread.start()
        waiting = "SELECT count(*) FROM pg_locks WHERE NOT granted"
        wait_until(lambda: superuser.execute(waiting).fetchone() == (2,), what="both wait for the lock")
    for thread in threads:
        thread.join(timeout=60)
    replace_channels(superuser)
    assert sorted(answers) == [0, 1]


# ---------------------------------------------------------------------------------------------------------------------
# The result of sending
# ---------------------------------------------------------------------------------------------------------------------
TAKEN = {
    "fence": 5,
    "tried_at": minutes(1),
    "leased_until": minutes(-1),
    "failures": 2,
    "failing_since": DAY,
    "failure": "old",
}


@pytest.mark.parametrize(
    ("fence", "got_through", "failure", "columns"),
    [
        # whether it is still taken, whether anything was sent, the number of failures, since when, and the last error
        (5, True, None, (False, True, 0, None, None)),
        (5, True, "new", (False, True, 0, "a day", "new")),
        (5, False, "new", (False, False, 3, "a day", "new")),
        (4, True, None, (True, False, 2, "a day", "old")),
        (4, False, "new", (True, False, 2, "a day", "old")),
    ],
)
def test_the_result_of_a_message_is_stored_for_its_channel_if_the_fence_is_current(
    fence: int, got_through: bool, failure: str | None, columns: tuple[Any, ...], connection: Any
) -> None:
    replace_channels(connection, {"channel": "other", **TAKEN}, {"channel": "oncall", **TAKEN})
    close = "SELECT fencewatch.close_notice('oncall', %s, %s, %s, %s)"
    assert connection.execute(close, [fence, got_through, failure, json.dumps([LINE])]).fetchone() == (fence == 5,)
    now = (
        "leased_until IS NOT NULL",
        "sent_at IS NOT NULL",
        "failures",
        "CASE WHEN failing_since < now() THEN 'a day' END",
    )
    assert stored_rows(connection, "notice_channel", "channel", *now, "failure") == {
        ("other", True, False, 2, "a day", "old"),
        ("oncall", *columns),
    }
    notices = {("oncall", "test.job", "unknown", 2)} if fence == 5 and got_through else set()
    assert stored_rows(connection, "notice", "channel", "job_type", "state", "waiting") == notices


def test_only_a_trouble_whose_end_was_reported_is_deleted(connection: Any) -> None:
    replace_channels(connection, {"channel": "other"}, {"channel": "oncall"})
    others: list[Row] = [{"channel": "other"}, {"job_type": "no_beat"}, {"state": "unknown"}]
    replace_rows(connection, "notice", *({**NOTICE, **ENDED, **over} for over in [{}, *others]))
    lines = [{**LINE, **ENDED}, LINE]
    connection.execute("SELECT fencewatch.close_notice('oncall', 0, true, NULL, %s)", [json.dumps(lines)])
    assert stored_rows(connection, "notice", "channel", "job_type", "state") == {
        ("other", "no_worker", "trouble"),
        ("oncall", "no_beat", "trouble"),
        ("oncall", "no_worker", "unknown"),
        ("oncall", "test.job", "unknown"),
    }


# ---------------------------------------------------------------------------------------------------------------------
# Channels in the file
# ---------------------------------------------------------------------------------------------------------------------
def test_a_channel_that_is_no_longer_in_the_file_is_deleted_after_an_hour_and_has_no_error(connection: Any) -> None:
    fails = {"failing_since": DAY, "failure": "refused"}
    replace_channels(
        connection,
        {"channel": "named", "named_at": minutes(11), **fails},
        {"channel": "named-just-now", "named_at": minutes(9)},
        {"channel": "unreadable", "named_at": minutes(9), **fails, "failure": "BadNotices"},
        {"channel": "left", "named_at": minutes(50), **fails},
        {"channel": "gone", "named_at": HOUR, **fails},
    )
    replace_rows(connection, "notice", *({**NOTICE, "channel": channel} for channel in ("named", "left", "gone")))
    connection.execute("SELECT fencewatch.keep_channels(%s)", [["named", "named-just-now", "unreadable"]])
    assert stored_rows(connection, "notice_channel", "channel", "named_at >= now()", "failure") == {
        ("named", True, "refused"),
        ("named-just-now", False, None),  # this time is updated only every ten minutes
        ("unreadable", False, None),
        ("left", False, None),
    }
    assert stored_rows(connection, "notice", "channel") == {("named",), ("left",)}


def test_an_invalid_file_is_shown_as_the_error_of_every_channel(connection: Any) -> None:
    replace_channels(
        connection, {"channel": "other", "failing_since": DAY, "failure": "refused"}, {"channel": "oncall"}
    )
    connection.execute("SELECT fencewatch.keep_channels(NULL)")
    assert stored_rows(connection, "notice_channel", "channel", "failing_since >= now()", "failure") == {
        ("other", False, "BadNotices"),
        ("oncall", True, "BadNotices"),
    }
