"""A worker's role may be limited to some tenants. It can then neither read nor write anything of the others."""

import secrets
from collections.abc import Iterator
from io import StringIO
from typing import Any

import psycopg
import pytest
from django.core.management import CommandError, call_command
from django.db import connections
from psycopg import sql

from fencewatch.workitems import protocol
from fencewatch.workitems.db.guards import drift
from fencewatch.workitems.db.guards import safe_roles as checks
from fencewatch.workitems.db.tenancy import allow_worker, withdraw_worker
from fencewatch.workitems.management.commands import worker
from tests.factories import periodic
from tests.factories.items import HASH, add_job_type, enqueue, row
from tests.factories.limit_waits import limit
from tests.factories.pauses import digest_of_tenant, pause
from tests.factories.people import add_person
from tests.fixtures.cluster import ADDRESS, Cluster, Database

CLAIM = (
    "UPDATE work_item SET state = 'claimed', fence = fence + 1, stamping_fence = fence + 1, attempts ="
    " attempts + 1, lease_owner = 'x',"
    " lease_expires_at = clock_timestamp() + interval '1 minute' WHERE state = 'queued' RETURNING tenant_id"
)
INSERT = "INSERT INTO work_item (tenant_id, operation_id, payload_hash, payload_ref) VALUES (%s, 'plain', 'x', 'ref')"
STORE = "INSERT INTO payload (tenant_id, payload_ref, body) VALUES (%s, 'mine', 'x')"


@pytest.fixture
def group(cluster: Cluster, database: Database) -> Iterator[tuple[str, str]]:
    """A new login role, member of fencewatch_worker: its name and its address."""
    name, password = f"group_{secrets.token_hex(4)}", secrets.token_hex(12)
    with cluster.connect() as connection:
        connection.execute(
            sql.SQL("CREATE ROLE {} LOGIN PASSWORD {}").format(sql.Identifier(name), sql.Literal(password))
        )
        connection.execute(
            sql.SQL("GRANT fencewatch_worker TO {} WITH INHERIT TRUE, SET FALSE").format(sql.Identifier(name))
        )
        connection.execute(sql.SQL("ALTER ROLE {} SET search_path = public, fencewatch").format(sql.Identifier(name)))
    yield name, f"postgresql://{name}:{password}@{ADDRESS}/{database.name}"
    with cluster.connect() as connection:
        connection.execute(sql.SQL("DROP ROLE {}").format(sql.Identifier(name)))


@pytest.fixture
def work(tenants: tuple[str, str]) -> tuple[str, str]:
    """Two tenants, each with an item and a payload."""
    add_job_type(foreign_claims=True)
    for tenant in tenants:
        enqueue(tenant)
        with connections["worker"].cursor() as cursor:
            cursor.execute("INSERT INTO payload (tenant_id, payload_ref, body) VALUES (%s, 'ref', 'x')", [tenant])
    return tenants


def visible_tenants(connection: Any) -> list[set[str]]:
    return [
        {tenant for (tenant,) in connection.execute(f"SELECT tenant_id FROM {table}").fetchall()}
        for table in ("work_item", "payload")
    ]


def test_a_role_without_tenants_sees_nothing(group: tuple[str, str], work: tuple[str, str]) -> None:
    with psycopg.connect(group[1], autocommit=True) as connection:
        assert visible_tenants(connection) == [set(), set()]
        assert connection.execute(CLAIM).fetchall() == []


def test_a_role_learns_only_of_its_own_tenants_pauses(group: tuple[str, str], work: tuple[str, str]) -> None:
    allow_worker(role=group[0], tenant_id=work[0])
    omar = add_person("omar", None)
    for tenant in work:
        pause(omar, tenant)
    with psycopg.connect(group[1], autocommit=True) as connection:
        assert connection.execute("SELECT held_work()").fetchone() == ([f"test.job/{digest_of_tenant(work[0]).hex()}"],)


def test_a_role_learns_nothing_of_another_tenants_history(group, work, superuser) -> None:
    allow_worker(role=group[0], tenant_id=work[0])
    protocol.claim(job_type="test.job", worker="host/1/aaaa", limit=2)
    items = superuser.execute("SELECT w::text FROM work_item w ORDER BY tenant_id = %s DESC", [work[0]]).fetchall()
    asked = """SELECT is_first_takeover(jsonb_populate_record(%s::work_item, '{"runs_alone": false}'))"""
    with psycopg.connect(group[1], autocommit=True) as connection:
        assert [connection.execute(asked, item).fetchone() for item in items] == [(True,), (False,)]


def test_a_role_sees_its_tenants_only(group: tuple[str, str], work: tuple[str, str]) -> None:
    allow_worker(role=group[0], tenant_id=work[0])
    with psycopg.connect(group[1], autocommit=True) as connection:
        assert visible_tenants(connection) == [{work[0]}, {work[0]}]
        assert connection.execute(CLAIM).fetchall() == [(work[0],)]
        assert row(work[1])["state"] == "queued"


@pytest.mark.parametrize("of_another", [0, 1, None])
def test_tenants_of_another_role_do_not_count(
    of_another: int | None, group: tuple[str, str], work: tuple[str, str]
) -> None:
    allow_worker(role="fencewatch_intake", tenant_id=None if of_another is None else work[of_another])
    with psycopg.connect(group[1], autocommit=True) as connection:
        assert visible_tenants(connection) == [set(), set()]
        allow_worker(role=group[0], tenant_id=work[0])
        assert visible_tenants(connection) == [{work[0]}, {work[0]}]


def test_a_role_writes_only_for_its_tenants(group: tuple[str, str], work: tuple[str, str]) -> None:
    allow_worker(role=group[0], tenant_id=work[0])
    ask = "SELECT outcome FROM fencewatch.enqueue(%s, %s, %s, 'ref', 'test.job')"
    with psycopg.connect(group[1], autocommit=True) as connection:
        assert connection.execute(ask, [work[0], "new", HASH]).fetchone() == ("enqueued",)
        for operation in ("new", "op-1"):
            with pytest.raises(psycopg.errors.InsufficientPrivilege):
                connection.execute(ask, [work[1], operation, HASH])
        bulk = (
            "SELECT fencewatch.backfill_items(ARRAY[%s], '{bulk}', '{h}', '{r}', '{test.job}', NULL, NULL, '{b}', NULL)"
        )
        for plain in (INSERT, STORE, bulk):
            assert connection.execute(plain, [work[0]]).rowcount == 1
            with pytest.raises(psycopg.errors.InsufficientPrivilege):
                connection.execute(plain, [work[1]])


def test_an_update_without_a_condition_changes_only_the_roles_tenants(
    group: tuple[str, str], work: tuple[str, str]
) -> None:
    """For such a statement PostgreSQL does not apply the policy for reading."""
    allow_worker(role=group[0], tenant_id=work[0])
    protocol.claim(job_type="test.job", worker="w", limit=2)
    with psycopg.connect(group[1], autocommit=True) as connection:
        parked = connection.execute(
            "UPDATE work_item SET state = 'unknown', lease_owner = NULL, lease_expires_at = NULL"
        )
        assert parked.rowcount == 1
    assert [row(tenant)["state"] for tenant in work] == ["unknown", "claimed"]


def test_security_definer_functions_respect_the_roles_tenants(
    group: tuple[str, str], work: tuple[str, str], superuser: Any
) -> None:
    allow_worker(role=group[0], tenant_id=work[0])
    claims = protocol.claim(job_type="test.job", worker="w", limit=2)
    with psycopg.connect(group[1], autocommit=True) as connection:
        for claim in claims:
            is_own = claim.tenant_id == work[0]
            key = (claim.tenant_id, claim.operation_id)
            noted = connection.execute(
                "SELECT fencewatch.note(%s, %s, %s, %s, 'check', 'ok', NULL)", [*key, claim.fence, claim.worker]
            ).fetchone()
            raised = connection.execute(
                "SELECT fencewatch.note_error(%s, %s, %s, %s, 'ValueError', '')", [*key, claim.fence, claim.worker]
            ).fetchone()
            late = connection.execute(
                "SELECT fencewatch.note_rejected(%s, %s, %s, 'sleeper', 'begin')", [*key, claim.fence - 1]
            ).fetchone()
            assert (noted, raised, late) == ((is_own,), (is_own,), (is_own,))
            referred = connection.execute(
                "SELECT * FROM fencewatch.refer(%s, %s, %s, %s, 're_1')", [*key, claim.fence, claim.worker]
            ).fetchall()
            protocol.refer(claim, reference="re_2")
            read = connection.execute("SELECT * FROM fencewatch.references_of(%s, %s)", key).fetchall()
            assert (len(referred), len(read)) == ((1, 2) if is_own else (0, 0))


def test_reconcilers_and_superusers_are_not_limited_to_tenants(work: tuple[str, str], superuser: Any) -> None:
    (claim,) = protocol.claim(job_type="test.job", worker="w")
    note = "SELECT fencewatch.note_error(%s, %s, %s, %s, 'ValueError', 'text')"
    key = [claim.tenant_id, claim.operation_id, claim.fence, claim.worker]
    with connections["reconciler"].cursor() as cursor:
        cursor.execute(note, key)
        assert cursor.fetchone() == (True,)
    assert superuser.execute(note, key).fetchone() == (True,)


def test_a_role_without_tenants_can_record_a_message_without_a_tenant(group: tuple[str, str], superuser: Any) -> None:
    with psycopg.connect(group[1], autocommit=True) as connection:
        connection.execute("SELECT fencewatch.reject_intake(NULL, 'orders', '', 'broken', 'x', sha256('x'), 1)")
    assert superuser.execute("SELECT tenant_id FROM intake_rejected").fetchall() == [(None,)]


def test_tombstones_of_other_tenants_do_not_answer(
    group: tuple[str, str], work: tuple[str, str], superuser: Any
) -> None:
    superuser.execute(
        "INSERT INTO tombstone (op_digest, tenant_digest, digest_key_version, item_id, job_type,"
        " payload_hash, state, fence, ended_at)"
        " SELECT fencewatch.item_digest(k.inner_pad, k.outer_pad, k.tenant_id, 'plain'), t.tenant_digest, 1,"
        " 0, 'x', '\\x01', 'succeeded', 0, clock_timestamp()"
        "   FROM fencewatch.tenant_key k JOIN tenant t USING (tenant_id)"
    )
    allow_worker(role=group[0], tenant_id=work[0])
    ask = "SELECT count(*) FROM fencewatch.tombstone_of(%s, 'plain')"
    with psycopg.connect(group[1], autocommit=True) as connection:
        assert [connection.execute(ask, [tenant]).fetchone() for tenant in work] == [(1,), (0,)]
        assert connection.execute(INSERT, [work[0]]).rowcount == 0, "it is a replay"
        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            connection.execute(INSERT, [work[1]])


def test_all_tenants_can_be_named_and_withdrawn(group: tuple[str, str], work: tuple[str, str], superuser: Any) -> None:
    with psycopg.connect(group[1], autocommit=True) as connection:
        assert allow_worker(role=group[0], tenant_id=None, reason="the old fleet")
        assert not allow_worker(role=group[0], tenant_id=None)
        assert visible_tenants(connection) == [set(work), set(work)]
        assert sorted(connection.execute(CLAIM).fetchall()) == [(tenant,) for tenant in work]
        assert [connection.execute(plain, [tenant]).rowcount for plain in (INSERT, STORE) for tenant in work] == [1] * 4
        assert withdraw_worker(role=group[0], tenant_id=None)
        assert not withdraw_worker(role=group[0], tenant_id=None)
        assert visible_tenants(connection) == [set(), set()]
    entered = superuser.execute(
        "SELECT e.verb, t.reason FROM audit_entry e LEFT JOIN audit_text t USING (entry_id)"
        " WHERE e.verb LIKE 'worker%' ORDER BY e.entry_id"
    ).fetchall()
    assert entered == [("worker_allow", "the old fleet"), ("worker_withdraw", None)]


def test_a_role_with_tenants_is_no_drift_and_may_run_a_worker(
    group: tuple[str, str], work: tuple[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    assert [difference.object for difference in drift.differences()] == [
        f"membership of {group[0]} in fencewatch_worker"
    ]
    allow_worker(role=group[0], tenant_id=work[0])
    assert drift.differences() == ()

    connections.close_all()
    user, password = group[1].partition("://")[2].partition("@")[0].split(":")
    for alias in ("worker", "keeper"):
        monkeypatch.setitem(connections[alias].settings_dict, "USER", user)
        monkeypatch.setitem(connections[alias].settings_dict, "PASSWORD", password)
    assert checks.role_problem("worker") is None
    assert "is a member of fencewatch_worker" in (_refusal("keeper") or "")
    connections.close_all()


def _refusal(alias: str) -> str | None:
    try:
        return checks.role_problem(alias)
    except checks.ImproperlyConfigured as error:
        return str(error)


def test_the_command_lists_roles_with_their_tenants_and_reports_errors(
    group: tuple[str, str], work: tuple[str, str]
) -> None:
    output = StringIO()
    call_command("worker_scope", "allow", group[0], "--tenant", work[0], "--reason", "test", stdout=output)
    call_command("worker_scope", "allow", group[0], "--tenant", work[0], "--reason", "test", stdout=output)
    call_command("worker_scope", "list", stdout=output)
    lines = output.getvalue().splitlines()
    assert lines[:4] == ["done", lines[1], "nothing to change", lines[1]]
    assert lines[1].startswith(f"Workers of {group[0]} see: North (tn_")
    assert lines[4].startswith(f"{group[0]}  tn_")
    for arguments, sentence in (
        (("allow", "nobody_at_all", "--all", "--reason", "x"), "there is no such role"),
        (("allow", group[0], "--tenant", "nobody", "--reason", "x"), "there is no such tenant"),
        (("allow", group[0], "--all", "--reason", " "), "enter a reason"),
    ):
        with pytest.raises(CommandError, match=sentence):
            call_command("worker_scope", *arguments)


def test_a_worker_warns_at_its_start_if_it_sees_no_tenant(
    group: tuple[str, str], work: tuple[str, str], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    with psycopg.connect(group[1], autocommit=True) as connection:
        monkeypatch.setattr(worker, "fetch_value", lambda query, using: connection.execute(query).fetchall()[0][0])
        worker.Command()._warn([])
        assert "sees no tenant" in capsys.readouterr().err
        allow_worker(role=group[0], tenant_id=work[0])
        worker.Command()._warn([])
        assert "sees no tenant" not in capsys.readouterr().err


def test_a_role_can_check_the_rules_but_cannot_stop_the_work_of_others(
    group: tuple[str, str], work: tuple[str, str], superuser: Any
) -> None:
    allow_worker(role=group[0], tenant_id=work[0])
    ask = "SELECT outcome FROM fencewatch.enqueue(%s, 'op-1', %s, 'ref', %s)"
    with psycopg.connect(group[1]) as connection:
        tenants, job_type = connection.execute("SELECT * FROM fencewatch.begin_probe()").fetchall()[0]
        assert [connection.execute(ask, [tenant, HASH, job_type]).fetchone() for tenant in tenants] == [
            ("enqueued",),
            ("enqueued",),
        ]
        connection.rollback()
        for _ in range(2):
            connection.execute("SELECT fencewatch.keep_checks('test.job', '{any}', '{false}', '{It fails.}', true)")
            connection.commit()
    assert superuser.execute("SELECT held_until FROM job_type WHERE name = 'test.job'").fetchone() == (None,)


def test_a_check_by_a_worker_of_some_tenants_stops_nothing(
    group: tuple[str, str], work: tuple[str, str], superuser: Any
) -> None:
    """What fails for it may work for the others."""
    allow_worker(role=group[0], tenant_id=work[0])
    keep = "SELECT fencewatch.keep_checks('test.job', '{target_refuses}', '{f}', '{It says so.}', true)"
    with psycopg.connect(group[1], autocommit=True) as connection:
        for _ in "123":
            connection.execute(keep)
    assert superuser.execute("SELECT held_reason FROM job_type WHERE name = 'test.job'").fetchone() == ("",)


def test_a_role_settles_and_defers_only_for_its_tenants_and_pauses_nobody(
    group: tuple[str, str], work: tuple[str, str], superuser: Any
) -> None:
    allow_worker(role=group[0], tenant_id=work[0])
    for claim in protocol.claim(job_type="test.job", worker="w", limit=2):
        protocol.begin(claim)
    before = row(work[1])
    of_claim = [work[1], "op-1", before["fence"], "w"]
    with psycopg.connect(group[1], autocommit=True) as connection:
        assert connection.execute("SELECT defer(%s, %s, %s, %s, 'pending', 1)", of_claim).fetchall() == []
        assert connection.execute("SELECT withdraw_stamp(%s, %s, %s, %s, '')", of_claim).fetchall() == []
        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            connection.execute("SELECT settle(%s, 'test.job', NULL, 're_1', 'succeeded', 'paid')", [work[1]])
        connection.execute("SELECT pause_job_type('test.job', 60)")
    assert row(work[1]) == before
    assert superuser.execute("SELECT held_types()").fetchone() == ([],)


def test_a_role_schedules_only_for_its_tenants(group: tuple[str, str], tenants: tuple[str, str]) -> None:
    job = periodic.deploy(cron_tenants="all")[periodic.NAME]
    allow_worker(role=group[0], tenant_id=tenants[0])
    ask = "SELECT fencewatch.unscheduled_tenants(%s, %s, NULL, now(), 'key', false)"
    with psycopg.connect(group[1], autocommit=True) as connection:
        assert connection.execute(ask, [job.name, [job.fingerprint]]).fetchone() == ([tenants[0]],)


def test_a_role_keeps_its_own_progress_in_a_schedule(
    group: tuple[str, str], tenants: tuple[str, str], superuser: Any
) -> None:
    code = periodic.deploy(cron_tenants="all")
    allow_worker(role=group[0], tenant_id=tenants[0])
    ask = "SELECT handled_until IS NOT NULL FROM fencewatch.schedule_progress(%s)"
    with psycopg.connect(group[1], autocommit=True) as connection:
        assert connection.execute(ask, [periodic.NAME]).fetchone() == (False,)
        periodic.years_go_by(superuser)
        periodic.tick(code)
        assert connection.execute(ask, [periodic.NAME]).fetchone() == (False,)
    assert connections["worker"].cursor().execute(ask, [periodic.NAME]).fetchone() == (True,)


def test_a_role_neither_sees_nor_takes_the_limited_items_of_others(
    group: tuple[str, str], work: tuple[str, str], superuser: Any
) -> None:
    limit({"by": "argument", "most": 1})
    allow_worker(role=group[0], tenant_id=work[0])
    digests = [row(tenant)["tenant_digest"] for tenant in work]
    both = "'test.job', %s::bytea[], '{0,0}'"
    with psycopg.connect(group[1], autocommit=True) as connection:
        assert connection.execute(f"SELECT assigned FROM assign_limit_keys({both}, now())", [digests]).fetchone() == (
            1,
        )
        assert connection.execute(
            "SELECT assign_limit_keys_from('test.job', %s, '{op-1}', '{x}')", [[work[1]]]
        ).fetchone() == (None,)
        assert superuser.execute(f"SELECT assigned FROM assign_limit_keys({both}, now())", [digests]).fetchone() == (1,)
        forecast = f"SELECT items FROM limit_room({both}, '{{-infinity,-infinity}}', 5, false)"
        assert connection.execute(forecast, [digests]).fetchone() == ([1, None],)
        search = "SELECT is_free FROM next_free_key('test.job', %s, 0::smallint, '')"
        assert [connection.execute(search, [digest]).fetchone() for digest in digests] == [(True,), (None,)]
        admitted = "SELECT cardinality(admit('test.job', false, %s, '{0,0}', '{-infinity,-infinity}', '{1,1}', 5))"
        assert connection.execute(admitted, [digests]).fetchone() == (1,)
