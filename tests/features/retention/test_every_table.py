"""
Erasure beside others. Every table has a row for the erased operation, for another one, and for another tenant.

The rows are made from the tables' definitions, so a new table that erasure forgets makes these tests fail.
"""

import json
import uuid
from dataclasses import dataclass
from hashlib import sha256
from typing import Any

import psycopg
import pytest

from fencewatch.workitems.features.audit import seals
from fencewatch.workitems.features.retention import tasks
from fencewatch.workitems.protocol import Claim
from tests.factories.archive import archive_items
from tests.factories.items import add_job_type
from tests.factories.people import add_person
from tests.factories.tombstones import store_long_ago
from tests.features.retention.erasing import agree, digest, keeper_works, paid_with_traces, preview, read, start

# These are about no tenant.
NOT_OF_TENANTS = {
    *("adoption", "context_key", "counted", "duration_total", "event_total", "installed", "intake_delivery"),
    *(
        "job_type",
        "job_type_presence",
        "job_type_version",
        "lossless_failover",
        "notice",
        "notice_channel",
        "personal_token",
        "webhook_token",  # like a personal token, it lists digests, which match nothing after an erasure
        "second_factor",
        "oidc_identity",
    ),
    *("replaced_task", "report_columns", "retention_count", "retention_round", "retention_rule", "sign_in_failure"),
    *("archive_round", "sign_in_limit", "former_period", "history_part", "history_round", "held_snapshot"),
    *("team_member", "teams_decide", "this_database", "turn", "task_run", "verb_right", "worker_presence"),
    *("rolled_up", "worker_release", "limit_state", "limit_cursor"),
    *("account_tie", "one_time_link"),  # an invitation lists digests, and is void after an erasure
    *("decided", "parcel_key", "shared_hold", "periodic_job"),
    *("deleted_key", "early_webhook", "key_namespace", "rate_limit", "epoch", "server_run", "job_name"),
    *("twin_search", "shadow_application", "shadow_finding", "shadow_period", "shadow_task"),
    *("check_round", "control_check", "drill", "probe", "statement"),
    "approval_rule",  # one row for a job type
    *("job_flow", "finished_count", "name_in_use"),  # see tests/mirror/pages/test_table_search.py
    *("attachment", "intent", "mirror_count", "mirrored_row", "old_rows"),  # see tests/mirror/store/test_retention.py
}
# The product itself writes the rows of these.
OF_THE_PRODUCT = {
    "erased_tenant",
    "owed_erasure",
    *("tenant_move", "set_aside"),
    *("archived_item", "erasure", "erasure_item", "item_key", "legal_hold", "tenant", "tenant_key", "work_item"),
}
# An erased operation waits until its outcome is sent, and leaves a tombstone.
NOT_OF_ERASED_OPERATIONS = {"outbox", "tombstone"}
# Columns that hold a word of the product. All other texts say whose row it is.
CODES = {
    "verb": "redrive",
    "state": "succeeded",
    "stage": "ended",
    "result": "done",
    "role": "viewer",
    **dict.fromkeys(("because", "ended_as", "finding", "forecast", "outcome", "seen_state", "state_now"), "code"),
    **dict.fromkeys(("stopped_for", "subject"), "code"),
}
COLUMNS = """
SELECT c.relname, array_agg(a.attname::text ORDER BY a.attnum), array_agg(format_type(a.atttypid, NULL) ORDER BY a.attnum)
  FROM pg_class c
  JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped AND a.attgenerated = ''
 WHERE c.relkind IN ('r', 'p') AND NOT c.relispartition AND c.relnamespace = 'fencewatch'::regnamespace
   AND c.relname !~ '^(auth|django|audit)_' AND c.relname <> ALL(%s)
 GROUP BY c.relname
"""


@dataclass(frozen=True, kw_only=True)
class Subject:
    """Whose rows these are. Its name stands in each of them."""

    claim: Claim
    tenant_digest: bytes
    item_id: int

    @property
    def name(self) -> str:
        return f"{self.claim.tenant_id} {self.claim.operation_id}"

    def value(self, column: str, kind: str) -> Any:
        named = CODES | {
            "tenant_id": self.claim.tenant_id,
            "tenant_digest": self.tenant_digest,
            "tenants": [self.tenant_digest],
            "note_tenants": [self.tenant_digest],
            "operation_id": self.claim.operation_id,
            "item_id": self.item_id,
            "part": 1,
            "job_type": "test.job",
            "job_types": ["test.job"],
            "notified": [],
            "notes": [],
            "op_digest": self.claim.op_digest,
            "replaced_digest": self.claim.op_digest,
        }
        text = f"{self.name} {column}"
        of_kind = {
            "bytea": sha256(text.encode()).digest() if column.endswith("_hash") else text.encode(),
            "boolean": False,
            "jsonb": json.dumps({"of": self.name}),
            "uuid": uuid.uuid5(uuid.NAMESPACE_URL, self.name),
            "timestamp with time zone": "2999-01-01",
            "text": text,
            "name": text,
        }
        return named.get(column, of_kind.get(kind, str(1000 + self.item_id)))


def fill(superuser: Any, subjects: list[Subject], *, only_of_operations: bool) -> None:
    """Add a row of each subject to every table, whatever its constraints say."""
    tables = superuser.execute(COLUMNS, [[*NOT_OF_TENANTS, *OF_THE_PRODUCT]]).fetchall()
    superuser.execute("SET session_replication_role = replica")
    for table, columns, kinds in tables:
        if only_of_operations and (table in NOT_OF_ERASED_OPERATIONS or not {"item_id", "op_digest"} & set(columns)):
            continue
        checks = superuser.execute(
            "SELECT conname FROM pg_constraint WHERE contype = 'c' AND conrelid = %s::regclass", [table]
        )
        for (check,) in checks.fetchall():
            superuser.execute(f"ALTER TABLE {table} DROP CONSTRAINT {check}")
        for subject in subjects:
            superuser.execute(
                f"INSERT INTO {table} ({', '.join(columns)}) OVERRIDING SYSTEM VALUE"
                f" VALUES ({', '.join(f'%s::{kind}' for kind in kinds)}) ON CONFLICT DO NOTHING",
                [subject.value(*column) for column in zip(columns, kinds, strict=True)],
            )
    superuser.execute("RESET session_replication_role")


def rows(superuser: Any) -> set[str]:
    """All rows, but not those that an erasure adds or changes about itself. Texts of the audit log say what they are about."""
    tables = superuser.execute(
        "SELECT relname FROM pg_class WHERE relkind = 'r' AND relnamespace = 'fencewatch'::regnamespace"
        " AND relname !~ '^(audit_.*|counted|.*_total|erasure.*|retention_.*)$'"
    )
    queries = {table: f"SELECT to_jsonb(t) - 'written_at' FROM {table} t" for (table,) in tables.fetchall()}
    queries["audit_text"] = (
        "SELECT to_jsonb(t) || jsonb_build_object('tenant_digest', e.tenant_digest, 'op_digest', e.op_digest)"
        " FROM audit_text t JOIN audit_entry e USING (entry_id) WHERE e.verb !~ 'eras'"
    )
    return {f"{table} {json.dumps(row)}" for table, query in queries.items() for (row,) in superuser.execute(query)}


def about(row: str, *words: str) -> bool:
    return any(word in row or word.encode().hex() in row for word in words)


@pytest.fixture
def ada(tenants: tuple[str, str]) -> Any:
    add_job_type(settle_seconds=0)
    return add_person("ada", *tenants)


EVERYWHERE = pytest.mark.parametrize("subjects", ["work table", "archive"], indirect=True)


@pytest.fixture
def subjects(ada: Any, tenants: tuple[str, str], superuser: Any, request: pytest.FixtureRequest) -> list[Subject]:
    """The first one will be erased. The second one has the same tenant, and the third one has the same id elsewhere."""
    claims = [
        paid_with_traces(ada, tenant, name)
        for tenant, name in ((tenants[0], "grace-1"), (tenants[0], "other-1"), (tenants[1], "grace-1"))
    ]
    items = dict(superuser.execute("SELECT op_digest, item_id FROM work_item").fetchall())
    if getattr(request, "param", "") == "archive":
        assert archive_items(superuser) == len(claims)
    return [
        Subject(claim=claim, tenant_digest=digest(superuser, claim.tenant_id), item_id=items[claim.op_digest])
        for claim in claims
    ]


@EVERYWHERE
def test_an_erased_operation_is_in_no_table_and_all_others_are_whole(
    olga: Any, subjects: list[Subject], superuser: Any
) -> None:
    erased = subjects[0]
    fill(superuser, subjects, only_of_operations=True)
    store_long_ago(superuser)
    before = rows(superuser)
    erasure = preview(olga, erased.tenant_digest, ["grace-1"])
    assert start(olga, erasure) == "Done."
    keeper_works(superuser)
    assert read(olga, erasure).stage == "ended"
    after = rows(superuser)
    payload = f'"tenant_id": "{erased.claim.tenant_id}", "payload_ref": "orders/grace-1"'
    assert [row for row in after if about(row, erased.name, payload)] == []
    assert superuser.execute("SELECT count(*) FROM items()").fetchone() == (2,)
    links = (erased.claim.op_digest.hex(), f'"item_id": {erased.item_id},')  # of what it leaves
    others = [{row for row in found if not about(row, erased.name, payload, *links)} for found in (before, after)]
    assert others[0] - others[1] == others[1] - others[0] == set()


@EVERYWHERE
def test_an_erased_tenant_is_in_no_table_and_all_others_are_whole(
    olga: Any,
    otto: Any,
    subjects: list[Subject],
    tenants: tuple[str, str],
    superuser: Any,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(tasks, "ERASE_ROWS", 1)
    gone = subjects[0].tenant_digest
    fill(superuser, subjects, only_of_operations=False)
    store_long_ago(superuser)
    before = rows(superuser)
    erasure = preview(olga, gone, None)
    assert start(olga, erasure) == "Done."
    assert agree(otto, erasure) == "Done."
    keeper_works(superuser)
    assert read(olga, erasure).stage == "ended"
    after = rows(superuser)
    assert [row for row in after if about(row, tenants[0])] == []
    links = (gone.hex(), *(f'"item_id": {subject.item_id},' for subject in subjects[:2]))
    others = [{row for row in found if not about(row, tenants[0], *links)} for found in (before, after)]
    assert others[0] - others[1] == others[1] - others[0] == set()
    why = superuser.execute(
        "SELECT reason FROM audit_text JOIN audit_entry USING (entry_id) WHERE verb ~ 'erasure|erase'"
    )
    assert {reason for (reason,) in why} == {"request 17", "checked the contract"}
    seals.seal()
    assert seals.verify().is_whole


def test_the_keepers_role_reaches_nothing_of_a_tenant_that_stays(
    subjects: list[Subject], tenants: tuple[str, str], superuser: Any
) -> None:
    """Even if somebody could run any statement in that role."""
    going, staying = subjects[0].tenant_digest, subjects[2].tenant_digest
    fill(superuser, subjects, only_of_operations=False)
    before = rows(superuser)
    superuser.execute("UPDATE tenant SET erased_since = clock_timestamp() WHERE tenant_id = %s", [tenants[0]])
    refused = [f"DELETE FROM {table} WHERE tenant_digest = %s" for table in ("work_item", "tombstone")]
    for statement in refused:
        with pytest.raises(psycopg.Error, match="never removed by"):
            superuser.execute(statement, [going])
    superuser.execute("SET ROLE fencewatch_keeping")
    for statement in refused:
        with pytest.raises(psycopg.Error, match="never removed by"):
            superuser.execute(statement, [staying])
        assert superuser.execute(statement, [going]).rowcount == 2
    for table in ("batch", "taken_cause"):
        with pytest.raises(psycopg.Error, match="row-level security"):
            superuser.execute(f"UPDATE {table} SET tenants = '{{}}'")
    with pytest.raises(psycopg.Error, match="row-level security"):
        superuser.execute("""UPDATE second_person_request SET input = '{"operation": "x"}'""")
    superuser.execute("UPDATE batch SET why = ''")
    superuser.execute("DELETE FROM intake_rejected WHERE tenant_digest = %s", [going])
    for table in ("taken_cause", "producer_token", "worker_scope", "membership", "tenant_key", "tenant"):
        assert superuser.execute(f"DELETE FROM {table}").rowcount > 0
    superuser.execute("RESET ROLE")
    after = rows(superuser)
    assert {row for row in before if about(row, staying.hex(), tenants[1])} <= after
