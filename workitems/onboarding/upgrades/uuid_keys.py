"""UUID keys for a job type of an upgraded installation, whose items otherwise keep getting keys of the old form."""

from django.db import connections

from fencewatch.workitems.cluster.sharding import metadata_sync
from fencewatch.workitems.db import shards
from fencewatch.workitems.db.audit_context import audit_context
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.jobs.definition_checks import _RESERVED, _is_name

# No worker of this release starts before the migration. An old one that has started since cannot be told from it.
_OLD_WORKERS = """
SELECT p.worker
  FROM fencewatch.present_workers() p, fencewatch.django_migrations m
 WHERE p.slots > 0 AND p.job_types ? %s
   AND m.app = 'workitems' AND m.name = '0002_provider_tables' AND p.started_at < m.applied
"""


def has_uuid_keys(name: str) -> bool:
    """Whether new items of this job type get UUIDs."""
    return bool(_column("SELECT for_all_types OR %s = ANY (for_types) FROM fencewatch.key_namespace", name)[0])


def is_registered(name: str) -> bool:
    """Whether the database knows this job type."""
    return bool(_column("SELECT name FROM fencewatch.job_type WHERE name = %s", name))


def use_uuid_keys(name: str, *, reason: str) -> bool:
    """Give UUIDs to the items of a job type that are enqueued from now on. False: they get them already.

    A worker of an earlier release replaces an unsent UUID by a key of the old form. If a failover then loses its claim,
    the next worker sends the UUID, and the provider acts twice. So this refuses while it sees such a worker.
    Raises: FencewatchError.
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
    with connections["owner"].cursor() as cursor:
        cursor.execute(statement, [name])
        return [value for (value,) in cursor.fetchall()]
