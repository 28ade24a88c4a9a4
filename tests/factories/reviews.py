"""A past month of audit entries, and the forms of its review."""

import json
import re
from pathlib import Path
from typing import Any
from unittest.mock import patch

from django.db import connections
from django.test import Client
from django.urls import reverse

from fencewatch.dashboard.pages.reviews import bundle
from fencewatch.workitems.features.audit import seals, tasks

MONTH = "2025-03"
NORTH, SOUTH = "tenant-north", "tenant-south"


def past_entry(tenant: str | None, verb: str = "test", *, at: str = "2025-03-10T12:00Z", **more: Any) -> int:
    """Write an entry with a time in the past, and return its number."""
    values = {"outcome": "applied", "subject": None, "actor": None, "second": None, "why": "because", "item": None}
    values |= more | {"tenant": tenant, "verb": verb, "at": at}
    values["subject"] = values["subject"] and json.dumps(values["subject"])
    with connections["owner"].cursor() as cursor:
        cursor.execute(
            "INSERT INTO audit_entry (at, actor, second_person, verb, outcome, subject, op_digest, tenant_digest,"
            " text_hash) VALUES (%(at)s, %(actor)s, %(second)s, %(verb)s, %(outcome)s, %(subject)s, %(item)s,"
            " (SELECT tenant_digest FROM tenant WHERE tenant_id = %(tenant)s),"
            " sha256(sha256('salt') || convert_to(%(why)s || E'\\x01', 'UTF8'))) RETURNING entry_id",
            values,
        )
        (number,) = cursor.fetchone()
        cursor.execute(
            "INSERT INTO audit_text (entry_id, salt, reason) VALUES (%s, sha256('salt'), %s)", [number, values["why"]]
        )
    return int(number)


def past_month(actor: int | None = None) -> dict[str, int]:
    """Write and seal five entries of MONTH, one just before it and one just after it. Return their numbers by name."""
    made = {
        "before": past_entry(NORTH, "reveal", at="2025-02-28T23:59:59.999999Z"),
        "reveal": past_entry(NORTH, "reveal", at="2025-03-01T00:00Z", actor=actor, why="<b>ticket 7</b>"),
    }
    seals.seal()
    made |= {
        "routine": past_entry(NORTH, "revoke", actor=actor),
        "refusal": past_entry(NORTH, "redrive", outcome="refused", at="2025-03-09T00:00Z"),
        "south": past_entry(SOUTH, "reveal", why="southern secret"),
    }
    seals.seal()
    made |= {
        "right": past_entry(None, "right_give", at="2025-03-31T23:59:59.999999Z"),
        "after": past_entry(NORTH, "reveal", at="2025-04-01T00:00Z"),
    }
    seals.seal()
    return made


def past_reveals(tenant: str, count: int) -> list[int]:
    """Write so many exceptions of MONTH, without a reason. Return their numbers, newest first."""
    with connections["owner"].cursor() as cursor:
        cursor.execute(
            "INSERT INTO audit_entry (at, verb, outcome, tenant_digest)"
            " SELECT '2025-03-20T00:00Z'::timestamptz + n * interval '1 minute', 'reveal', 'applied', t.tenant_digest"
            " FROM tenant t, generate_series(1, %s) n WHERE t.tenant_id = %s ORDER BY n RETURNING entry_id",
            [count, tenant],
        )
        return sorted((number for (number,) in cursor.fetchall()), reverse=True)


def sign_off_form(client: Client, period: str = MONTH) -> dict[str, str]:
    """Return the hidden fields of the sign-off form, or nothing if the page does not offer it."""
    page = client.get(reverse("review", args=[period])).text
    return dict(re.findall(r'name="(seal|chained|figures)" value="(\w+)"', page))


def sign_off(client: Client, period: str = MONTH, form: dict[str, str] | None = None) -> Any:
    """Send the sign-off form: as the page shows it now, unless `form` is given."""
    return client.post(reverse("review-sign-off", args=[period]), form or sign_off_form(client, period))


def mark(client: Client, *entries: int | str, mark: str = "fine", note: str = "") -> Any:
    """Mark entries of MONTH."""
    return client.post(reverse("review-mark", args=[MONTH]), {"entry": entries, "mark": mark, "note": note})


def download(client: Client, file: Path, period: str = MONTH, *, keeper: bool = True) -> Path:
    """Save a period's bundle as `file`. While the download waits, the keeper's task `seal` runs, if there is one."""
    answer = client.post(reverse("review-bundle", args=[period]), {"reason": "yearly audit"})
    assert answer.status_code == 200
    with patch.object(bundle, "sleep", lambda _: tasks.seal()), patch.object(bundle, "WAIT_SECONDS", 60 * keeper):
        file.write_bytes(b"".join(answer.streaming_content))
    return file
