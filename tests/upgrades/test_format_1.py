"""One call upgrades what the code of format 1 has stored, and today's code goes on with it."""

import json
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any
from unittest.mock import ANY

import psycopg
import pytest

from fencewatch.workitems.features.upgrades import names
from fencewatch.workitems.identifiers import identity_key
from tests.factories.provider_files import key_of
from tests.fixtures.processes import ROOT, wait_until
from tests.upgrades.format_1 import HERE, Installation, filled_installation

pytestmark = [pytest.mark.long, pytest.mark.programs, pytest.mark.xdist_group("format 1")]

type Rows = dict[str, list[dict[str, Any]]]

RENAMED = {"said_by": "os_user", "foreign_held": "foreign_claimed", "looked_at": "checked_at"}
GONE = {"job_type": "synced_at", "action_token": "batch", "second_person_request": "batch"}
# The upgrade adds rows to these, or replaces them. Another test looks at the rights.
GROW = {"audit_entry", "audit_text", "audit_unsealed", "auth_permission", "django_content_type", "verb_right"}
REPLACED = {"installed", "django_migrations"}
PASSWORDS = "SELECT rolname, rolpassword FROM pg_authid WHERE rolpassword IS NOT NULL ORDER BY 1"
SEQUENCES = "SELECT sequencename, last_value FROM pg_sequences WHERE last_value IS NOT NULL"


@dataclass(frozen=True, kw_only=True)
class Upgrade:
    shop: Installation
    said: str
    before: Rows
    after: Rows
    passwords: list[Any]
    sequences: dict[str, int]

    def of_items(self, column: str) -> dict[str, Any]:
        return {row["operation_id"]: row[column] for row in self.after["work_item"]}


@pytest.fixture(scope="module")
def upgrade(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Upgrade]:
    with filled_installation(tmp_path_factory.mktemp("format_1")) as shop:
        before, passwords, sequences = shop.rows(), shop.ask(PASSWORDS), dict(shop.ask(SEQUENCES))
        said = shop.set_up()
        yield Upgrade(shop=shop, said=said, before=before, after=shop.rows(), passwords=passwords, sequences=sequences)


@pytest.fixture
def shop(upgrade: Upgrade) -> Installation:
    return upgrade.shop


def test_it_says_first_that_it_needs_a_stop_and_leaves_a_database_like_a_new_one(upgrade: Upgrade) -> None:
    assert "needs a stop" in upgrade.said.splitlines()[0]
    upgrade.shop.require_upgraded()


@pytest.mark.parametrize("table", sorted(set(names.TABLES) - REPLACED - {"adoption"}))
def test_each_row_stays(upgrade: Upgrade, table: str) -> None:
    before = [
        {RENAMED.get(column, column): value for column, value in row.items() if column != GONE.get(table)}
        for row in upgrade.before[table]
    ]
    before = [row | {"ended_as": "checked"} if row.get("ended_as") == "looked" else row for row in before]
    after = [{column: row[column] for column in before[0]} for row in upgrade.after[table]]
    assert [row for row in before if row not in after] == []
    assert table in GROW or len(after) == len(before)


def test_sequences_go_on(upgrade: Upgrade) -> None:
    after = dict(upgrade.shop.ask(SEQUENCES))
    assert "work_event_event_id_seq" in upgrade.sequences
    assert {name for name, value in upgrade.sequences.items() if after.get(name, 0) < value} == set()


def test_old_and_new_items_have_keys_of_the_old_form(upgrade: Upgrade) -> None:
    assert set(upgrade.of_items("idempotency_key").values()) == {None}
    with upgrade.shop.connect() as connection, connection.transaction(force_rollback=True):
        connection.execute("SELECT fencewatch.enqueue('north', 'new', 'hash', 'ref', 'pay')")
        for operation in ("unknown, lost", "new"):
            assert key_of(connection, "north", operation) == identity_key(tenant_id="north", operation_id=operation)


def test_new_columns_have_true_values(upgrade: Upgrade) -> None:
    closed = {name for name, is_closed in upgrade.of_items("closed").items() if is_closed}
    assert closed == {"rejected", "replaced", "abandoned", "nobody knows"}
    systems = upgrade.of_items("effect_system")
    assert [
        systems[name] for name in ("unknown, lost", "claimed mail", "began elsewhere", "foreign", "unregistered")
    ] == [*("C bank.example", "D payouts", "D", "?", "")]
    assert upgrade.of_items("runs_alone")["claimed mail"]
    types = {row["name"]: row for row in upgrade.after["job_type"]}
    (olga,) = (row["id"] for row in upgrade.after["auth_user"] if row["username"] == "olga")
    assert {name: row["held_by"] for name, row in types.items() if row["held_by"]} == {"held": olga}
    assert {name for name, row in types.items() if row["moved_at"]} == {"moved"}
    of_item = {row["item_id"]: row["job_type"] for row in upgrade.before["work_item"] + upgrade.before["tombstone"]}
    assert all(event["job_type"] == of_item[event["item_id"]] for event in upgrade.after["work_event"])


def test_new_tables_follow_from_the_old_ones(upgrade: Upgrade) -> None:
    after = upgrade.after
    assert {row["op_digest"] for row in after["item_key"]} == {row["op_digest"] for row in after["work_item"]}
    assert sum(row["items"] for row in after["waiting_count"]) == 7
    assert len(after["teams_decide"]) == 1
    synced = {row["name"]: row["synced_at"] for row in upgrade.before["job_type"] if row["name"] != "legacy"}
    assert {row["job_type"]: row["seen_at"] for row in after["job_type_presence"]} == synced
    assert {row["kind"] for row in after["retention_rule"] if row["keep_days"] is not None} == {
        *("batch", "report", "session", "form")
    }


def test_nothing_that_it_stored_has_a_retention_period(shop: Installation) -> None:
    limited = shop.ask("SELECT kind FROM fencewatch.periods('{}') WHERE 'Infinity' > ANY (days) ORDER BY 1")
    assert limited == [("batch",), ("form",), ("report",), ("session",)]


def test_rights_stay_as_people_decided_them_and_each_new_one_has_its_entry(upgrade: Upgrade) -> None:
    had, has = ({(row["role"], row["verb"]) for row in rows["verb_right"]} for rows in (upgrade.before, upgrade.after))
    assert has.isdisjoint({("operator", "abandon"), ("auditor", "search")})
    assert has >= {("viewer", "read_audit"), ("auditor", "legal_hold"), ("operator", "cut_over")}
    entries = [
        row for row in upgrade.after["audit_entry"] if row["entry_id"] > upgrade.sequences["audit_entry_entry_id_seq"]
    ]
    assert {row["verb"] for row in entries} == {"right_give", "retention_set"}
    given = [row["subject"]["is"] for row in entries if row["verb"] == "right_give"]
    assert {(right["role"], right["verb"]) for right in given} == has - had


def test_passwords_keys_and_settings_stay_and_a_second_call_changes_nothing(upgrade: Upgrade) -> None:
    shop = upgrade.shop
    assert shop.ask(PASSWORDS) == upgrade.passwords
    written = (shop.folder / "fencewatch.env").read_text()
    assert f"FENCEWATCH_WEB_DATABASE_URL={shop.variables['DATABASE_URL']}\n" in written
    assert f"FENCEWATCH_SECRET_KEY={shop.variables['FENCEWATCH_SECRET_KEY']}\n" in written
    assert "FENCEWATCH_ALLOWED_HOSTS=127.0.0.1,localhost,ops.example\n" in written
    assert "FENCEWATCH_BIND" not in written
    before = shop.everything()
    assert "Ready." in shop.new("setup")
    # Set-up checks in, as each process does. After some seconds, that makes a new high-water mark.
    before[0]["server_run"][-1] |= dict.fromkeys(("seen_at", "serial", "changes"), ANY)
    assert shop.everything() == before


def test_people_stay_signed_in_and_each_page_shows_what_was_stored(shop: Installation) -> None:
    paths = ["/", "/work/", "/inbox/", "/requests/", "/job-types/", "/audit/"]
    paths += [f"/work/{digest.hex()}/" for (digest,) in shop.ask("SELECT op_digest FROM work_item")]
    paths += [f"/audit/{entry}/" for (entry,) in shop.ask("SELECT min(entry_id) FROM audit_entry GROUP BY verb")]
    said = shop.python(str(HERE / "format_1_pages.py"), *paths, DJANGO_SETTINGS_MODULE="fencewatch.dashboard.settings")
    assert json.loads(said) == dict.fromkeys(paths, 200) | {"sign in": 302}


def test_the_first_sign_in_ends_no_token(shop: Installation) -> None:
    shop.python(str(HERE / "format_1_pages.py"), DJANGO_SETTINGS_MODULE="fencewatch.dashboard.settings")
    assert shop.ask("SELECT ended_as FROM personal_token WHERE revoked_at IS NOT NULL") == []


def test_the_log_verifies_against_the_old_notes_and_is_published_on(shop: Installation) -> None:
    published, trusted = shop.folder / "published", shop.folder / "trusted.txt"
    verify = ("audit", "verify", "--published", str(published), "--keys", str(trusted))
    assert "unchanged" in shop.new(*verify)
    notes = set(published.rglob("*"))
    shop.new("audit", "seal")
    shop.new("audit", "publish")
    assert set(published.rglob("*")) > notes
    assert "unchanged" in shop.new(*verify)
    for name in ("proof.json", "export.zip"):
        shop.python(str(ROOT / "workitems/audit/check_audit.py"), name, "--keys", str(trusted))


@pytest.mark.parametrize("schema", ["", "public."])
def test_the_sql_of_a_foreign_program_works_under_its_own_role(shop: Installation, schema: str) -> None:
    key = ["south", f"plain {schema}"]
    with shop.connect(user="exporter", password="exporter") as program:

        def ask(statement: str, *values: Any) -> list[Any]:
            return program.execute(statement.format(schema).encode(), values or None).fetchall()

        ask(
            "INSERT INTO {}payload (tenant_id, payload_ref, body) VALUES (%s, %s, '') ON CONFLICT DO NOTHING RETURNING 1",
            *key,
        )
        assert ask(
            "INSERT INTO {}work_item (tenant_id, operation_id, payload_hash, payload_ref) VALUES (%s, %s, 'hash', 'ref')"
            " ON CONFLICT (tenant_id, operation_id) DO NOTHING RETURNING state",
            *key,
        ) == [("queued",)]
        assert ask("SELECT outcome FROM fencewatch.enqueue(%s, %s, 'hash', 'ref', 'legacy')", *key) == [("replay",)]
        ((fence, foreign_held),) = ask(
            "WITH next AS (SELECT tenant_id, operation_id FROM {0}work_item WHERE state = 'queued' AND attempts < max_attempts"
            " ORDER BY updated_at FOR UPDATE SKIP LOCKED LIMIT 1)"
            " UPDATE {0}work_item w SET state = 'claimed', fence = w.fence + 1, attempts = w.attempts + 1, lease_owner = 'psql',"
            " lease_expires_at = now() + interval '1 minute' FROM next n"
            " WHERE (w.tenant_id, w.operation_id) = (n.tenant_id, n.operation_id) RETURNING w.fence, w.foreign_held"
        )
        assert foreign_held
        assert ask(
            "UPDATE {}work_item SET state = 'succeeded' WHERE tenant_id = %s AND operation_id = %s AND fence = %s"
            " AND state = 'claimed' RETURNING state",
            *key,
            fence,
        ) == [("succeeded",)]
        assert ask("SELECT DISTINCT tenant_id FROM {}work_item") == [("south",)]
        assert ask("SELECT lease_seconds, pg_try_advisory_xact_lock(1) FROM {}job_type WHERE name = 'pay'") == [
            (300, True)
        ]
        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            ask("DELETE FROM {}work_item RETURNING 1")


def test_each_enqueue_of_a_known_operation_is_a_replay(upgrade: Upgrade) -> None:
    known = upgrade.before["work_item"] + [
        row | {"tenant_id": "north", "operation_id": "retired", "payload_ref": "ref"}
        for row in upgrade.before["tombstone"]
    ]
    with psycopg.connect(upgrade.shop.variables["WORKER_DATABASE_URL"]) as producer:
        for row in known:
            answer = producer.execute(
                "SELECT outcome, op_digest::text FROM fencewatch.enqueue(%(tenant_id)s, %(operation_id)s, %(payload_hash)s,"
                " %(payload_ref)s, %(job_type)s)",
                row,
            )
            assert answer.fetchall() == [("replay", row["op_digest"])]


def test_the_open_work_ends_with_one_effect_each(upgrade: Upgrade) -> None:
    shop = upgrade.shop
    tokens = shop.secrets["tokens"]

    def states() -> dict[str, str]:
        return dict(shop.ask("SELECT operation_id, state FROM work_item WHERE tenant_id = 'north'"))

    def act(person: str, verb: str, operation: str, *more: str, status: int = 0) -> str:
        ((digest, fence),) = shop.ask("SELECT op_digest, fence FROM work_item WHERE operation_id = %s", operation)
        seen = (digest.hex(), "--fence", str(fence), "--reason", "after the upgrade", "--json")
        return shop.new("work", verb, *seen, *more, status=status, FENCEWATCH_TOKEN=tokens[person])

    shop.new("sync_job_types")
    systems = {row["name"]: row["system"] for row in upgrade.after["job_type"]}
    assert dict(shop.ask("SELECT name, system FROM job_type")) == systems, "the first sync must not look like a move"
    assert "system_changed" in act("olga", "reconcile", "began elsewhere", status=4)
    assert "not_permitted" in act("olga", "abandon", "unknown, lost", status=4)
    ((request,),) = shop.ask("SELECT request_id::text FROM second_person_request")
    shop.new("work", "agree", request, "--reason", "agreed", FENCEWATCH_TOKEN=tokens["omar"])
    act("anna", "approve", "quarantined")  # by the checks that format 1 made
    act("anna", "approve", "first run", "--state", "queued")
    act("olga", "reconcile", "unknown, lost")
    act("olga", "reconcile", "unknown, acted")
    shop.ask("UPDATE work_item SET lease_expires_at = now() - interval '1 minute' WHERE lease_owner = 'old worker'")
    shop.ask(
        "ALTER TABLE work_item DISABLE TRIGGER guard_heartbeat;"
        " UPDATE work_item SET claimed_at = now() - interval '1 hour' WHERE lease_owner = 'old worker';"
        " ALTER TABLE work_item ENABLE ALWAYS TRIGGER guard_heartbeat"
    )
    left = {
        "unknown": ("began elsewhere", "nobody knows", "claimed mail"),
        "failed_terminal": ("declined", "rejected", "replaced", "abandoned"),
        "quarantined": ("unreadable",),
        "queued": ("queued held", "unregistered"),
    }
    wanted = dict.fromkeys(states(), "succeeded") | {name: state for state, items in left.items() for name in items}
    with shop.started("worker", FENCEWATCH_PROVE_EVERY_SECONDS="3600") as worker:
        answered = "SELECT 1 FROM reconcile_run WHERE operation_id = 'unknown, lost' AND verdict = 'did_not_happen'"
        wait_until(lambda: shop.ask(answered), what="the reconciler answers", process=worker)
        act("olga", "redrive", "unknown, lost")
        wait_until(lambda: states() == wanted, what=f"the work ends (see {shop.folder})", process=worker)
    effects = dict(shop.ask("SELECT operation_id, count(*) FROM effect WHERE tenant_id = 'north' GROUP BY 1"))
    assert effects == dict.fromkeys(
        [*(name for name in wanted if wanted[name] == "succeeded"), "retired", "claimed mail"], 1
    )
    shop.ask("SELECT count_events()")
    assert shop.ask("SELECT sum(events) FROM event_total") == shop.ask("SELECT count(*) FROM work_event")
