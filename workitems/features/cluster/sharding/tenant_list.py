"""The output of `fencewatch tenant list`, merged from all shards."""

from typing import Any

from fencewatch.workitems.db.statements import fetch_all
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.cluster.sharding import metadata_sync
from fencewatch.workitems.identifiers import show


def tenant_lines() -> tuple[list[str], dict[str, str]]:
    """Return one line per tenant, and the error of each shard that did not respond."""
    if not shards.is_sharded():
        return [f"{show(bytes(t), prefix='tn')}  key {keys}  {label or '-'}" for t, label, keys, *_ in _tenants()], {}
    results = shards.query_each(_tenants, seconds=metadata_sync.SECONDS)
    lines: dict[bytes, list[tuple[bool, int, str]]] = {}
    for name, tenants in results.found.items():
        for digest, label, versions, lives_in, moves in tenants:
            line = f"key {versions or '?'}  {'lost ' * (lives_in == name)}in {lives_in or name}  {label or '-'}"
            lines.setdefault(bytes(digest), []).append((lives_in is None, moves, line))
    # Prefer the tenant's own shard, and then the shard that has seen the most moves.
    return [f"{show(digest, prefix='tn')}  {max(seen)[2]}" for digest, seen in lines.items()], dict(results.missing)


def _tenants() -> list[Any]:
    return fetch_all(
        "SELECT t.tenant_digest, t.label, string_agg(k.version::text, ', ' ORDER BY k.version), t.lives_in, t.moves"
        " FROM fencewatch.tenant t LEFT JOIN fencewatch.tenant_key k USING (tenant_id)"
        " GROUP BY t.tenant_id ORDER BY t.created_at",
        using="owner",
    )
