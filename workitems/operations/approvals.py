"""Decisions about payloads, and of second persons. The database decides and answers, as in `actions`."""

import json
from collections.abc import Mapping
from typing import Any
from uuid import UUID

from django.db import connections

from fencewatch.workitems.jobs.payloads import Unparseable, faults, parse, version_of
from fencewatch.workitems.jobs.payloads.explanations import broken_rule, unreadable
from fencewatch.workitems.jobs.payloads.json_errors import why_unparseable
from fencewatch.workitems.operations.actions import ActionResult, press
from fencewatch.workitems.verbs import ON_REQUESTS

DECISIONS = tuple(verb.code for verb in ON_REQUESTS)
"""How a request can end: another person agrees or declines, or the requester withdraws it."""


def payload_faults(op_digest: bytes, body: bytes, *, using: str = "default") -> tuple[str, ...]:
    """What is wrong with a new payload for an item's job type, in words. Empty: a worker could use it.

    If the table has no schema yet (`known_versions`), only the form is checked. The worker checks the payload again
    anyway.
    """
    try:
        value = parse(body)
    except Unparseable as refused:
        return (f"{why_unparseable(body, refused)} (rule {refused.rule})",)
    schemas = _schemas(op_digest, using=using)
    if not schemas:
        return ()
    if not isinstance(value, dict):
        return (unreadable("object"),)
    version = version_of(value, schemas)
    if version is None:
        return (broken_rule("/version", "enum", ", ".join(map(str, sorted(schemas)))),)
    return tuple(broken_rule(fault.path, fault.rule, fault.detail) for fault in faults(value, schemas[version]))


def known_versions(op_digest: bytes, *, using: str = "default") -> tuple[int, ...]:
    """The payload versions for which an item's job type has a schema. Empty if the table has none yet."""
    return tuple(sorted(_schemas(op_digest, using=using)))


def _schemas(op_digest: bytes, *, using: str) -> Mapping[int, Any]:
    with connections[using].cursor() as cursor:
        cursor.execute(
            "SELECT t.schemas::text FROM fencewatch.work_item i JOIN fencewatch.job_type t ON t.name = i.job_type"
            " WHERE i.ctid = ANY ((SELECT fencewatch.places_of(%s::bytea[]))::tid[])",
            [[op_digest]],
        )
        row = cursor.fetchone()
    return {int(version): schema for version, schema in json.loads(row[0]).items()} if row else {}


def decide(
    request_id: UUID,
    decision: str,
    *,
    reason: str,
    token: UUID | None,
    using: str = "default",
) -> ActionResult:
    """Agree to a request, which carries out its verb; decline it; or withdraw one's own request.

    If a verb was carried out, the answer is that of the verb. A request is decided once: a later decision gets
    `changed` and `decided_already`.
    """
    if decision not in DECISIONS:
        return ActionResult(outcome="refused", because="no_such_request")
    return press(decision, given={"request": request_id}, reason=reason, token=token, using=using)
