"""The keeper deletes old sessions, form tokens, taken causes and batches that nobody started. The others stay."""

from typing import Any

import pytest

from fencewatch.workitems.features.retention import tasks
from tests.factories.batches import preview, start
from tests.factories.items import parked

SESSIONS = (
    "INSERT INTO django_session SELECT 'session-' || n, '', clock_timestamp() + %s::interval"
    " FROM generate_series(1, %s) n"
)
TOKENS = (
    "INSERT INTO action_token (token, user_id, verb, input_hash, at)"
    " SELECT gen_random_uuid(), 1, 'revoke', '', clock_timestamp() - %s::interval FROM generate_series(1, %s)"
)


def count_rows(superuser: Any) -> tuple[int, int]:
    found = superuser.execute("SELECT (SELECT count(*) FROM django_session), (SELECT count(*) FROM action_token)")
    return tuple(found.fetchone())


def test_ended_sessions_and_old_form_tokens_are_removed_and_no_others(superuser: Any) -> None:
    superuser.execute(SESSIONS, ["-1 second", 30])
    superuser.execute("INSERT INTO django_session VALUES ('lives', '', clock_timestamp() + interval '1 minute')")
    superuser.execute(TOKENS, ["8 days", 30])
    superuser.execute(TOKENS, ["6 days", 2])
    tasks.forget()
    assert count_rows(superuser) == (1, 2)


def test_a_cause_that_was_taken_a_week_ago_is_forgotten(superuser: Any) -> None:
    superuser.execute(
        "INSERT INTO taken_cause (person, job_type, state, because, fault, note, taken_at)"
        " SELECT days, 'test.job', 'unknown', '-', '', '', clock_timestamp() - make_interval(days => days)"
        " FROM unnest('{6, 8}'::int[]) days"
    )
    superuser.execute("BEGIN; SET LOCAL ROLE fencewatch_keeping")
    assert superuser.execute("DELETE FROM taken_cause").rowcount == 1, "the keeper's role cannot remove a younger one"
    superuser.execute("ROLLBACK")
    tasks.forget()
    assert superuser.execute("SELECT person FROM taken_cause").fetchall() == [(6,)]


def test_the_keepers_role_cannot_remove_a_younger_token(superuser: Any) -> None:
    superuser.execute(TOKENS, ["8 days", 2])
    superuser.execute(TOKENS, ["6 days", 3])
    superuser.execute("SET ROLE fencewatch_keeping")
    removed = superuser.execute("DELETE FROM action_token").rowcount
    superuser.execute("RESET ROLE")
    assert (removed, count_rows(superuser)) == (2, (0, 3))


def test_each_run_removes_a_limited_number_of_rows(superuser: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tasks, "FORGET_ROWS", 10)
    monkeypatch.setattr(tasks, "FORGET_ROUNDS", 2)
    superuser.execute(TOKENS, ["8 days", 25])
    tasks.forget()
    assert count_rows(superuser) == (0, 5)
    tasks.forget()
    assert count_rows(superuser) == (0, 0)


def test_the_oldest_tokens_are_found_by_an_index(superuser: Any) -> None:
    superuser.execute(TOKENS, ["1 day", 20_000])
    superuser.execute("ANALYZE action_token")
    plan = superuser.execute(
        "EXPLAIN SELECT e.token FROM action_token e WHERE e.at < (SELECT clock_timestamp()) - interval '7 days'"
        " ORDER BY e.at LIMIT 1000 FOR UPDATE SKIP LOCKED"
    ).fetchall()
    assert "action_token_at" in str(plan)


def test_a_batch_that_nobody_started_within_a_day_is_removed(
    ada: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    digests = [parked(tenants[0]).op_digest]
    old, started, new = (preview(ada, "redrive", digests) for _ in range(3))
    start(ada, started)
    superuser.execute("UPDATE batch SET made_at = made_at - interval '25 hours' WHERE batch_id <> %s", [new])
    tasks.forget()
    left = {batch for (batch,) in superuser.execute("SELECT batch_id FROM batch JOIN batch_item USING (batch_id)")}
    assert left == {started, new}
    assert old not in left


def test_a_batch_is_removed_ninety_days_after_its_end(ada: Any, tenants: tuple[str, str], superuser: Any) -> None:
    digests = [parked(tenants[0]).op_digest]
    ended, paused = (preview(ada, "redrive", digests) for _ in range(2))
    for batch in (ended, paused):
        start(ada, batch)
    superuser.execute("UPDATE batch SET made_at = made_at - interval '91 days', stage = 'paused'")
    superuser.execute(
        "UPDATE batch SET stage = 'ended', ended_as = 'finished', ended_at = made_at WHERE batch_id = %s", [ended]
    )
    tasks.forget()
    assert superuser.execute("SELECT batch_id FROM batch").fetchall() == [(paused,)]
