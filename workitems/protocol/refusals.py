"""Storage of incoming broker or HTTP messages that could not become work items, for the producer team to inspect."""

import hashlib

from fencewatch.workitems.db.statements import fetch_value
from fencewatch.workitems.errors import BadItem, LivesElsewhere

KEPT_BYTES = 1_048_576


def reject_intake(
    body: bytes, *, source: str, reason: str, tenant_id: str | None = None, job_type: str = "", using: str = "worker"
) -> int:
    """Store an incoming message that names no valid tenant or operation, and return the id of the stored record.

    Acknowledge the message only after this commits. `source` says where it came from, and `reason` which rule it broke.
    The first KEPT_BYTES are stored, with the whole message's hash and length. A repeated message is only counted. If
    no tenant has `tenant_id`, the message is stored without a tenant. Raises: BadItem; LivesElsewhere.
    """
    if not 1 <= len(source) <= 200 or not 1 <= len(reason) <= 100 or "\x00" in source + reason + job_type:
        raise BadItem("source is a name of 1 to 200 characters, reason one of 1 to 100, and neither holds NUL.")
    sql = "SELECT fencewatch.reject_intake(%s, %s, %s, %s, %s::bytea, %s::bytea, %s::bigint)"
    parameters = [tenant_id, source, job_type, reason, body[:KEPT_BYTES], hashlib.sha256(body).digest(), len(body)]
    with LivesElsewhere.if_told():
        return int(fetch_value(sql, parameters, using=using))
