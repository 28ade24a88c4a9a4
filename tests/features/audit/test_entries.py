"""Lists of audit entries stay fast on a long log, because each query uses an index."""

import datetime
import json
from collections.abc import Iterator
from typing import Any

import pytest
from django.db import connections

from fencewatch.workitems.db.tenancy import add_tenant
from fencewatch.workitems.features.audit import entries
from fencewatch.workitems.features.audit.entries import EntryFilters
from fencewatch.workitems.queries.common.cursors import Position
from fencewatch.workitems.queries.common.scope import Scope
from tests.factories.query_plans import nodes
from tests.factories.readers import add_people
from tests.fixtures.cluster import Cluster, Database

pytestmark = pytest.mark.xdist_group("a long log")  # one runner, so that the log is made once

LOG = """
INSERT INTO audit_entry (at, verb, outcome, actor, tenant_digest, op_digest, batch, job_type)
SELECT clock_timestamp() - (40000 - n) * interval '1 minute', 'verb_' || n % 7, 'applied', n % 50,
       (SELECT tenant_digest
          FROM (SELECT *, row_number() OVER (ORDER BY tenant_id) - 1 AS number FROM tenant) t
         WHERE t.number = n % 3),
       sha256(int4send(n / 5)), gen_random_uuid(), CASE n % 200 WHEN 0 THEN 'rare' ELSE 'common' END
  FROM generate_series(1, 40000) n
"""


@pytest.fixture(scope="module")
def database(cluster: Cluster) -> Iterator[Database]:
    """One long log for all tests here, which only read it."""
    with cluster.database() as shared:
        add_people()
        add_tenant(tenant_id="tenant-east")
        with cluster.connect(database=shared.name) as superuser:
            superuser.execute(LOG)
            superuser.execute("VACUUM ANALYZE audit_entry")
        yield shared


@pytest.fixture
def two_tenants(superuser: Any) -> Scope:
    digests = superuser.execute("SELECT tenant_digest FROM tenant ORDER BY tenant_id LIMIT 2").fetchall()
    return Scope(tenants=tuple(bytes(digest) for (digest,) in digests))


@pytest.mark.parametrize("reader", ["every tenant", "two tenants"])
@pytest.mark.parametrize("selection", ["all", "older", "a day long ago", "an item", "a batch", "a job type"])
def test_each_list_of_entries_uses_an_index(
    two_tenants: Scope, reader: str, selection: str, superuser: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    queries: list[tuple[str, Any]] = []
    monkeypatch.setattr(entries, "fetch_all", lambda sql, params, using: queries.append((sql, params)) or [])
    now = datetime.datetime.now(datetime.UTC)
    day = EntryFilters(since=now - datetime.timedelta(days=20), until=now - datetime.timedelta(days=19))
    (batch,) = superuser.execute("SELECT batch FROM audit_entry WHERE entry_id > 100 LIMIT 1").fetchone()
    filters = {"a day long ago": day, "an item": EntryFilters(item=bytes(32)), "a batch": EntryFilters(batch=batch)}
    filters["a job type"] = EntryFilters(job_type="rare")
    old = Position(since=now - datetime.timedelta(days=14), digest=(5).to_bytes(8, "big"))
    entries.keys(
        Scope(sees_all=True) if reader == "every tenant" else two_tenants,
        filters.get(selection, EntryFilters()),
        old if selection == "older" else None,
        take=51,
        ascending=False,
    )
    ((sql, params),) = queries
    with connections["owner"].cursor() as cursor:
        cursor.execute(f"EXPLAIN (ANALYZE, FORMAT JSON) {sql}", params)
        (answer,) = cursor.fetchone()
    (plan,) = json.loads(answer) if isinstance(answer, str) else answer
    for node in nodes(plan["Plan"]):
        if node.get("Relation Name") == "audit_entry":
            assert node["Node Type"] != "Seq Scan", node
            assert node["Actual Rows"] + node.get("Rows Removed by Filter", 0) <= 2_000, node
