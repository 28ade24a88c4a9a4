"""What `fencewatch doctor` looks at if there are several databases."""

from collections.abc import Iterator

from django.db import connections

from fencewatch.workitems.cluster.moving import unfinished
from fencewatch.workitems.cluster.sharding import joining, metadata_sync, permission_expiry
from fencewatch.workitems.db import shards
from fencewatch.workitems.maintenance.per_shard import selected
from fencewatch.workitems.readiness.doctor.findings import Finding, Findings
from fencewatch.workitems.readiness.doctor.installation import LOOKS, Look, examine

# These are about this machine, or about what main decides.
ONLY_IN_MAIN = ("fencewatch.env", "broker", "project", "key records", "statements", "people")


def examine_all() -> Iterator[tuple[str, Finding]]:
    """As `examine`, for every database."""
    if not shards.is_sharded() or "owner" not in connections.settings:
        found = []
        for about, finding in examine():
            found.append((about, finding))
            yield about, finding
        if any(about == "tables" and finding.mark == "ok" for about, finding in found):
            yield from (("databases", finding) for finding in _unknown_databases())
        return
    yield from examine([Look(at="databases", how=_databases, fine="all answer, and agree with each other")])
    yield from examine([Look(at="moves", how=_moves, fine="none has left anything undone")])
    for name in selected():
        looks = [look for look in LOOKS if name == shards.MAIN or look.at not in ONLY_IN_MAIN]
        with shards.watched(name):
            found = [(f"{name}, {about}", finding) for about, finding in examine(looks)]
        yield from found


def _unknown_databases() -> Findings:
    """A host whose settings lack the other databases would seem to be well."""
    with connections["owner"].cursor() as cursor:
        cursor.execute("SELECT DISTINCT lives_in FROM fencewatch.tenant WHERE lives_in IS NOT NULL ORDER BY 1")
        if names := ", ".join(name for (name,) in cursor.fetchall()):
            yield Finding(
                "WRONG", f"tenants live in {names}. Set FENCEWATCH_OTHER_DATABASES here as on the other hosts."
            )


def _moves() -> Findings:
    return (Finding("WRONG", sentence, command) for sentence, command in unfinished.problems())


def _databases() -> Findings:
    states, faults = metadata_sync.survey()
    for name, fault in (faults | metadata_sync.differing(states)).items():
        yield Finding("WRONG", metadata_sync.about({name: fault}))
    for name, lease in permission_expiry.leases(list(states)).items():
        if lease.is_expired:
            yield Finding("WRONG", metadata_sync.about({name: "expired"}))
        elif lease.is_late:
            yield Finding(
                "note", f"{name}: {lease}. After that it refuses all people. Check that a keeper reaches both."
            )
    for tenant, homes in joining.misplaced(list(states)).items():
        yield Finding(
            "WRONG",
            f"the tenant {tenant} lives in {' and in '.join(homes)}, so its work may run twice. Run `fencewatch --in"
            " NAME restored --lost` for the database that came back in an older state."
            if homes
            else f"the tenant {tenant} lives in no database. A move has not ended, a database is missing in"
            " FENCEWATCH_OTHER_DATABASES, or one was restored from an older backup (`fencewatch tenant recover --help`).",
        )
