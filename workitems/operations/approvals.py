"""Validation of replacement payloads, and decisions on two-person approval requests."""

import json
from collections.abc import Mapping
from typing import Any
from uuid import UUID

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_row
from fencewatch.workitems.jobs.payloads import Unparseable, faults, parse, version_of
from fencewatch.workitems.jobs.payloads.explanations import broken_rule, unreadable
from fencewatch.workitems.jobs.payloads.json_errors import why_unparseable
from fencewatch.workitems.operations.actions import ActionResult, submit_action
from fencewatch.workitems.verbs import ON_REQUESTS

DECISIONS = tuple(verb.code for verb in ON_REQUESTS)
"""The actions that close an approval request: agree, decline and withdraw."""


def payload_faults(op_digest: bytes, body: bytes, *, using: str = DASHBOARD) -> tuple[str, ...]:
    """Validate a new payload against the schemas of an item's job type, and return the error messages.

    If no schema is registered yet, only the JSON syntax is checked. The worker validates the payload again anyway.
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


def known_versions(op_digest: bytes, *, using: str = DASHBOARD) -> tuple[int, ...]:
    """Return the payload versions for which an item's job type has a registered schema."""
    return tuple(sorted(_schemas(op_digest, using=using)))


def _schemas(op_digest: bytes, *, using: str) -> Mapping[int, Any]:
    sql = (
        "SELECT t.schemas::text FROM fencewatch.work_item i JOIN fencewatch.job_type t ON t.name = i.job_type"
        " WHERE i.ctid = ANY ((SELECT fencewatch.places_of(%s::bytea[]))::tid[])"
    )
    row = fetch_row(sql, [[op_digest]], using=using)
    return {int(version): schema for version, schema in json.loads(row[0]).items()} if row else {}


def decide(request_id: UUID, decision: str, *, reason: str, token: UUID | None, using: str = DASHBOARD) -> ActionResult:
    """Agree to, decline or withdraw a request for two-person approval.

    Agreeing performs the requested action and returns that action's result. Only the first decision counts: a later one
    returns the outcome `changed` with the reason code `decided_already`.
    """
    if decision not in DECISIONS:
        return ActionResult(outcome="refused", because="no_such_request")
    return submit_action(decision, inputs={"request": request_id}, reason=reason, token=token, using=using)
