"""Drafts of profiles, on many kinds of tables. Rows are numbered as in queues.py."""

import re
from collections import Counter
from pathlib import Path
from typing import Any

import pytest

from fencewatch.workitems.mirror.profiles.drafting import sample
from fencewatch.workitems.mirror.profiles.drafting.draft import Draft, draft_of
from fencewatch.workitems.mirror.profiles.drafting.roles import likely_tables
from fencewatch.workitems.mirror.table.catalog import find
from fencewatch.workitems.mirror.table.connection import Source
from fencewatch.workitems.mirror.table.rows import look_up
from fencewatch.workitems.mirror.table.table import Table
from fencewatch.workitems.mirror.writing import changes
from tests.mirror.profiles.drafts import uncommented
from tests.mirror.queues import EARLIER, LATER, LETTERS, MAILS, QUEUES, TRUTH
from tests.mirror.team import Team

NOW_S, EARLIER_S = "extract(epoch FROM now())", f"extract(epoch FROM {EARLIER})"
# For each shape of table: its columns after the id, its rows, and the states that a draft should give those rows.
SHAPES = {
    "times instead of a state": (
        "locked_at timestamp, failed_at timestamp, run_at timestamp, attempts int, body text, locked_by text",
        f"(1, NULL, NULL), (2, now(), NULL), (3, {EARLIER}, NULL), (4, NULL, now())",
        "queued claimed stalled dead",
    ),
    "reserved in Unix seconds": (
        "reserved_at int, available_at int NOT NULL DEFAULT 0, attempts smallint NOT NULL DEFAULT 1, payload text",
        f"(1, NULL), (2, {NOW_S}), (3, {EARLIER_S})",
        "queued claimed stalled",
    ),
    "flags and milliseconds": (
        '"isProcessed" bool NOT NULL, "lockedUntil" bigint NOT NULL, "retriesLeft" int NOT NULL',
        f"(1, false, 0, 3), (3, false, {EARLIER_S} * 1000, 0), (4, false, 0, 0), (5, true, 0, 0)",
        "queued stalled dead succeeded",
    ),
    "an enum, and a time that final states need": (
        (
            "state phase NOT NULL, finalized_at timestamptz, attempt int NOT NULL DEFAULT 3, worker text NOT NULL DEFAULT 'M',"
            f" max_attempts int NOT NULL DEFAULT 3, attempted_at timestamptz DEFAULT {EARLIER}, CHECK (worker <> ''),"
            " CHECK ((finalized_at IS NOT NULL) = (state IN ('cancelled', 'completed', 'discarded')))"
        ),
        "(1, 'retryable', NULL), (3, 'executing', NULL), (4, 'discarded', now()), (7, 'cancelled', now())",
        "queued stalled dead failed_terminal",
    ),
    "failed is retried up to a limit": (
        (
            "status varchar(9) DEFAULT 'NEW', retry_count int, max_retries int DEFAULT 3);"
            " CREATE INDEX ON jobs (id) WHERE status IN ('NEW', 'FAILED'"
        ),
        "(1, 'FAILED', 1), (4, 'FAILED', 3), (5, 'SENT', 3)",
        "queued dead succeeded",
    ),
    "failed beside dead, and times as text": (
        "status text, next_attempt_at text",
        "(0, 'pending', NULL), (1, 'failed', '2020-01-01T00:00:00Z'), (4, 'dead_letter', '')",
        "queued queued dead",
    ),
    "one time for due and lease": (
        "vt timestamptz NOT NULL, read_ct int NOT NULL, message jsonb",
        f"(1, {LATER}, 0), (2, {LATER}, 1)",
        "queued claimed",
    ),
    "pending while hidden": (
        "status text CHECK (status IN ('pending', 'done')), visible_at timestamptz NOT NULL",
        f"(1, 'pending', now()), (2, 'pending', {LATER})",
        "queued claimed",
    ),
    "processed with an error": (
        "processed_on_utc timestamptz, error text, content jsonb",
        "(1, NULL, NULL), (4, now(), 'no'), (5, now(), NULL)",
        "queued dead succeeded",
    ),
    "deleted when done, with a delay": ("runnable_from timestamptz, payload text", f"(1, {LATER})", "queued"),
    "dispatched before it is finished": (
        "dispatched_at timestamptz, finished_at timestamptz, run_at timestamptz",
        f"(1, now(), NULL, {LATER}), (5, now(), now(), now())",
        "queued succeeded",
    ),
    "held without a lease": ("in_flight bool, retries_left int", "(1, false, 1), (3, true, 1)", "queued stalled"),
    "sent by its producer": ("sent_at timestamptz DEFAULT now(), run_at timestamptz", "(1)", "queued"),
    "zero for not yet": (
        "sent_at bigint, run_at bigint",
        f"(0, NULL), (1, 0), (5, {NOW_S})",
        "queued queued succeeded",
    ),
    "processed when it is given up": (
        "processed_at timestamptz, dead_at timestamptz, attempts int",
        "(4, now(), now()), (5, now(), NULL)",
        "dead succeeded",
    ),
    "a flag beside the end": (
        "completed_at timestamptz, success bool",
        "(1, NULL, NULL), (4, now(), false), (5, now(), true)",
        "queued dead succeeded",
    ),
    "a flag beside the status": (
        "status text, success bool",
        "(1, 'new', NULL), (4, 'finished', false), (5, 'finished', true)",
        "queued dead succeeded",
    ),
    "numbers that a comment explains": (
        "status smallint); COMMENT ON COLUMN jobs.status IS '0=pending, 1=done, -1=failed'; SELECT (1",
        "(1, 0), (4, -1), (5, 1)",
        "queued dead succeeded",
    ),
}


def drafted(source: Source, **options: Any) -> Draft:
    return draft_of(source, find(source, likely_tables(source)[0]), **options)


def try_lists(team: Team, source: Source, table: Table) -> None:
    """Apply each SET list under [write] to all unfinished rows, and check each changed row as an action does."""
    key = table.values["key"]
    keys = [one for (one,) in team.run(f"SELECT {key} FROM {table.name} t WHERE {table.unfinished}")]
    assert keys
    assert table.profile.write
    for name in (one for one in ("park", "requeue", "park", "succeed") if one in table.profile.write):
        before = look_up(source, table, keys)
        team.run(f"UPDATE {table.name} t SET {table.profile.write[name]} WHERE {table.unfinished}")
        for old, new in zip(before, look_up(source, table, keys), strict=True):
            changes.check(table, name, old, new, {})


@pytest.mark.parametrize("kind", QUEUES)
def test_a_draft_reads_each_queue_and_its_park_and_requeue_suit_the_workers_claim(
    team: Team, source_at, tmp_path: Path, kind: str
) -> None:
    queue = QUEUES[kind]
    queue.create(team)
    source = source_at(team.url + queue.url_query)
    draft = drafted(source, **queue.options)
    truth = TRUTH | {5: "succeeded"} | ({2: "queued", 3: "queued"} if queue is LETTERS else {})
    assert Counter(draft.counts) == Counter(truth[row] for row in queue.rows)
    assert queue is not LETTERS or "none will show as stalled" in str(draft.doubts)
    assert "updated_at" in draft.profile.read
    table = uncommented(source, draft, tmp_path)
    for name in (one for one in ("park", "requeue") if one in table.profile.write):
        team.run(f"UPDATE {table.name} t SET {table.profile.write[name]} WHERE id = 1")
        assert (queue.claim(team, 1) is None) == (name == "park")
    try_lists(team, source, table)


@pytest.mark.parametrize("shape", SHAPES)
def test_a_draft_reads_and_writes_common_table_shapes(team: Team, source: Source, tmp_path: Path, shape: str) -> None:
    columns, rows, states = SHAPES[shape]
    team.run(
        "DROP TABLE work_item; SET TimeZone = UTC;"
        " CREATE TYPE phase AS ENUM ('available', 'retryable', 'executing', 'completed', 'discarded', 'cancelled');"
        f" CREATE TABLE jobs (id int PRIMARY KEY, {columns}); INSERT INTO jobs VALUES {rows}"
    )
    draft = drafted(source)
    assert Counter(draft.counts) == Counter(states.split())
    try_lists(team, source, uncommented(source, draft, tmp_path))


@pytest.mark.parametrize(("of_type", "value"), [("int", "2"), ("step", "2"), ("text", "E'it''s\\n[write]\\x01\\\\'")])
def test_a_draft_lists_unknown_state_values_and_quotes_odd_names(
    team: Team, source: Source, tmp_path: Path, of_type: str, value: str
) -> None:
    team.run("CREATE DOMAIN step AS int CHECK (VALUE IN (-1, 0, 2))")
    table = '"job\'s ""%s"""'
    team.run(
        f'DROP TABLE work_item; CREATE TABLE {table} ("i\\d""" int PRIMARY KEY, "\'""""\nstatus" {of_type} DEFAULT 0,'
        f" completed_at timestamptz, lock_version int); INSERT INTO {table} VALUES (1, {value}, now())"
    )
    draft = drafted(source)
    assert +Counter(draft.counts) == {"not understood": 1}
    assert re.search("are not understood: .*(2|write)", draft.doubts[0], re.DOTALL)
    profile = uncommented(source, draft, tmp_path).profile
    assert not {"succeed", "fence", "claim"} & {*profile.write, *profile.read}


@pytest.mark.parametrize(("tried", "limit"), [("now()", None), ("now() - interval '1 day'", "7")])
def test_a_draft_infers_max_attempts_only_from_an_idle_row(
    team: Team, source: Source, tried: str, limit: str | None
) -> None:
    team.run(
        "DROP TABLE work_item; CREATE TABLE jobs (id int PRIMARY KEY, tries int, last_try timestamptz, sent bool);"
        f" INSERT INTO jobs VALUES (1, 7, {tried}, false), (5, 1, now(), true)"
    )
    draft = drafted(source)
    assert (draft.profile.read.get("max_attempts"), "park" in draft.profile.write) == (limit, bool(limit))
    assert "depend on last_try" in str(draft.doubts)


@pytest.mark.parametrize(("of_type", "is_due"), [("timestamptz", True), ("timestamp", False)])
def test_a_draft_takes_a_future_start_time_as_the_due_time_only_if_it_has_a_zone(
    team: Team, source: Source, of_type: str, is_due: bool
) -> None:
    team.run(
        f"DROP TABLE work_item; CREATE TABLE jobs (id int PRIMARY KEY, status text, start_time {of_type});"
        " INSERT INTO jobs VALUES (1, 'new', now() + interval '9 hours')"
    )
    assert ("start_time" in drafted(source).profile.read["claimable"]) == is_due


def test_a_large_table_is_sampled_with_its_newest_rows(team: Team, source: Source, monkeypatch) -> None:
    monkeypatch.setattr(sample, "WHOLE_PAGES", 20)
    monkeypatch.setattr(sample, "SAMPLE_PAGES", 8)
    MAILS.create(team)
    team.run(
        "TRUNCATE mails; INSERT INTO mails (id, status) SELECT generate_series(1, 9000), 'done' UNION ALL SELECT 0, 'failed'"
    )
    draft = drafted(source)
    assert (draft.is_sample, draft.counts["dead"], 0 < draft.counts["succeeded"] < 3000) == (True, 1, True)


def test_a_draft_asks_about_an_unused_flag_and_an_unclear_time_unit(team: Team, source: Source) -> None:
    team.run(f"""DROP TABLE work_item; CREATE TABLE jobs (id int PRIMARY KEY, status bool, attempts int, run_at bigint);
                 INSERT INTO jobs (id, run_at) VALUES (1, {NOW_S}), (2, {2**63 - 1})""")
    doubts = str(drafted(source).doubts)
    assert ("If status marks a success" in doubts, "Check its unit" in doubts) == (True, True)


@pytest.mark.parametrize(
    ("column", "value", "key"),
    [
        ("result_code text", "'card_declined'", "outcome_code"),
        ("result_code int", "NULL", "outcome_code"),
        ("result_code text", "'no mailbox ann@example.com'", "error"),
        ("result_code text", "NULL", "error"),
        ("traceback text", "NULL", "error"),
    ],
)
def test_a_column_that_may_hold_free_text_is_drafted_as_the_error(
    team: Team, source: Source, column, value, key
) -> None:
    team.run(f"CREATE TABLE jobs (id int PRIMARY KEY, status text, {column})")
    team.run(f"INSERT INTO jobs VALUES (1, 'failed', {value})")
    read = draft_of(source, find(source, "jobs", time_zone="")).profile.read
    assert [name for name, sql in read.items() if sql == column.split()[0]] == [key]
