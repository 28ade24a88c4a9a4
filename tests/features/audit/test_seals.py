"""The audit log: nobody can change it, only auditors read it, and its seals show every manipulation."""

import contextlib
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psycopg
import pytest
from django.core.management import CommandError
from django.db import DatabaseError, connections

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems.db.tenancy import add_tenant, take_right
from fencewatch.workitems.features.audit import seals
from tests.factories.audit_log import TABLES, add_entries, as_superuser_without_guards, cut_off_tail, run_command
from tests.factories.people import add_person
from tests.fixtures.cluster import Cluster, Database, point_aliases_at


def make_log() -> list[seals.Checkpoint]:
    """Make three seals over eight entries. Returns their checkpoints."""
    published = []
    for count in (1, 2, 4):
        add_entries(count)
        if count == 1:
            take_right(role="viewer", verb="test_verb", reason="again")
            count += 1
        assert seals.seal() == count
        newest = seals.checkpoint()
        assert newest is not None
        published.append(newest)
    return published


@pytest.fixture
def log(database: Any) -> list[seals.Checkpoint]:
    return make_log()


@pytest.fixture(scope="module")
def unchanged_log(cluster: Cluster) -> Iterator[Database]:
    """One log for all tests that cannot change it."""
    with cluster.database() as made:
        make_log()
        yield made


def sentences(checkpoints: list[seals.Checkpoint] | None = None) -> list[str]:
    return [fault.sentence for fault in seals.verify(checkpoints=checkpoints or ()).faults]


def test_an_empty_log_has_no_fault_and_no_checkpoint(database: Any) -> None:
    found = seals.verify()
    assert (found.is_whole, found.entries, found.seals, found.unsealed) == (True, 0, 0, 0)
    assert seals.checkpoint() is None
    assert seals.seal() == 0


def test_an_unchanged_log_has_no_fault_and_fits_its_checkpoints(log: list[seals.Checkpoint]) -> None:
    found = seals.verify(checkpoints=log)
    assert (found.faults, found.entries, found.seals, found.unsealed, found.checkpoints) == ((), 8, 3, 0, 3)
    add_entries()
    found = seals.verify(checkpoints=log)
    assert (found.is_whole, found.unsealed) == (True, 1)
    assert found.lag_seconds >= 0


ALTERED = {
    "verb": "'other'",
    "outcome": "'refused'",
    "outcome_reason": "'why'",
    "actor": "7",
    "actor_rights": "'{auditor}'",
    "os_user": "'somebody'",
    "db_role": "'other'",
    "at": "at - interval '1 microsecond'",
    "xid": "'3'",
    "subject": "subject || '{\"x\": 1}'",
    "tenant_digest": "sha256('')",
    "op_digest": "sha256('')",
    "state_before": "'queued'",
    "state_after": "'queued'",
    "fence_before": "1",
    "fence_after": "1",
    "second_person": "2",
    "batch": "gen_random_uuid()",
    "request_id": "'r'",
    "software_version": "'v'",
    "text_hash": "sha256('')",
}


@pytest.mark.parametrize("column", ALTERED)
def test_an_altered_entry_is_named_with_its_seal(log: list[seals.Checkpoint], superuser: Any, column: str) -> None:
    as_superuser_without_guards(superuser, f"UPDATE audit_entry SET {column} = {ALTERED[column]} WHERE entry_id = 4")
    assert sentences() == ["entry 4 was altered after it was sealed by seal 2"]


def test_every_column_of_an_entry_is_part_of_its_leaf(superuser: Any) -> None:
    columns = superuser.execute(
        "SELECT attname FROM pg_attribute WHERE attrelid = 'audit_entry'::regclass AND attnum > 0 AND NOT attisdropped"
    ).fetchall()
    assert {name for (name,) in columns} == {*ALTERED, "entry_id", "job_type"}  # that one only serves a filter


def test_a_change_by_the_owner_without_triggers_is_found(log: list[seals.Checkpoint], database: Any) -> None:
    with connections["owner"].cursor() as cursor:
        cursor.execute("UPDATE audit_entry SET outcome = 'refused' WHERE entry_id = 4")
        assert cursor.rowcount == 0
        cursor.execute("ALTER TABLE audit_entry DISABLE TRIGGER USER")
        cursor.execute("ALTER TABLE audit_entry NO FORCE ROW LEVEL SECURITY")
        cursor.execute("UPDATE audit_entry SET outcome = 'refused' WHERE entry_id = 4")
        assert cursor.rowcount == 1
    assert sentences() == ["entry 4 was altered after it was sealed by seal 2"]


@pytest.mark.parametrize(
    ("statement", "expected"),
    [
        ("DELETE FROM audit_entry WHERE entry_id = 4", "entry 4 was removed after it was sealed by seal 2"),
        (
            (
                "ALTER TABLE audit_entry DROP CONSTRAINT audit_entry_pkey CASCADE, ALTER entry_id DROP IDENTITY;"
                " UPDATE audit_entry SET entry_id = 9 - entry_id WHERE entry_id IN (4, 5)"
            ),
            "entry 4 was altered after it was sealed by seal 2",
        ),
        (
            "UPDATE audit_text SET reason = 'never' WHERE entry_id = 4",
            "the reason or the evidence of entry 4 was altered",
        ),
        (
            "UPDATE audit_text SET evidence = 'x' WHERE entry_id = 4",
            "the reason or the evidence of entry 4 was altered",
        ),
        ("DELETE FROM audit_leaf WHERE entry_id = 3", "a leaf of seal 2 is missing, before entry 4"),
        ("UPDATE audit_leaf SET place = 6 - place WHERE seal_id = 2", "leaves of seal 2 are not the ones"),
        ("DELETE FROM audit_seal WHERE seal_id = 2", "seal 2 is missing"),
        ("UPDATE audit_seal SET root = sha256('') WHERE seal_id = 2", "seal 2 does not follow"),
        ("UPDATE audit_seal SET entries_total = 9 WHERE seal_id = 2", "seal 2 does not follow"),
        (
            "DELETE FROM audit_leaf WHERE seal_id = 2",
            "the leaves of seal 2 are not the ones that it sealed: 0 of 2",
        ),
        (
            "INSERT INTO audit_entry (entry_id, verb, outcome) OVERRIDING SYSTEM VALUE VALUES (99, 'x', 'applied')",
            "entry 99 is not sealed and does not wait for a seal",
        ),
    ],
)
def test_every_removed_moved_or_added_row_is_found(
    log: list[seals.Checkpoint], superuser: Any, statement: str, expected: str
) -> None:
    as_superuser_without_guards(superuser, statement)
    assert any(expected in sentence for sentence in sentences()), sentences()


def test_erased_text_is_no_fault(log: list[seals.Checkpoint], superuser: Any) -> None:
    as_superuser_without_guards(superuser, "DELETE FROM audit_text WHERE entry_id = 4")
    assert sentences(log) == []


def test_only_a_published_checkpoint_shows_that_the_end_was_cut(log: list[seals.Checkpoint], superuser: Any) -> None:
    cut_off_tail(superuser)
    assert sentences() == []
    assert sentences(log[:2]) == []
    assert sentences(log) == ["seal 3 was published and is gone: the end of the log was cut"]


def test_a_published_checkpoint_shows_that_the_end_was_rewritten(log: list[seals.Checkpoint], superuser: Any) -> None:
    cut_off_tail(superuser)
    superuser.execute("ALTER TABLE audit_entry ALTER entry_id RESTART WITH 5")
    add_entries(4)
    assert seals.seal() == 4
    newest = seals.checkpoint()
    assert newest is not None
    assert (newest.seal_id, newest.entries_total) == (log[-1].seal_id, log[-1].entries_total)
    assert sentences() == []
    assert sentences(log) == ["seal 3 differs from the published one: history was rewritten"]


def entry_of_an_open_transaction(superuser: Any, database: Any) -> Any:
    """Open a connection with an uncommitted entry, whose number is lower than those of all later entries."""
    connection = psycopg.connect(database.url("FENCEWATCH_OWNER_DATABASE_URL"))
    connection.execute("SET ROLE fencewatch_owner")
    connection.execute("SELECT fencewatch.enter('slow', 'applied')")
    return connection


def test_entries_of_a_slow_transaction_are_in_the_next_seal(superuser: Any, database: Any) -> None:
    slow = entry_of_an_open_transaction(superuser, database)
    add_entries(2)
    assert seals.seal() == 0  # later entries wait for the open transaction too
    slow.commit()
    slow.close()
    add_entries(1)
    assert seals.seal() == 4
    early = entry_of_an_open_transaction(superuser, database)
    early.rollback()
    early.close()
    add_entries(2)  # the right exists already, so this writes one entry
    assert seals.seal() == 1
    found = seals.verify()
    assert (found.faults, found.entries, found.unsealed) == ((), 5, 0)


def test_simultaneous_sealers_seal_every_entry_once(database: Any, superuser: Any) -> None:
    done = threading.Event()
    failures: list[Exception] = []

    def guarded(work: Any) -> None:
        try:
            work()
        except Exception as error:  # noqa: BLE001 - the test compares it
            failures.append(error)
        finally:
            connections.close_all()

    def write() -> None:
        for number in range(25):
            add_tenant(tenant_id=f"{threading.get_ident()}-{number}")
            with connections["owner"].cursor() as cursor:
                cursor.execute("SELECT fencewatch.enter('test', 'applied', why => 'x')")

    def seal_until_done() -> None:
        while not done.is_set():
            seals.seal(limit=7)

    writers = [threading.Thread(target=guarded, args=[write]) for _ in range(4)]
    sealers = [threading.Thread(target=guarded, args=[seal_until_done]) for _ in range(2)]
    for thread in (*writers, *sealers):
        thread.start()
    for thread in writers:
        thread.join()
    done.set()
    for thread in sealers:
        thread.join()
    while seals.seal():
        pass
    assert failures == []
    found = seals.verify()
    (written,) = superuser.execute("SELECT count(*) FROM audit_entry").fetchone()
    assert written >= 100
    assert (found.faults, found.entries, found.unsealed) == ((), written, 0)


def test_entries_from_a_cluster_that_this_one_was_restored_from_are_sealed(superuser: Any) -> None:
    add_entries(3)
    as_superuser_without_guards(superuser, "UPDATE audit_entry SET xid = '99999999999' WHERE entry_id < 3")
    assert seals.seal() == 3
    assert sentences() == []


# ---------------------------------------------------------------------------------------------------------------
# The tree
# ---------------------------------------------------------------------------------------------------------------
def reference_root(leaves: list[bytes]) -> bytes:
    """The root as RFC 6962, section 2.1, defines it: split at the largest power of two below the size."""
    import hashlib

    if len(leaves) == 1:
        return leaves[0]
    split = 1
    while split * 2 < len(leaves):
        split *= 2
    return hashlib.sha256(b"\x01" + reference_root(leaves[:split]) + reference_root(leaves[split:])).digest()


def test_database_and_python_compute_the_root_of_rfc_6962(superuser: Any) -> None:
    for size in range(1, 41):
        leaves = [bytes([size, n]) * 16 for n in range(size)]
        tree = seals.Tree()
        for leaf in leaves:
            tree.add(leaf)
        (root,) = superuser.execute("SELECT fencewatch.merkle_root(%s)", [leaves]).fetchone()
        assert tree.root == bytes(root) == reference_root(leaves), size


@pytest.mark.parametrize("text", [None, "", "x", "é|,", "0" * 70_000])
def test_database_and_python_seal_a_field_in_the_same_way(superuser: Any, text: str | None) -> None:
    (sealed,) = superuser.execute("SELECT fencewatch.sealed_field(%s)", [text]).fetchone()
    (whole,) = superuser.execute("SELECT sha256('\\x00'::bytea || 'fencewatch/entry/1' || %s)", [sealed]).fetchone()
    assert seals.leaf_of([text]) == bytes(whole)


# ---------------------------------------------------------------------------------------------------------------
# Rights
# ---------------------------------------------------------------------------------------------------------------
@pytest.mark.parametrize("table", [*TABLES, "audit_unsealed"])
@pytest.mark.parametrize("alias", ["default", "accounts", "worker", "keeper", "owner"])
def test_no_role_can_change_or_remove_an_entry(unchanged_log: Database, alias: str, table: str) -> None:
    point_aliases_at(unchanged_log.name)
    before = unchanged_log.superuser.execute(f"SELECT * FROM {table} ORDER BY 1").fetchall()
    for statement in (f"UPDATE {table} SET entry_id = entry_id", f"DELETE FROM {table}", f"TRUNCATE {table} CASCADE"):
        with connections[alias].cursor() as cursor, contextlib.suppress(DatabaseError):
            cursor.execute(statement.replace("entry_id", "seal_id") if table == "audit_seal" else statement)
    assert unchanged_log.superuser.execute(f"SELECT * FROM {table} ORDER BY 1").fetchall() == before


@pytest.mark.parametrize("alias", ["default", "accounts", "worker"])
def test_only_the_keeper_can_seal(alias: str, database: Any) -> None:
    with connections[alias].cursor() as cursor, pytest.raises(DatabaseError, match="permission denied"):
        cursor.execute("SELECT fencewatch.seal(1)")


def test_a_seal_covers_1_to_100_000_entries(database: Any) -> None:
    for entries in (0, 100_001, None):
        with connections["keeper"].cursor() as cursor, pytest.raises(DatabaseError, match="1 to 100,000 entries"):
            cursor.execute("SELECT fencewatch.seal(%s)", [entries])


def read_by(person: Any) -> list[tuple[Any, ...]]:
    with operator_context(person.pk), connections["default"].cursor() as cursor:
        cursor.execute(
            "SELECT e.verb, t.reason FROM audit_entry e LEFT JOIN audit_text t USING (entry_id)"
            " WHERE e.verb ~ '^test' ORDER BY e.entry_id"
        )
        return cursor.fetchall()


def test_only_auditors_read_entries_and_only_those_of_their_tenants(tenants: tuple[str, str]) -> None:
    with connections["owner"].cursor() as cursor:
        cursor.execute(
            "SELECT fencewatch.enter('test_' || t.label, 'applied', of_tenant => t.tenant_digest, why =>"
            " t.label) FROM tenant t"
            " ORDER BY t.label"
        )
        cursor.execute("SELECT fencewatch.enter('test_all', 'applied', why => 'all')")
    north = add_person("nora", tenants[0], role="auditor")
    every = add_person("eva", None, role="auditor")
    both = add_person("bo", tenants[0], role="operator")
    assert read_by(north) == [("test_North", "North")]
    assert read_by(every) == [("test_North", "North"), ("test_South", "South"), ("test_all", "all")]
    assert read_by(both) == []
    take_right(role="auditor", verb="read_audit", reason="test")
    assert read_by(every) == []


def test_without_a_signed_context_no_entry_can_be_read(log: list[seals.Checkpoint]) -> None:
    with connections["default"].cursor() as cursor:
        cursor.execute("SELECT count(*) FROM audit_entry")
        assert cursor.fetchone() == (0,)
        cursor.execute("SELECT count(*) FROM audit_text")
        assert cursor.fetchone() == (0,)


# ---------------------------------------------------------------------------------------------------------------
# The command
# ---------------------------------------------------------------------------------------------------------------


def test_the_command_seals_publishes_and_checks(log: list[seals.Checkpoint], tmp_path: Path, superuser: Any) -> None:
    add_entries(2)
    assert run_command("seal") == "2 entries sealed\n"
    published = tmp_path / "published"
    published.write_text("\n".join(checkpoint.line for checkpoint in log) + "\n\n" + run_command("checkpoint"))
    output = run_command("verify", "--checkpoints", str(published))
    assert "10 entries in 4 seals: unchanged" in output
    assert "4 published seals match" in output
    assert "not compared with published seals" in run_command("verify")
    as_superuser_without_guards(superuser, "UPDATE audit_entry SET verb = 'x' WHERE entry_id = 1")
    with pytest.raises(CommandError, match="changed after it was sealed"):
        run_command("verify")


@pytest.mark.parametrize(
    "text",
    [
        "nonsense",
        "fencewatch-checkpoint 2 1 1 " + "0" * 64,
        "fencewatch-checkpoint 1 1 1 00",
        "fencewatch-checkpoint 1 x 1 " + "0" * 64,
    ],
)
def test_an_invalid_line_in_a_file_of_checkpoints_is_reported(text: str, tmp_path: Path, database: Any) -> None:
    published = tmp_path / "published"
    published.write_text("\n" + text)
    with pytest.raises(CommandError, match="line 2 is no checkpoint"):
        run_command("verify", "--checkpoints", str(published))
    with pytest.raises(CommandError, match="cannot be read"):
        run_command("verify", "--checkpoints", str(tmp_path / "none"))
    with pytest.raises(CommandError, match="there is no seal yet"):
        run_command("checkpoint")


def test_the_keepers_task_seals_new_entries(database: Any) -> None:
    from fencewatch.workitems.features.audit.tasks import seal

    add_entries(3)
    seal()
    assert seals.verify().unsealed == 0
