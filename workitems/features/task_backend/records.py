"""Reading and writing of task records: an item's state, and the attempts at its task. The SQL is in records.sql."""

import json
import os
from concurrent.futures import ThreadPoolExecutor
from functools import cache
from time import sleep
from typing import Any, cast

from django.db import InterfaceError, OperationalError, connections

from fencewatch.workitems.conf import options
from fencewatch.workitems.db import stand_in
from fencewatch.workitems.db.statements import fetch_value, is_cut_off
from fencewatch.workitems.errors import UnknownTenant
from fencewatch.workitems.jobs import routes
from fencewatch.workitems.jobs.producer import ask, database_of
from fencewatch.workitems.jobs.stores import PostgresPayloads, payload_store
from fencewatch.workitems.jobs.work import Work

type Record = dict[str, Any]  # as `task_record` returns it

_PAUSES = (0, 1, 2, 4, 8, 15)  # seconds between tries while the database is unreachable


def find(digest: bytes, *, tenant: str | None, with_payload: bool) -> Record | None:
    """Read a task's record on the caller's own connection, with its payload's bytes as `body` if asked for.

    Without `tenant`, ask each shard in turn. Raise django.db.Error if a shard that may have the task is unreachable.
    """
    if queue := stand_in.current():
        return cast("Record | None", queue.tasks.find(digest, tenant))
    statement = "SELECT record::text, body, tenant_id, payload_ref FROM fencewatch.task_result(%b::bytea, %b::text, %b)"
    fault = None
    for alias in _aliases(tenant):
        try:
            rows = ask(statement, [digest, tenant, with_payload], using=alias)
        except (OperationalError, InterfaceError) as error:
            fault = error
            continue
        for record, body, tenant_id, payload_ref in rows:
            store = payload_store(alias) if with_payload and body is None else None
            if store is not None and not isinstance(store, PostgresPayloads):  # whose table the caller may not read
                body = store.get(tenant_id=tenant_id, payload_ref=payload_ref)
            return dict(json.loads(record), body=body)
    if fault is not None:
        raise fault
    return None


def _aliases(tenant: str | None) -> list[str]:
    """Return the aliases of the databases that may have a tenant's tasks, the one with an open transaction first."""
    shards = routes.routes(options.DATABASE)
    if not shards:
        return [options.DATABASE]
    in_transaction = [alias for alias in shards.values() if connections[alias].in_atomic_block]
    if tenant is None or in_transaction:
        return list(dict.fromkeys([*in_transaction, *shards.values()]))
    try:
        return [database_of(tenant)]
    except UnknownTenant:
        return []


def start(work: Work) -> Record | None:
    """Record that this claim starts its task, and return the task's record. Return None if the claim is lost."""
    if queue := stand_in.current():
        return cast("Record", queue.tasks.start(work))
    found = _send(work, "SELECT fencewatch.start_task(%s, %s, %s, %s)::text", *_claim(work))
    return None if found is None else dict(json.loads(found))


def end(
    work: Work, *, returned: str | None = None, error_class: str | None = None, traceback: str | None = None
) -> None:
    """Store the JSON text that this claim's task returned, or its error. Store nothing if the claim is lost."""
    if queue := stand_in.current():
        queue.tasks.end(work, returned=returned, error_class=error_class, traceback=traceback)
        return
    _send(
        work, "SELECT fencewatch.end_task(%s, %s, %s, %s, %s, %s, %s)", *_claim(work), returned, error_class, traceback
    )


def reread(work: Work) -> Record | None:
    """Return the record of a worker's task after its claim has ended."""
    if queue := stand_in.current():
        return cast("Record", queue.tasks.record(cast("Any", work).item))
    statement = "SELECT record::text FROM fencewatch.task_result(%s, %s, false)"
    found = _send(work, statement, work.claim.op_digest, work.tenant_id)
    return None if found is None else dict(json.loads(found))


def _claim(work: Work) -> tuple[str, str, int, str]:
    return work.tenant_id, work.operation_id, work.fence, work.claim.worker


def _send(work: Work, statement: str, *parameters: Any) -> Any:
    """Run an idempotent statement as the worker. After a broken connection, try again while the lease lasts."""
    pauses = iter(_PAUSES)
    while True:
        try:
            return _thread(os.getpid()).submit(_fetch, statement, parameters, work.using).result()
        except (OperationalError, InterfaceError) as error:
            pause = next(pauses, None)
            if not is_cut_off(error) or pause is None or (pause and work.seconds_left() <= pause):
                raise
            sleep(pause)


@cache
def _thread(pid: int) -> ThreadPoolExecutor:
    """Return the thread that writes for all tasks of this process, so that they share one connection.

    Its writes also outlive the rollback of a same-database task.
    """
    return ThreadPoolExecutor(1, thread_name_prefix="task-records")


def _fetch(statement: str, parameters: tuple[Any, ...], using: str) -> Any:
    try:
        return fetch_value(statement, parameters, using=using)
    except OperationalError, InterfaceError:
        connections[using].close()
        raise
