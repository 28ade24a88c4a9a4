"""Adding shards and tenants to an installation, and finding a tenant's shard. Everything runs as the owner role."""

import secrets
from collections import defaultdict

from django.db import transaction

from fencewatch.workitems.db import tenancy
from fencewatch.workitems.db.statements import execute, fetch_all, fetch_value
from fencewatch.workitems.errors import FencewatchError, UnknownTenant
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.cluster.sharding import metadata_sync
from fencewatch.workitems.features.cluster.shards import MAIN
from fencewatch.workitems.identifiers import check_tenant_id, pads, show

_SET_KEY = "SELECT fencewatch.begin_sharing(%s, %s)"
_IS_USED = "EXISTS (SELECT FROM fencewatch.tenant) OR EXISTS (SELECT FROM fencewatch.auth_user)"


def require_free(name: str) -> None:
    """Raise FencewatchError unless the database configured as `name` is unused, or already joined under that name."""
    with shards.on_shard(MAIN):
        execute(_SET_KEY, pads(secrets.token_bytes(32)), using="owner")  # gives main its installation key
        ours = metadata_sync.state()
    if ours.is_suspended:
        raise FencewatchError(metadata_sync.about({MAIN: "suspended"}))
    with shards.on_shard(name):
        found = metadata_sync.state()
        if found.installation == ours.installation:
            if found.name != name:
                raise FencewatchError(f"this is the database {found.name}, or a copy of it. Name an empty database.")
        elif found.installation or (
            fetch_value("SELECT to_regclass('fencewatch.tenant')", using="owner")
            and fetch_value(f"SELECT {_IS_USED}", using="owner")
        ):
            raise FencewatchError("this database has tenants or users of its own. Name an empty database.")
        elif _has_tenants(name):
            raise FencewatchError(
                f"tenants live in {name}, but this database is empty. Restore the backup of {name}, or take another"
                " name."
            )


def _has_tenants(name: str) -> bool:
    with shards.on_shard(MAIN):
        return bool(fetch_all("SELECT FROM fencewatch.tenant WHERE lives_in = %s LIMIT 1", [name], using="owner"))


def join(name: str) -> None:
    """Add a migrated database as the shard `name`. Repeating the call is harmless. Raises FencewatchError.

    The new shard gets the users, permissions and job types of `main`, and the key that protects the metadata sync.
    """
    require_free(name)
    with shards.on_shard(MAIN):
        (key,) = fetch_all("SELECT inner_pad, outer_pad FROM fencewatch.parcel_key", using="owner")
    with shards.on_shard(name), transaction.atomic(using="owner"):
        naming = (
            f"UPDATE fencewatch.this_database SET name = %s WHERE name = 'main' AND NOT ({_IS_USED}) RETURNING name"  # noqa: S608
        )
        if fetch_all(naming, [name], using="owner"):
            execute(_SET_KEY, key, using="owner")
    metadata_sync.sync_pair(MAIN, name, role="owner")


def renew() -> dict[str, str]:
    """Force a full metadata sync from the shard `main`, even to shards that appear to be up to date."""
    shards.query_each(
        lambda: execute("SELECT fencewatch.raise_version()", using="owner"), seconds=metadata_sync.SECONDS, among=[MAIN]
    )
    return metadata_sync.sync()


def add_tenant(*, tenant_id: str, label: str = "", to: str = MAIN) -> bytes:
    """Create a tenant on the shard `to`, and return its digest. The next metadata sync informs the other shards.

    Raises FencewatchError, or django.db.IntegrityError if the tenant exists.
    """
    if to not in shards.names():
        raise FencewatchError(f"there is no such database. There are: {', '.join(shards.names())}.")
    check_tenant_id(tenant_id)
    # Sync first, so that main knows all existing tenants.
    if faults := {name: fault for name, fault in metadata_sync.sync().items() if name in (MAIN, to)}:
        raise FencewatchError(f"nothing was changed. {metadata_sync.about(faults)}")
    with shards.on_shard(MAIN), transaction.atomic(using="owner"):
        if to == MAIN:
            return tenancy.add_tenant(tenant_id=tenant_id, label=label)
        # Main's row reserves the id across shards. It commits last; if it is lost, the metadata sync restores it.
        execute(
            "INSERT INTO fencewatch.tenant (tenant_id, tenant_digest, label, lives_in) VALUES (%s, %s, %s, %s)",
            [tenant_id, secrets.token_bytes(32), label, to],
            using="owner",
        )
        with shards.on_shard(to):
            digest = tenancy.add_tenant(tenant_id=tenant_id, label=label)
        execute(
            "UPDATE fencewatch.tenant SET tenant_digest = %s WHERE tenant_id = %s", [digest, tenant_id], using="owner"
        )
    return digest


def home_of(tenant_id: str) -> str:
    """Return the name of the tenant's shard, as confirmed by that shard. Raises FencewatchError."""
    if not shards.is_sharded():
        return MAIN
    check_tenant_id(tenant_id)
    sql = "SELECT lives_in FROM fencewatch.tenant WHERE tenant_id = %s"
    results = shards.query_each(lambda: fetch_all(sql, [tenant_id], using="owner"), seconds=metadata_sync.SECONDS)
    for name, found in results.found.items():
        if found == [(None,)]:
            return name
    if results.missing:
        raise FencewatchError(f"the tenant was not found. {metadata_sync.about(results.missing)}")
    if any(found == [(name,)] for name, found in results.found.items()):
        raise FencewatchError("a restore has lost the tenant. See `fencewatch tenant recover --help`.")
    if any(results.found.values()):
        raise FencewatchError("the tenant is moving to another database. Try again when the move has ended.")
    raise UnknownTenant


def misplaced(among: list[str]) -> dict[str, list[str]]:
    """Return the tenants that do not live on exactly one shard, as {short digest: the shards that claim the tenant}."""
    sql = "SELECT tenant_id, tenant_digest, t.lives_in FROM fencewatch.known_tenants() JOIN fencewatch.tenant t"
    sql += " USING (tenant_id, tenant_digest)"
    results = shards.query_each(lambda: fetch_all(sql, using="owner"), seconds=metadata_sync.SECONDS, among=among)
    homes, shown = defaultdict[str, list[str]](list), {}
    for name, tenants in results.found.items():
        for tenant_id, digest, lives_in in tenants:
            shown[tenant_id] = show(bytes(digest), prefix="tn")
            homes[tenant_id] += [name] if lives_in is None else []
    all_answered = len(results.found) == len(shards.names())
    return {shown[tenant]: found for tenant, found in homes.items() if len(found) > 1 or (all_answered and not found)}
