"""The `fencewatch doctor` check that the dashboard can use its read replicas."""

import time
from collections.abc import Iterator

from django.db import Error, connections

from fencewatch.workitems.conf.databases import DASHBOARD, REPLICA, replica_lag_seconds
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.cluster.replicas.positions import Unfit, query_primary, query_replica, with_replica
from fencewatch.workitems.features.readiness.doctor.findings import Finding

NEXT_STEPS = {
    Unfit.UNREACHABLE: "Check that it runs, that fencewatch_web may sign in there, and that FENCEWATCH_REPLICAS is right.",
    Unfit.FOREIGN: "Correct its entry in FENCEWATCH_REPLICAS.",
    Unfit.PROMOTED: "If it was promoted, make a new standby. Name a standby in FENCEWATCH_REPLICAS.",
    Unfit.CUT_OFF: "Read its log, and check its primary_conninfo.",
    Unfit.OTHER_TIMELINE: "Let it follow the new primary. Then run CHECKPOINT on the primary and on the replica.",
    Unfit.BEHIND: "Look at pg_stat_replication on the primary, and for long queries or a paused replay on the replica.",
}


def check_replicas() -> Iterator[tuple[str, Finding]]:
    """Yield a name and a doctor result for each read replica that this host's dashboard is configured to use."""
    return ((REPLICA + name, _finding(name)) for name in with_replica())


def _finding(database: str) -> Finding:
    try:
        fault = fault_of_replica(database)
    except Error:
        return Finding("-", "not checked, since that needs its primary")
    if fault:
        return Finding("WRONG", f"it {fault}, so the dashboard reads from the primary. {NEXT_STEPS[fault]}")
    return Finding("ok", "follows its primary")


def fault_of_replica(database: str) -> Unfit | None:
    """Return why the dashboard cannot use a shard's replica, or None. Wait up to the allowed lag for it to catch up."""
    with shards.on_shard(database):
        primary = query_primary(connections[DASHBOARD], database)
    until = time.monotonic() + replica_lag_seconds()
    while time.monotonic() < until:
        try:
            replica = query_replica(connections[REPLICA + database])
        except Error:
            return Unfit.UNREACHABLE
        if (fault := replica.fault(primary)) or replica.lsn >= primary.position.lsn:
            return fault
        time.sleep(0.1)
    return Unfit.BEHIND
