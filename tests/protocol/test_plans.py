"""The plans of the worker's statements. On such tables a wrong plan was 4 to 20 times slower."""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import psycopg
import pytest
from django.db import connections, transaction

from fencewatch.workitems import protocol
from fencewatch.workitems.protocol.lease import OLDEST
from fencewatch.workitems.protocol.writes import keys_of
from tests.factories.items import add_job_type, enqueue, guard_off
from tests.factories.statements import as_sent
from tests.fixtures.cluster import TENANTS, Cluster, Database, point_aliases_at

IN_FLIGHT = 2_000
BATCH = 1_000


def explain(name: str, parameters: dict[str, Any], options: str = "COSTS OFF") -> str:
    """The plan of a prepared statement on the worker's connection. Its changes are rolled back.

    EXPLAIN of the statement itself would plan for these values. A prepared statement is planned as in a worker's
    session.
    """
    order: list[str] = []

    def numbered(match: re.Match[str]) -> str:
        if match[1] not in order:
            order.append(match[1])
        return f"${order.index(match[1]) + 1}"

    text = re.sub(r"%\((\w+)\)[sb]", numbered, as_sent(name, parameters))
    connections["worker"].ensure_connection()
    connection = connections["worker"].connection
    with transaction.atomic(using="worker"), psycopg.ClientCursor(connection) as cursor:
        cursor.execute(f"PREPARE explained AS {text}")
        try:
            cursor.execute(
                f"EXPLAIN ({options}) EXECUTE explained({', '.join(['%s'] * len(order))})",
                [parameters[key] for key in order],
            )
            plan = "\n".join(line for (line,) in cursor.fetchall())
        finally:
            transaction.set_rollback(True, using="worker")
            cursor.execute("DEALLOCATE explained")
    return plan


def fill(superuser: Any, state: str, rows: int) -> None:
    """Insert rows of two tenants as enqueue makes them, but without the triggers, which would take longer."""
    with guard_off(superuser):
        superuser.execute(
            """INSERT INTO work_item (tenant_id, operation_id, payload_hash, payload_ref, state, attempts, job_type,
                   op_digest, tenant_digest, digest_key_version)
               SELECT tenant_id, %(state)s || g, sha256('{}'), 'r', %(state)s, (%(state)s <> 'queued')::int, 'test.job',
                      sha256((tenant_id || %(state)s || g)::bytea), tenant_digest, 1
                 FROM tenant, generate_series(1, %(rows)s / 2) g ORDER BY 1, 2""",
            {"state": state, "rows": rows},
        )


STATISTICS = ["statistics of an empty table", "statistics of a full table"]


def make_busy(superuser: Any, statistics: str) -> list[protocol.Claim]:
    """Make a table with ended, queued and many claimed items. Its statistics are from before or after that.

    Autovacuum is off. It would take new statistics at any time, and meanwhile pages are not pruned, so that updates
    would find no room on the row's own page and would not be heap-only.
    """
    for table in ("work_item", "work_event_1"):
        superuser.execute(f"ALTER TABLE {table} SET (autovacuum_enabled = off)")
    add_job_type()
    fill(superuser, "succeeded", 20_000)  # so that a scan of the whole table is as expensive as in production
    superuser.execute("VACUUM ANALYZE work_item")
    fill(superuser, "queued", 2 * IN_FLIGHT)
    claims = protocol.claim(job_type="test.job", worker="w", limit=IN_FLIGHT)
    if statistics.endswith("full table"):
        superuser.execute("VACUUM ANALYZE work_item")
    return claims


@dataclass(frozen=True, kw_only=True)
class Busy:
    database: Database
    claims: list[protocol.Claim]


# One runner for each kind of statistics, so that each table is made once.
@pytest.fixture(scope="module", params=[pytest.param(kind, marks=pytest.mark.xdist_group(kind)) for kind in STATISTICS])
def shared(request: pytest.FixtureRequest, cluster: Cluster) -> Iterator[Busy]:
    """A busy table with one queued item of another job type."""
    with cluster.database() as database:
        claims = make_busy(database.superuser, request.param)
        add_job_type("small.job")
        enqueue(next(iter(TENANTS)), "small", job_type="small.job")
        yield Busy(database=database, claims=claims)


@pytest.fixture
def busy(shared: Busy) -> list[protocol.Claim]:
    """The claims on the shared table, for tests that do not end them."""
    point_aliases_at(shared.database.name)  # another test may have changed the aliases
    return shared.claims


MANY = {
    "lock": lambda n: {"statement": "60s", "silence": "60s"},
    "begin": lambda n: {"systems": ["C payments.example"] * n},
    "heartbeat": lambda n: {"leases": [60] * n, "progress": [1] * n},
    "extend": lambda n: {"seconds": [5.0] * n},
    "finish": lambda n: {"states": ["succeeded"] * n, "codes": ["done"] * n, "faults": [""] * n},
    "withdraw": lambda n: {"systems": [""] * n},
    "defer": lambda n: {"codes": ["pending"] * n, "seconds": [5.0] * n},
    "retry": lambda n: {},
    "release": lambda n: {"waiting": [False] * n, "away": [None] * n},
}
CLAIM = {
    "job_type": "test.job",
    "worker": "w",
    "limit": 200,
    "alone": False,
    "overdue": False,
    "fingerprint": None,
    "with_payload": True,
    "since": None,
    **OLDEST,
}


def assert_by_primary_key(plan: str, name: str) -> None:
    assert "work_item_pkey" in plan, f"{name} does not use the primary key:\n{plan}"
    assert "Seq Scan on work_item" not in plan, f"{name} scans the table:\n{plan}"
    for index in ("work_item_in_flight", "work_item_queued", "work_item_attention", "work_item_backlog_of_tenant"):
        assert index not in plan, f"{name} uses {index}:\n{plan}"


def test_every_write_under_a_claim_uses_the_primary_key(
    busy: list[protocol.Claim],
) -> None:
    for name, extra in MANY.items():
        for size in (1, BATCH):
            assert_by_primary_key(explain(name, {**keys_of(busy[:size]), **extra(size)}), f"{name} of {size}")


@pytest.mark.parametrize(("overdue", "index"), [(False, "work_item_queued"), (True, "work_item_in_flight")])
def test_claim_and_takeover_use_their_own_indexes(busy: list[protocol.Claim], overdue: bool, index: str) -> None:
    plan = explain("claim", {**CLAIM, "overdue": overdue})
    assert f"Index Scan using {index}" in plan, plan
    assert "Seq Scan on work_item" not in plan, plan
    assert "Tid Scan on work_item" in plan, plan


@pytest.mark.usefixtures("busy")
def test_the_search_for_takeovers_reads_only_claimed_items() -> None:
    plan = explain("overdue", {"job_types": ["test.job"], "first": True, "seconds_ago": 2})
    assert "work_item_in_flight" in plan, plan
    assert "Seq Scan on work_item" not in plan, plan


@pytest.mark.usefixtures("busy")
def test_a_claim_does_not_read_the_queue_of_another_job_type() -> None:
    plan = explain(
        "claim",
        {**CLAIM, "job_type": "small.job", "limit": 1},
        "ANALYZE, TIMING OFF, COSTS OFF",
    )
    assert "Rows Removed by Filter" not in plan, plan


@pytest.mark.parametrize("priority", [0, 1])
def test_a_claim_reads_only_its_partition(busy: list[protocol.Claim], priority: int) -> None:
    one = protocol.due({"test.job": None})["test.job"].partitions[-1]
    share = {"digests": [one.tenant_digest], "priorities": [priority], "heads": [one.head], "shares": [5]}
    plan = explain("claim", {**CLAIM, "by_partition": True, **share}, "ANALYZE, TIMING OFF, COSTS OFF")
    assert re.search(rf"using work_item_partition .*rows={0 if priority else 5}\b", plan), plan
    assert not re.search("Rows Removed by Filter|Sort|Bitmap", plan), plan


@pytest.mark.usefixtures("busy")
def test_a_claim_does_not_read_a_partition_that_was_paused_since_the_poll(shared: Busy) -> None:
    one = protocol.due({"test.job": None})["test.job"].partitions[-1]
    share = {"digests": [one.tenant_digest], "priorities": [0], "heads": [one.head], "shares": [5]}
    superuser = shared.database.superuser
    superuser.execute(
        "INSERT INTO tenant_hold (tenant_digest, job_type, held_until, held_reason, held_by)"
        " VALUES (%s, 'test.job', clock_timestamp() + interval '1 hour', 'a test', 1)",
        [one.tenant_digest],
    )
    try:
        plan = explain("claim", {**CLAIM, "by_partition": True, **share}, "ANALYZE, TIMING OFF, COSTS OFF")
    finally:
        superuser.execute("DELETE FROM tenant_hold")
    assert re.search(r"using work_item_partition .*never executed", plan), plan


@pytest.mark.usefixtures("busy")
def test_a_poll_does_not_read_a_long_backlog() -> None:
    asked = {"job_types": ["test.job"], "since": [None], "seconds_ago": 0, "most": 20}
    plan = explain("due", asked, "ANALYZE, TIMING OFF, COSTS OFF")
    scans = re.findall(r"(\w+ Scan.*? on work_item) .*rows=([\d.]+) loops=(\d+)", plan)
    assert "Index Scan using work_item_partition on work_item" in [scan for scan, _, _ in scans], plan
    assert sum(float(rows) * int(loops) for _, rows, loops in scans) < 30, plan
    assert "Seq Scan on work_item" not in plan, plan


@pytest.mark.usefixtures("busy")
def test_a_sweep_reads_only_claimed_items(shared: Busy) -> None:
    superuser = shared.database.superuser
    read = "SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_xact_user_tables WHERE relid = 'work_item'::regclass"
    with superuser.transaction(force_rollback=True):
        (before,) = superuser.execute(read).fetchone()
        assert superuser.execute("SELECT * FROM sweep(1)").fetchall() == []
        (after,) = superuser.execute(read).fetchone()
    assert after - before <= 2 * IN_FLIGHT


def test_worker_connections_plan_generically(database: Any) -> None:
    for alias in ("worker", "keeper"):
        with connections[alias].cursor() as cursor:
            cursor.execute("SHOW plan_cache_mode")
            assert cursor.fetchone() == ("force_generic_plan",)
            cursor.execute("SHOW jit")
            assert cursor.fetchone() == ("off",)


def test_heartbeats_and_begins_are_heap_only_updates(busy: list[protocol.Claim], shared: Busy) -> None:
    superuser = shared.database.superuser

    def updates() -> tuple[int, int]:
        # An idle session reports the updates of earlier tests only after ten seconds.
        for session in (superuser, *(one.connection for one in connections.all() if one.connection)):
            session.execute("SELECT pg_stat_force_next_flush()")
        superuser.execute("SELECT pg_stat_clear_snapshot()")
        found: tuple[int, int] = superuser.execute(
            "SELECT n_tup_upd, n_tup_hot_upd FROM pg_stat_user_tables WHERE relname = 'work_item'"
        ).fetchone()
        return found

    beating = busy[:: IN_FLIGHT // 200]
    before = updates()
    for claim in beating:
        protocol.begin(claim)
        for progress in (1, 2, 3, 4):
            protocol.heartbeat(claim, progress=progress)
    after = updates()
    total, hot = after[0] - before[0], after[1] - before[1]
    assert total == 5 * len(beating)
    assert hot / total >= 0.95, f"{hot} of {total} heartbeats and begins were HOT"


def test_the_history_of_a_batch_is_written_without_a_nested_loop(cluster: Cluster, shared: Busy) -> None:
    """A session plans the trigger's statement once, at its first use. Here that is a change of a single row."""
    plans: list[str] = []
    change = (
        "UPDATE work_item SET state = 'succeeded', outcome_code = 'done' WHERE state = 'claimed'"
        " AND operation_id = ANY (%s)"
    )
    with cluster.connect(database=shared.database.name) as superuser:
        superuser.add_notice_handler(lambda notice: plans.append(notice.message_primary or ""))
        for setting in (
            "auto_explain.log_min_duration = 0",
            "auto_explain.log_nested_statements = on",
            "client_min_messages = log",
            "plan_cache_mode = force_generic_plan",
        ):
            superuser.execute("LOAD 'auto_explain'")
            superuser.execute(f"SET {setting}")
        with superuser.transaction(force_rollback=True):
            for names in ([shared.claims[0].operation_id], [claim.operation_id for claim in shared.claims[1:]]):
                plans.clear()
                assert superuser.execute(change, [names]).rowcount == len(names)
    (history,) = [plan for plan in plans if "INSERT INTO fencewatch.work_event" in plan]
    assert "Join" in history, history
    assert "Nested Loop" not in history, history
