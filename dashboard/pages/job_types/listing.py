"""The rows of the table of job types: each shard's, and their sum."""

import datetime
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, replace

from fencewatch.dashboard.pages.job_types.tables import JobTypeRow
from fencewatch.workitems.queries.common.job_facts import all_job_facts, facts_of
from fencewatch.workitems.queries.common.reading import in_parts, items_clock
from fencewatch.workitems.queries.common.scope import Scope
from fencewatch.workitems.queries.job_types import holds
from fencewatch.workitems.queries.job_types.job_load import Load, loads, summed
from fencewatch.workitems.queries.status.mirror import Status
from fencewatch.workitems.states import LEGACY


@dataclass(frozen=True, kw_only=True)
class Listing:
    """The job types with their work at the time `at`. `left_out` names the counts that took too long."""

    at: datetime.datetime
    rows: Sequence[JobTypeRow]
    left_out: Sequence[str]


def listing(scope: Scope, mirror: Status | None) -> Listing:
    """Read the current shard's job types, with the work of the tenants in `scope`."""
    at, paused = items_clock(), holds.in_force()
    registered = {facts.name: facts for facts in all_job_facts()}
    with in_parts() as parts:
        found = loads(scope, list(registered), at=at, parts=parts)
    rows = [
        JobTypeRow(
            facts=registered.get(name) or facts_of(name, None),
            load=_of_mirror(load, mirror) if mirror else load,
            provider_pause=paused.by_providers.get(name),
            tenant_holds=[one for one in paused.of_tenants if one.job_type == name],
        )
        for name, load in found.items()
        if not (
            name == LEGACY
            and mirror
            and mirror.lacks_untyped_jobs
            and not any(one.items for one in load.counts.values())
        )
    ]
    return Listing(at=at, rows=rows, left_out=parts.left_out)


def merged(found: Sequence[Listing]) -> Listing:
    """Add up the shards' listings."""
    by_name: dict[str, list[JobTypeRow]] = defaultdict(list)
    for row in (row for one in found for row in one.rows):
        by_name[row.facts.name].append(row)
    rows = [
        replace(
            same[0],
            load=summed([row.load for row in same]),
            provider_pause=max(filter(None, (row.provider_pause for row in same)), default=None),
            tenant_holds=[hold for row in same for hold in row.tenant_holds],
        )
        for _, same in sorted(by_name.items())
    ]
    left_out = tuple(dict.fromkeys(part for one in found for part in one.left_out))
    return Listing(at=max(one.at for one in found), rows=rows, left_out=left_out)


def _of_mirror(load: Load, mirror: Status) -> Load:
    """Mark the counts of states in which the team's table may have more rows than the mirror lists."""
    counts = {state: replace(one, is_cut=one.is_cut or mirror.misses(state)) for state, one in load.counts.items()}
    return replace(load, counts=counts)
