"""Retirement of a job type whose code is gone. Its row, finished items and tombstones stay (deploys.sql)."""

from collections import Counter

from fencewatch.workitems.db.audit_context import audit_context
from fencewatch.workitems.db.statements import execute, fetch_all, fetch_row, fetch_value
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.cluster.sharding import metadata_sync

BATCH = 200  # items in one transaction

_STANDING = """
SELECT t.name IS NOT NULL, coalesce(t.name = 'legacy' OR t.declared_at IS NOT NULL, false),
       EXISTS (SELECT FROM fencewatch.code_of_workers() c WHERE c ? asked.name)
  FROM (SELECT %s::text) asked (name) LEFT JOIN fencewatch.job_type t USING (name)"""
_ENTER = (
    "SELECT fencewatch.enter('job_type_retire', %s, %s, of_subject => jsonb_build_object('of', left(%s, 100)),"
    " why => fencewatch.reason_given())"
)
_REFUSALS = {
    "no_such_job_type": "there is no job type {name}. `fencewatch sync_job_types --check` lists them.",
    "is_foreign": "your own workers run {name}. A job type from a file ends when you remove it from the file.",
    "has_code": "a running worker has the code of {name}. Remove the job, or this name from its former_names, and"
    " restart the workers first.",
    "has_open_items": "{name} has open items: {items}. Deploy its code until they have finished, or add --abandon."
    " That fails the items that cannot have acted, and leaves the others unknown.",
}


class NotRetired(FencewatchError):
    """A job type cannot be retired now. The message says why, and what to do."""


def retire(name: str, *, reason: str, abandon: bool) -> tuple[Counter[str], Counter[str]]:
    """Retire a job type on all shards, and return its open items by state, before and after. Call this on `main`.

    Raises: NotRetired, after an audit entry; django.db.Error if a shard is unreachable. The call can be repeated.
    """
    is_registered, is_foreign, is_run = False, False, False
    for shard in shards.names():
        with shards.on_shard(shard):
            here = fetch_row(_STANDING, [name], using="owner")
        assert here is not None
        is_registered, is_foreign, is_run = is_registered or here[0], is_foreign or here[1], is_run or here[2]
    before = _open_items(name)
    refusals = {
        "no_such_job_type": not is_registered and not before,
        "is_foreign": is_foreign,
        "has_code": is_run,
        "has_open_items": bool(before) and not abandon,
    }
    because = next((code for code, applies in refusals.items() if applies), None)
    with audit_context(reason=reason):
        if because is None and is_registered:
            execute("SELECT fencewatch.mark_retired(%s, true)", [name], using="owner")  # a trigger writes the entry
        else:
            execute(_ENTER, ["refused" if because else "applied", because, name], using="owner")
    if because is not None:
        raise NotRetired(_REFUSALS[because].format(name=name, items=listed(before)))
    if not before:
        return before, before
    metadata_sync.sync(role="owner")  # a shard's guard must know of the retirement
    for shard in shards.names():
        with shards.on_shard(shard):
            while _abandon_some(name, reason):
                pass
    return before, _open_items(name)


def listed(items: Counter[str]) -> str:
    """Format counts by state, such as `2 queued, 1 unknown`."""
    return ", ".join(f"{count:,} {state}" for state, count in sorted(items.items()))


def _abandon_some(name: str, reason: str) -> int:
    with audit_context(reason=reason):
        return int(fetch_value("SELECT fencewatch.abandon_items(%s, %s)", [name, BATCH], using="owner"))


def _open_items(name: str) -> Counter[str]:
    found: Counter[str] = Counter()
    for shard in shards.names():
        with shards.on_shard(shard):
            query = "SELECT state, count(*) FROM fencewatch.open_items(%s) GROUP BY state"
            found.update(dict(fetch_all(query, [name], using="owner")))
    return found
