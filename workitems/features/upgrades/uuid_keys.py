"""Switches a job type's idempotency keys to UUIDs. After an upgrade, each keeps its older key format until switched."""

from fencewatch.workitems.db.audit_context import audit_context
from fencewatch.workitems.db.statements import fetch_all
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.cluster.sharding import metadata_sync
from fencewatch.workitems.jobs.registration.definition_checks import _RESERVED, _is_name

# Workers that started before the migration are of an earlier release. An old one started later is not detected.
_OLD_WORKERS = """
SELECT p.worker
  FROM fencewatch.present_workers() p, fencewatch.django_migrations m
 WHERE p.slots > 0 AND p.job_types ? %s
   AND m.app = 'workitems' AND m.name = '0002_provider_tables' AND p.started_at < m.applied
"""


def has_uuid_keys(name: str) -> bool:
    """Return whether new items of this job type get UUIDs as idempotency keys, rather than keys of the older format."""
    return bool(_column("SELECT for_all_types OR %s = ANY (for_types) FROM fencewatch.key_namespace", name)[0])


def is_registered(name: str) -> bool:
    """Return whether this job type exists in the database."""
    return bool(_column("SELECT name FROM fencewatch.job_type WHERE name = %s", name))


def use_uuid_keys(name: str, *, reason: str) -> bool:
    """Give a job type's future items UUIDs as idempotency keys. Return False if they already get them.

    Raises FencewatchError while a worker of an earlier release is running, because one operation could then be sent
    under two keys and take effect twice. The old worker would send a key of the older format; if a failover then lost
    its claim, the next worker would send the UUID.
    """
    if not _is_name(name) or name in _RESERVED:
        raise FencewatchError("this cannot be the name of a job type. Write it as in billing.pay_back.")
    if has_uuid_keys(name):
        return False
    if old := _old_workers(name):
        raise FencewatchError(
            f"the worker {old[0]} is of an earlier release, and sends keys of the old form. Upgrade every worker first."
            " Nothing was changed."
        )
    with audit_context(reason=reason, using="owner"):
        return bool(_column("SELECT fencewatch.use_uuid_keys(%s)", name)[0])


def _old_workers(name: str) -> list[str]:
    if not shards.is_sharded():
        return _column(_OLD_WORKERS, name)
    answers = shards.query_each(lambda: _column(_OLD_WORKERS, name), seconds=metadata_sync.SECONDS)
    if answers.missing:
        raise FencewatchError(
            f"nothing was changed, since not all workers can be seen. {metadata_sync.about(answers.missing)}"
        )
    return [worker for found in answers.found.values() for worker in found]


def _column(statement: str, name: str) -> list[str]:
    return [value for (value,) in fetch_all(statement, [name], using="owner")]
