"""Calls of SQL functions that give rights, signed together with their arguments.

The signed context proves who is signed in, but SQL injected into that user's request could use it for any call. These
functions therefore take their arguments as JSON with an HMAC, which `fencewatch.signed_request` verifies.
"""

import hashlib
import hmac
import json
from collections.abc import Mapping
from typing import Any

from fencewatch.workitems.conf import options
from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_row, fetch_value


def signed_call(function: str, arguments: Mapping[str, Any], *, user_id: int) -> tuple[Any, ...]:
    """Call `fencewatch.<function>(request text, signature bytea)`, and return its row.

    Call it inside the user's writable `operator_context`. The signature is valid only in that transaction. Bytes in
    `arguments` arrive as the text of a bytea, and times as the text of a timestamptz.
    """
    request = json.dumps(
        arguments, default=lambda value: rf"\x{value.hex()}" if isinstance(value, bytes) else str(value)
    )
    transaction_id = fetch_value("SELECT pg_current_xact_id()::text", using=DASHBOARD)
    message = f"call|{function}|{user_id}|{transaction_id}|{request}"
    signature = hmac.digest(options.CONTEXT_KEY or b"", message.encode(), hashlib.sha256)
    return tuple(fetch_row(f"SELECT * FROM fencewatch.{function}(%s, %s)", [request, signature], using=DASHBOARD))  # noqa: S608
