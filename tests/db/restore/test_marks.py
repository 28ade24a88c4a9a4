"""High-water marks: their file, what they prove, and what must not suspend a database."""

import json
import logging
import os
import re
import shutil
from importlib import import_module
from pathlib import Path
from typing import Any

import pytest
from django.db import connections, transaction
from django.test.utils import CaptureQueriesContext

from fencewatch.workitems.db.restore import mark_file, marks
from fencewatch.workitems.db.restore.mark_file import MarkFile
from fencewatch.workitems.features.restores import epochs
from fencewatch.workitems.protocol.writes import Verb
from tests.factories.items import add_job_type, claim_one, enqueue, guard_off, write_all
from tests.factories.restores import restore, suspend

MIGRATION = "fencewatch.workitems.migrations.0006_epochs"


@pytest.fixture
def file(tenants: tuple[str, str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The file after a claim."""
    monkeypatch.setenv("FENCEWATCH_MARK_FILE", str(tmp_path / "fencewatch.mark"))
    add_job_type()
    enqueue(tenants[0])
    claim_one()
    return tmp_path / "fencewatch.mark"


def new_process(using: str = "worker", **options: Any) -> str | None:
    marks.forget()
    return marks.check_in(using=using, **options)


def go_back(superuser: Any) -> None:
    superuser.execute("UPDATE server_run SET serial = serial - 1")


def test_the_file_lies_beside_the_environment_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    assert (mark_file.path(), "FENCEWATCH_MARK_FILE" in MarkFile("", creates=True).error) == (None, True)
    (tmp_path / "fencewatch.env").touch()
    assert (MarkFile("", creates=True).error, (tmp_path / "fencewatch.mark").exists()) == ("", True)
    (tmp_path / "staging.env").touch()
    monkeypatch.setenv("FENCEWATCH_ENV_FILE", "staging.env")
    assert mark_file.path() == tmp_path / "staging.mark"


def test_a_missing_file_is_created_and_stops_nothing(file: Path) -> None:
    file.unlink()
    assert (new_process(), file.stat().st_size) == (None, mark_file.LINE_BYTES)


def test_the_file_has_no_identifiers_and_does_not_grow(file: Path, tenants: tuple[str, str]) -> None:
    enqueue(tenants[0], "canary")
    claim_one()
    new_process()
    assert file.stat().st_size == mark_file.LINE_BYTES
    assert "canary" not in file.read_text()
    assert tenants[0] not in file.read_text()


@pytest.mark.parametrize("using", ["worker", "keeper", "reconciler", "intake", "default"])
def test_each_process_suspends_a_database_that_is_behind_the_file(using: str, file: Path, superuser: Any) -> None:
    before = file.read_bytes()
    go_back(superuser)
    assert new_process(using, advance=using != "default") == "went_back"
    assert file.read_bytes() == before
    file.unlink()
    assert new_process() == "went_back"
    assert superuser.execute("SELECT count(*) FROM audit_entry WHERE verb = 'suspend'").fetchone() == (1,)


@pytest.mark.parametrize(
    "saved",
    [
        lambda text: text.rstrip(),
        lambda text: text.replace(b"\n", b"\r\n"),
        lambda text: b"\xef\xbb\xbf" + text,
        lambda text: b"\0" * 700 + b"\n\n" + text + b"# a note",
    ],
    ids=["spaces cut", "CRLF", "BOM", "among other lines"],
)
def test_a_file_that_an_editor_has_saved_still_counts(saved: Any, file: Path, superuser: Any) -> None:
    file.write_bytes(saved(file.read_bytes()))
    assert new_process() is None
    assert new_process() is None
    file.write_bytes(saved(file.read_bytes()))
    go_back(superuser)
    assert new_process() == "went_back"


def test_a_damaged_or_made_up_mark_stops_nothing(file: Path) -> None:
    words = file.read_text().split(" ")
    words[3] = "999"
    file.write_text(" ".join(words))
    assert new_process() is None
    file.write_bytes(bytes(range(256)) * 9)
    assert new_process() is None


def test_a_file_that_cannot_be_written_is_logged_once_and_stops_nothing(
    file: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setenv("FENCEWATCH_MARK_FILE", str(file.parent / "missing/fencewatch.mark"))
    with caplog.at_level(logging.WARNING):
        assert [marks.check_in(using="worker", force=True) for _ in range(2)] == [None, None]
    assert caplog.text.count("cannot be written: No such file or directory") == 1


def test_a_server_that_does_not_tell_where_its_recovery_ended_gives_out_marks(database: Any, superuser: Any) -> None:
    superuser.execute("REVOKE ALL ON FUNCTION pg_last_wal_replay_lsn FROM PUBLIC")
    assert new_process() is None
    assert superuser.execute("SELECT serial FROM server_run").fetchall() == [(1,)]


def test_an_old_snapshot_is_not_taken_for_a_restore(file: Path, tenants: tuple[str, str]) -> None:
    with transaction.atomic(using="keeper"), connections["keeper"].cursor() as cursor:
        cursor.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
        cursor.execute("SELECT fencewatch.suspension()")
        assert marks.check_in(using="worker", force=True) is None
        assert marks.check_in(using="keeper", force=True) is None


def test_marks_of_the_lost_time_do_not_suspend_the_new_epoch(file: Path, superuser: Any) -> None:
    lost = file.read_bytes()
    go_back(superuser)
    assert new_process() == "went_back"
    restore()
    file.write_bytes(lost)  # another host
    assert new_process() is None


def test_a_mark_that_turns_up_later_refutes_a_proof(file: Path, superuser: Any) -> None:
    ahead = file.read_bytes()
    file.unlink()
    marks.forget()
    go_back(superuser)
    restore(kind="proved")
    file.write_bytes(ahead)
    assert new_process() == "went_back"


def test_a_backup_from_before_the_first_epoch_is_noticed_after_its_migration(
    file: Path, tenants: tuple[str, str], superuser: Any
) -> None:
    (first_epoch,) = re.findall(r"INSERT INTO epoch.*?;", import_module(MIGRATION).TABLES, re.DOTALL)
    for expected in (None, "went_back"):
        superuser.execute(f"DELETE FROM epoch; DELETE FROM server_run; {first_epoch}")
        assert new_process() == expected


def test_the_original_is_suspended_once_its_workers_have_served_a_restored_copy(file: Path, superuser: Any) -> None:
    restore()
    superuser.execute("DELETE FROM server_run WHERE epoch = 2; DELETE FROM epoch WHERE number = 2")
    superuser.execute("SELECT write_epoch_base()")
    assert new_process() == "went_back"


@pytest.mark.parametrize(("minutes_behind", "expected"), [(1, None), (10, "went_back")])
def test_a_server_that_was_minutes_behind_when_it_started_is_no_standby(
    minutes_behind: int, expected: str | None, file: Path, superuser: Any
) -> None:
    """A backup is recovered beside the primary, whose workers go on until they are switched over."""
    (mark,) = MarkFile(file.read_text().split()[0], creates=False).marks
    superuser.execute(
        "UPDATE server_run SET serial = 0, seen_at = pg_postmaster_start_time() - make_interval(mins => %s)",
        [minutes_behind],
    )
    superuser.execute(
        "CREATE OR REPLACE FUNCTION timeline() RETURNS bigint LANGUAGE sql VOLATILE PARALLEL SAFE RETURN 2::bigint"
    )
    asked = "SELECT suspension FROM check_in(%s, NULL)"
    assert superuser.execute(asked, [json.dumps([mark._asdict()])]).fetchone() == (expected,)


def lose_the_claim(superuser: Any, file: Path) -> None:
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET fence = 0")


def lose_the_item(superuser: Any, file: Path) -> None:
    with guard_off(superuser):
        superuser.execute("DELETE FROM work_item")


def copy_the_file(superuser: Any, file: Path) -> None:
    os.replace(shutil.copy(file, file.with_name("copy")), file)


def restore_the_file_in_place(superuser: Any, file: Path) -> None:
    *words, written = file.read_text().split()
    file.write_text(" ".join([*words, str(int(written) - 86_400)]))


def work_on_another_host(superuser: Any, file: Path) -> None:
    superuser.execute("SELECT check_in('[]', 'another host')")
    new_process()


@pytest.mark.parametrize(
    ("change", "why"),
    [
        (lambda superuser, file: None, ""),
        (lambda superuser, file: file.unlink(), "no high-water mark"),
        (lambda superuser, file: superuser.execute("UPDATE server_run SET serial = 99"), "not at the same point"),
        (lose_the_claim, "not at the same point"),
        (lose_the_item, "not at the same point"),
        (copy_the_file, "other hosts"),
        (restore_the_file_in_place, "is a copy"),
        (work_on_another_host, "other hosts"),
        (
            lambda superuser, file: enqueue(next(iter(superuser.execute("TABLE tenant")))[0], "x", job_type="legacy"),
            "foreign",
        ),
    ],
)
def test_only_the_original_and_only_mark_proves_that_nothing_was_lost(
    change: Any, why: str, file: Path, superuser: Any
) -> None:
    change(superuser, file)
    suspend(superuser, "other_database")
    found = epochs.why_unproved()
    assert why in found
    assert bool(why) == bool(found)


@pytest.mark.parametrize("checks_in", [True, False])
def test_a_worker_with_an_older_mark_does_not_set_the_file_back(
    checks_in: bool, file: Path, tenants: tuple[str, str], superuser: Any
) -> None:
    """A worker ends its last item while a dump is made, and another worker does what the dump lacks."""
    enqueue(tenants[0], "slow")
    slow = claim_one()
    marks.check_in(using="worker", force=True)
    dumped = superuser.execute("SELECT max(serial) FROM server_run").fetchone()
    ((known, _),) = marks._by_connection.values()
    own_mark = known.mark
    enqueue(tenants[0], "lost")
    claim_one()
    if checks_in:
        marks.check_in(using="worker", force=True)
    known.mark = own_mark
    write_all(Verb.BEGIN, [slow])
    superuser.execute("UPDATE server_run SET serial = %s", dumped)
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET fence = 0 WHERE operation_id = 'lost'")
    suspend(superuser, "other_database")
    assert "not at the same point" in epochs.why_unproved()


def test_a_repeated_check_in_is_one_statement_and_notices_a_restore(
    file: Path, superuser: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(marks, "CHECK_IN_SECONDS", 0.0)
    with CaptureQueriesContext(connections["worker"]) as statements:
        assert marks.check_in(using="worker") is None
    assert len(statements) == 1
    go_back(superuser)
    assert marks.check_in(using="worker") == "went_back"


def test_a_connection_that_now_shows_another_installation_gets_that_ones_marks(
    file: Path, superuser: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(marks, "CHECK_IN_SECONDS", 0.0)
    superuser.execute("UPDATE epoch SET installation = gen_random_uuid()")
    assert marks.check_in(using="keeper") is None
    go_back(superuser)
    assert marks.check_in(using="worker") == "went_back"
