"""The same statements against a plain table and an adopted one: each has the same result, or the dry run names it."""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import psycopg
import pytest
from django.conf import settings
from django.urls import reverse

from fencewatch.workitems.db.guards import drift, install
from fencewatch.workitems.db.tenancy import install_context_key
from fencewatch.workitems.features import adoption
from fencewatch.workitems.features.adoption.plan import plan
from fencewatch.workitems.features.adoption.switchover import catch_up
from fencewatch.workitems.identifiers import pads, tenant_digest
from fencewatch.workitems.operations.rotation import rotate_tenant_key
from tests.factories.actions import act, seen
from tests.factories.old_database import INSERT, Old, old_database
from tests.factories.people import add_person, digest_of, signed_in
from tests.factories.plain_worker import declare
from tests.fixtures.cluster import RUN, Cluster, point_aliases_at
from tests.fixtures.threads import start_until_it_waits

pytestmark = pytest.mark.xdist_group("programs of an adopted table")
READER, COUNTER, VIEWER = (f"{name}_{RUN}" for name in ("reader", "counter", "viewer"))
SHOP = f"""
CREATE TABLE tenant (id text PRIMARY KEY);
CREATE TABLE receipt (tenant_id text, operation_id text, fence int, FOREIGN KEY (tenant_id, operation_id) REFERENCES work_item);
ALTER TABLE work_item ALTER max_attempts SET DEFAULT 3, ALTER payload_ref SET DEFAULT 'inline',
    ADD number serial, ADD "Note %" text, ADD job_type text NOT NULL DEFAULT 'mail', ADD available_at date,
    ADD kind text, ADD code text, ADD tenant text, ADD "order" int, ADD max_rows int,
    ADD is_retry boolean GENERATED ALWAYS AS (attempts > 1) STORED;
CREATE TABLE orders (id text PRIMARY KEY);
INSERT INTO orders VALUES ('queued'), ('done'), ('noted');
CREATE INDEX due ON work_item (updated_at) WHERE state = 'queued';
CREATE VIEW backlog AS SELECT state, count(*) FROM work_item GROUP BY 1;
CREATE FUNCTION open_work() RETURNS bigint LANGUAGE sql AS $$SELECT count(*) FROM work_item WHERE state = 'queued'$$;
CREATE FUNCTION first_place() RETURNS tid LANGUAGE sql AS 'SELECT min(ctid) FROM work_item';
GRANT SELECT ON work_item TO {READER};
GRANT SELECT (state) ON work_item TO {COUNTER};
GRANT SELECT ON backlog TO {VIEWER};
INSERT INTO work_item (tenant_id, operation_id, payload_hash, state, attempts, fence, lease_owner, lease_expires_at)
VALUES ('t', 'queued', 'h', 'queued', 0, 0, NULL, NULL), ('t', 'held', 'h', 'claimed', 1, 1, 'w', now() + '1h'),
       ('t', 'last', 'h', 'claimed', 3, 3, 'w', now() - interval '1h'), ('t', 'lost', 'h', 'claimed', 1, 1, 'w', now() - interval '1h'),
       ('t', 'unknown', 'h', 'unknown', 3, 3, NULL, NULL), ('t', 'bad', 'h', 'quarantined', 1, 1, NULL, NULL),
       ('t', 'done', 'h', 'succeeded', 1, 1, NULL, NULL);
ALTER TABLE work_item ADD FOREIGN KEY (kind) REFERENCES orders ON DELETE CASCADE,
    ADD FOREIGN KEY (code) REFERENCES orders ON DELETE SET NULL;
UPDATE work_item SET kind = operation_id, code = 'noted' WHERE operation_id IN ('queued', 'done');
"""
# All but the fence, the serial number and exact times.
ROWS = """
SELECT to_jsonb(w) - '{fence,number,updated_at,lease_expires_at}'::text[],
       round(extract(epoch FROM updated_at - now()) / 86400), round(extract(epoch FROM lease_expires_at - now()) / 3600)
  FROM public.work_item w ORDER BY tenant_id, operation_id
"""
FREE = "lease_owner = NULL, lease_expires_at = NULL"
TAKE = (
    "state = 'claimed', fence = fence + 1, attempts = attempts + 1, lease_owner = 'me', lease_expires_at = now() + '1h'"
)


def insert(columns: str = "", values: str = "", *, key: str = "'t', 'new'", then: str = "") -> str:
    return (
        f"INSERT INTO work_item (tenant_id, operation_id, payload_hash {columns}) VALUES ({key}, 'h' {values}) {then}"
    )


def update(operation: str, changes: str, then: str = "") -> str:
    return f"UPDATE work_item SET {changes} WHERE tenant_id = 't' AND operation_id = '{operation}' {then}"


OLD, UPSERT = "'t', 'queued'", "ON CONFLICT (tenant_id, operation_id) DO UPDATE SET"
SAME = [
    insert(then="RETURNING max_attempts, payload_ref, job_type, fence, number > 0, updated_at = now()"),
    insert(", max_attempts", ", DEFAULT"),
    insert(", max_attempts", ", 8"),
    insert(", max_attempts", ", 100") + ";" + update("new", TAKE, "RETURNING max_attempts"),
    insert(
        ", state, fence, attempts, updated_at, lease_owner, lease_expires_at, outcome_code",
        ", 'queued', 0, 0, now(), NULL, NULL, NULL",
    ),
    insert(", updated_at", ", now() + '3 days'"),
    insert(', "Note %", job_type, available_at, number', ", 'x', 'sms', '2030-01-01', 77", then="RETURNING number"),
    insert(", state, outcome_code", ", 'quarantined', 'unreadable'"),
    insert(key="'a new tenant', 'new'") + ";" + update("new", TAKE).replace("'t'", "'a new tenant'"),
    "INSERT INTO work_item (tenant_id, operation_id, payload_hash) SELECT 'n' || i % 2, i, 'h' FROM generate_series(1, 4) i",
    "INSERT INTO public.work_item VALUES ('t', 'new', 'h', 'ref')",
    insert(key=OLD),
    insert(key=OLD, then="ON CONFLICT DO NOTHING RETURNING 1"),
    insert(key="'t', 'done'", then=f"{UPSERT} operation_id = excluded.operation_id RETURNING state"),
    insert(key=OLD, then=f"{UPSERT} \"Note %\" = 'again', updated_at = now()"),
    update("queued", TAKE, "RETURNING attempts, fence > 0"),
    update("lost", f"{TAKE}, \"Note %\" = 'taken over'", "RETURNING is_retry"),
    update("held", "lease_expires_at = now() + '2h', updated_at = now(), \"Note %\" = '50'", "AND fence = 1"),
    update("held", f"state = 'succeeded', outcome_code = 'ok', {FREE}", "AND fence = 1"),
    update("held", f"state = 'failed_terminal', \"Note %\" = 'why', {FREE}"),
    update("held", f"state = 'quarantined', {FREE}"),
    update("held", f"state = 'queued', outcome_code = 'later', {FREE}"),
    update("held", f"state = 'queued', updated_at = now() + '2 days', available_at = '2030-01-01', {FREE}"),
    update("last", f"state = 'queued', max_attempts = 9, {FREE}"),
    update("last", f"state = 'unknown', {FREE}"),
    update(
        "held",
        f"tenant_id = 't', operation_id = 'held', payload_hash = 'h', fence = 1, attempts = 1, state = 'succeeded', {FREE}",
    ),
    update("queued", "updated_at = now() - interval '9 days'"),
    "UPDATE work_item SET max_attempts = 100",
    "UPDATE work_item SET \"Note %\" = 'seen', job_type = 'sms'",
    update("done", FREE),
    "DELETE FROM orders WHERE id = 'noted'",
    "DELETE FROM orders WHERE id = 'done'",
    "DELETE FROM work_item WHERE state = 'succeeded' RETURNING operation_id, kind",
    "SELECT operation_id FROM work_item WHERE state <> 'succeeded' ORDER BY 1 FOR UPDATE SKIP LOCKED",
    "SELECT * FROM work_item WHERE false",
    "SELECT open_work(), (SELECT count(*) FROM tenant), (SELECT sum(count) FROM backlog)",
    "INSERT INTO receipt VALUES ('t', 'done', 1)",
    "INSERT INTO receipt VALUES ('t', 'missing', 1)",
    "SELECT pg_advisory_xact_lock(1), pg_notify('work', ''); CREATE TEMP TABLE t (); DO 'BEGIN END'; CREATE TABLE more ()",
    "SET LOCAL search_path = ''; SELECT count(*) FROM public.work_item",
    "COPY (SELECT operation_id FROM work_item ORDER BY 1) TO STDOUT",
]
STATE = "UPDATE of the state of a row that is not claimed"
NAMED = {
    update("unknown", "state = 'queued', max_attempts = 9"): STATE,
    update("bad", "state = 'queued'"): STATE,
    update("queued", "state = 'failed_terminal'"): "cancelling a queued one",
    update("held", TAKE): "takes over a lease that still runs",
    update("last", TAKE): "has no attempt left",
    update("queued", TAKE.replace("attempts + 1", "attempts")): "does not raise fence and attempts by exactly 1",
    update("queued", TAKE.replace("1h", "2 days")): "more than 24 hours",
    update("held", "lease_expires_at = now() + '2 days'"): "more than 24 hours",
    update("queued", TAKE, "RETURNING fence"): "raises its fence above 2^32",
    f"WITH c AS ({update('queued', TAKE, 'RETURNING fence')}) INSERT INTO receipt (fence) TABLE c": "receipt.fence is integer",
    update("held", f"state = 'queued', attempts = 0, {FREE}"): "Any other change of fence or attempts",
    update("lost", f"state = 'queued', fence = fence + 1, {FREE}"): "Any other change of fence or attempts",
    update("last", f"state = 'queued', {FREE}"): "A release to queued with no attempt left makes the row unknown",
    update("last", "state = 'unknown'"): "The end of a claim clears lease_owner",
    update("done", "outcome_code = 'noted'"): "A change of lease_owner or outcome_code",
    update("held", "lease_owner = 'other'"): "A change of lease_owner or outcome_code",
    update("held", f"state = 'succeeded', outcome_code = repeat('x', 101), {FREE}"): "outcome_code to 100",
    update("queued", "payload_ref = 'other'"): "A change of tenant_id, operation_id, payload_hash or payload_ref",
    update("queued", "max_attempts = 0"): "max_attempts below 1",
    update("unknown", "updated_at = now() - interval '9 days'"): "updated_at no longer changes",
    insert(", state", ", 'succeeded'"): "is neither queued nor quarantined",
    insert(", attempts", ", 1"): "INSERT of a row that has attempts",
    insert(", fence", ", 7", then="RETURNING fence"): "A new row gets fence 0",
    insert(", payload_ref", ", ''"): "with an empty value",
    insert(key="repeat('t', 101), 'new'"): "more than 100 characters in tenant_id",
    insert(then="ON CONFLICT ON CONSTRAINT work_item_pkey DO NOTHING"): "ON CONFLICT ON CONSTRAINT",
    insert(then="RETURNING xmax = 0"): "xmax",
    "SELECT first_place() IS NULL": "The function first_place() names work_item and CTID",
    "SELECT nextval('work_item_number_seq') > 0": "The sequence work_item_number_seq moves",
    "DELETE FROM work_item WHERE operation_id = 'done';"
    + insert(key="'t', 'done'"): "an INSERT of the same operation adds no row",
    "DELETE FROM work_item WHERE operation_id = 'queued'": "DELETE of a row that has not finished",
    "DELETE FROM orders WHERE id = 'queued'": "Its ON DELETE CASCADE fails where it reaches a row that has not finished",
    "TRUNCATE work_item CASCADE": "TRUNCATE",
    "COPY work_item (operation_id) TO STDOUT": "COPY work_item TO",
    "COPY work_item FROM STDIN": "COPY work_item FROM",
    "ALTER TABLE work_item ADD more int": "ALTER TABLE",
    "CREATE INDEX ON work_item (state)": "CREATE INDEX",
    "CREATE TABLE more (t text, o text, FOREIGN KEY (t, o) REFERENCES work_item)": "new foreign keys",
}
OF_OTHERS = {
    READER: "SELECT operation_id, job_type FROM work_item ORDER BY 1",
    COUNTER: "SELECT state FROM work_item ORDER BY 1",
    VIEWER: "SELECT * FROM backlog ORDER BY 1",
    "pg_read_all_data": "SELECT count(*) FROM work_item",
}


def result(connection: psycopg.Connection[Any], statements: str) -> Any:
    """The answers and the rows afterwards, or the error's code. Nothing stays."""
    try:
        with connection.transaction(force_rollback=True), connection.cursor() as cursor:
            if statements.startswith("COPY"):
                with cursor.copy(statements.encode()) as copy:
                    if "STDOUT" in statements:
                        return list(copy.rows())
                    copy.write("t\tnew\th\tr\tqueued\t0\t\\N\t\\N\t0\t3\t\\N\tnow\t9\t\\N\tmail" + 6 * "\t\\N" + "\n")
                return "copied"
            cursor.execute(f"{statements}; SET LOCAL SESSION AUTHORIZATION DEFAULT; {ROWS}".encode())
            answers = [_answer(cursor)]
            while cursor.nextset():
                answers.append(_answer(cursor))
            return answers
    except psycopg.Error as error:
        return error.sqlstate


def _answer(cursor: psycopg.Cursor[Any]) -> tuple[Any, ...]:
    columns = cursor.description
    return cursor.rowcount, [column.name for column in columns or ()], None if columns is None else cursor.fetchall()


def results(old: Old) -> dict[str, Any]:
    with psycopg.connect(old.address, autocommit=True) as app, old.superuser() as superuser:
        superuser.execute("SET search_path = public")
        return {statement: result(app, statement) for statement in (*SAME, *NAMED)} | {
            role: result(superuser, f"SET LOCAL SESSION AUTHORIZATION {role}; {statement}")
            for role, statement in OF_OTHERS.items()
        }


@dataclass(frozen=True, kw_only=True)
class Compared:
    old: Old
    dry_run: str
    before: dict[str, Any]
    after: dict[str, Any]


@pytest.fixture(scope="module")
def shared(cluster: Cluster) -> Iterator[Compared]:
    cluster.dba.execute(f"CREATE ROLE {READER}; CREATE ROLE {COUNTER}; CREATE ROLE {VIEWER}".encode())
    with old_database(cluster, rows=0) as old:
        with psycopg.connect(old.address, autocommit=True) as app:
            app.execute(SHOP.encode())
            dry_run = " ".join(plan(app.cursor(), workers=[old.role]).split())
        before = results(old)
        old.run_printed_scripts()
        adoption.adopt(workers=[old.role], say=lambda line: None)
        install_context_key(key=settings.CONTEXT_KEY)
        yield Compared(old=old, dry_run=dry_run, before=before, after=results(old))
    cluster.dba.execute(f"DROP ROLE {READER}, {COUNTER}, {VIEWER}".encode())


@pytest.fixture
def old(shared: Compared) -> Old:
    point_aliases_at(shared.old.name)
    return shared.old


def test_the_usual_statements_of_workers_producers_and_readers_have_the_same_result(shared: Compared) -> None:
    assert [found for found in shared.before.values() if isinstance(found, str)] == ["23505", "23503", "copied"]
    for statement in (*SAME, *OF_OTHERS):
        assert shared.after[statement] == shared.before[statement], statement


def test_the_dry_run_names_each_statement_that_has_another_result(shared: Compared) -> None:
    for statement, words in NAMED.items():
        assert shared.after[statement] != shared.before[statement], statement
        assert words in shared.dry_run, statement


def test_the_dry_run_names_the_objects_and_roles_that_use_the_table(shared: Compared) -> None:
    for words in (
        f"{READER} goes on reading",
        "The view backlog",
        "The foreign key receipt_tenant_id_operation_id_fkey of receipt",
        "these get new names: own_number, own_job_type, own_available_at,",
        "Your indexes and constraints stay: due.",
    ):
        assert words in shared.dry_run


def test_a_reader_gains_no_column_and_a_worker_none_of_ours(old: Old) -> None:
    with old.superuser() as superuser:
        for role, statement in (
            (COUNTER, "SELECT operation_id FROM public.work_item"),
            (COUNTER, "SELECT operation_id FROM fencewatch.work_item"),
            (old.role, "UPDATE fencewatch.work_item SET closed = true WHERE state = 'unknown'"),
        ):
            assert result(superuser, f"SET LOCAL SESSION AUTHORIZATION {role}; {statement}") == "42501"
        stamp = "UPDATE fencewatch.work_item SET effect_system = 'x' WHERE state = 'unknown'"
        assert result(superuser, f"SET LOCAL SESSION AUTHORIZATION {old.role}; {stamp}") == "FW002"


def test_the_rights_stay_when_the_rules_are_installed_again_and_are_no_drift(old: Old, shared: Compared) -> None:
    before = results(old)
    install.install(again=True)
    assert results(old) == before
    assert drift.differences() == ()


def test_people_act_on_rows_that_have_a_generated_column(old: Old) -> None:
    ada = add_person("ada", None)
    with psycopg.connect(old.address, autocommit=True) as app:
        app.execute(insert(key="'acting', 'op-1'").encode())
        app.execute(f"UPDATE work_item SET {TAKE} WHERE tenant_id = 'acting'".encode())
    acted = act(ada, "revoke", bytes.fromhex(digest_of("acting")), seen("acting"))
    assert acted.outcome == "applied", acted
    declare({"operation_prefix": "op-"})
    with old.superuser() as superuser:
        found = superuser.execute("SELECT job_type, own_job_type FROM work_item WHERE tenant_id = 'acting'")
        assert found.fetchone() == ("payouts", "mail")
    rotate_tenant_key(tenant_id="acting")


@pytest.mark.parametrize(("target", "takes_two"), [("C", True), ("B", False)])
def test_a_key_from_before_the_adoption_may_be_forgotten(old: Old, target: str, takes_two: bool) -> None:
    declare({"operation_prefix": "held", "target": target, "key_window_seconds": 86400 if target == "C" else None})
    with psycopg.connect(old.address, autocommit=True) as app:
        app.execute(insert(key=f"'later', 'held-{target}'").encode())
    with old.superuser() as superuser:
        found = superuser.execute(
            "SELECT fencewatch.takes_two('redrive', w) FROM fencewatch.work_item w"
            " WHERE operation_id IN ('held', %s) ORDER BY operation_id",
            [f"held-{target}"],
        )
        assert found.fetchall() == [(takes_two,), (False,)]
    declare()


def test_a_new_tenant_gets_a_random_key_and_shows_on_the_pages(old: Old) -> None:
    with psycopg.connect(old.address, autocommit=True) as app:
        for tenant in ("east", "west"):
            app.execute(insert(", updated_at", ", now() + '3 days'", key=f"'{tenant}', 'op-1'").encode())
    with old.superuser() as superuser:
        keys = superuser.execute(
            "SELECT tenant_id, tenant_digest, inner_pad, outer_pad FROM tenant JOIN tenant_key USING (tenant_id)"
            " WHERE tenant_id IN ('east', 'west')"
        ).fetchall()
    assert len({inner for _, _, inner, _ in keys}) == 2
    for tenant, digest, inner, outer in keys:
        key = bytes(byte ^ 0x36 for byte in inner[:32])
        assert (pads(key), tenant_digest(key, tenant_id=tenant)) == ((inner, outer), digest)
    page = signed_in(add_person("eve", None)).get(reverse("item", args=[digest_of("east", "op-1")]))
    assert page.status_code == 200


@pytest.mark.parametrize("ending", ["COMMIT", "ROLLBACK"])
@pytest.mark.parametrize("level", ["READ COMMITTED", "REPEATABLE READ"])
def test_two_first_rows_of_a_tenant_at_once_get_one_key(old: Old, level: str, ending: str) -> None:
    tenant = f"{level} {ending}"

    def enqueue(connection: psycopg.Connection[Any], operation: str) -> str | None:
        connection.execute(f"BEGIN ISOLATION LEVEL {level}".encode())
        try:
            connection.execute(INSERT, (tenant, operation))
        except psycopg.errors.SerializationFailure as error:
            connection.execute("ROLLBACK")
            return error.sqlstate
        return None

    with (
        psycopg.connect(old.address, autocommit=True) as first,
        psycopg.connect(old.address, autocommit=True) as second,
        old.superuser() as superuser,
    ):
        assert enqueue(first, "a") is None
        waiting = start_until_it_waits(lambda: enqueue(second, "b"), superuser)
        first.execute(ending.encode())
        if tenant == "REPEATABLE READ COMMIT":  # its snapshot cannot show the key
            assert waiting.result(60) == "40001"
            assert enqueue(second, "b") is None
        else:
            assert waiting.result(60) is None
        second.execute("COMMIT")
        found = superuser.execute(
            "SELECT count(*) FROM work_item w JOIN tenant_key k USING (tenant_id) WHERE tenant_id = %s"
            " AND w.op_digest = item_digest(k.inner_pad, k.outer_pad, tenant_id, operation_id)",
            [tenant],
        )
        assert found.fetchone() == (2 if ending == "COMMIT" else 1,)


def test_an_erased_tenant_stays_refused(old: Old) -> None:
    erase = (
        "INSERT INTO tenant (tenant_id, tenant_digest, erased_since) VALUES ('erased', 'x', now());"
        " INSERT INTO erasure (tenant_digest, whole_tenant, stage, made_by, agreed_by, ended_at)"
        " VALUES ('x', true, 'ended', 1, 2, now());"
    )
    remove, forget = "DELETE FROM tenant WHERE tenant_id = 'erased';", "UPDATE adoption SET erased_tenants = '{}';"
    with old.superuser() as superuser:

        def enqueues(tenant: str, after: str) -> bool:
            as_app = f"SET LOCAL SESSION AUTHORIZATION {old.role}; " + insert(
                ", payload_ref", ", 'r'", key=f"'{tenant}', 'a'"
            )
            found = result(superuser, after + as_app)
            assert found == "FW001" or isinstance(found, list)
            return bool(found != "FW001")

        assert not enqueues("erased", erase)
        assert not enqueues("erased", erase + remove)
        assert enqueues("another", erase + remove)
        assert not enqueues("erased", erase + remove + forget)  # as after an erasure by an earlier release


def test_a_column_and_a_reader_that_an_administrator_adds_work_after_the_next_run(old: Old) -> None:
    with old.superuser() as superuser, psycopg.connect(old.address, autocommit=True) as app:
        superuser.execute(f"ALTER TABLE work_item ADD later int; GRANT SELECT ON public.work_item TO {VIEWER}".encode())
        catch_up(workers=[old.role], say=lambda line: None)
        assert app.execute(
            insert(", later", ", 7", key="'t', 'later'", then="RETURNING later, max_attempts").encode()
        ).fetchone() == (7, 3)
        superuser.execute(f"SET SESSION AUTHORIZATION {VIEWER}".encode())
        assert superuser.execute("SELECT max(later) FROM public.work_item").fetchone() == (7,)
    assert drift.differences() == ()
