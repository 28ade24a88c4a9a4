"""A table of jobs with tenants, job types, errors and times, for tests that need many rows of each kind."""

import html
import re
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from django.test import Client

from fencewatch.dashboard.pages.overview import charts
from fencewatch.workitems.features.alerting.notifications.channels import Channel, Message, Sent
from fencewatch.workitems.features.alerting.notifications.notifier import notify
from fencewatch.workitems.mirror.scanning.reader import Listed, Reader
from fencewatch.workitems.mirror.scanning.scan import Scan
from tests.factories.api_client import api_of
from tests.mirror.attached import Attached
from tests.mirror.queues import Queue
from tests.mirror.team import Team

SHOP = Queue(
    schema="""
CREATE TABLE jobs (id bigint GENERATED ALWAYS AS IDENTITY (START 770077007700) PRIMARY KEY, type text NOT NULL,
    payload json NOT NULL, status text NOT NULL, attempts int NOT NULL, error text, is_blocked boolean DEFAULT false,
    changed_at timestamptz NOT NULL, run_at timestamptz NOT NULL)
""",
    profile="""
table = "jobs"
key = ["id"]
[read]
state = "CASE status WHEN 'waits' THEN 'queued' WHEN 'runs' THEN 'claimed' WHEN 'done' THEN 'succeeded' ELSE 'dead' END"
unfinished = "status <> 'done'"
claimable = "status = 'waits' AND run_at <= now() AND NOT is_blocked"
lease_expires_at = "changed_at + interval '20 minutes'"
tenant_id = "payload ->> 'shop'"
job_type = "type"
attempts = "attempts"
updated_at = "changed_at"
due_at = "run_at"
error = "error"
payload = "payload"
[write]
park = "status = 'failed'"
requeue = "status = 'waits', run_at = now(), changed_at = now()"
""",
    claim_sql="",
    complete_sql="",
)
REFUSED, TIMEOUT = "connect ECONNREFUSED 10.0.0.7:25", "request timed out"
_ADD = """
INSERT INTO jobs (type, payload, status, attempts, error, changed_at, run_at)
SELECT %s, %s::json, %s, %s, %s, now() - %s::interval - n * interval '1 second', now() + %s::interval
  FROM generate_series(1, %s) n
RETURNING id::text
"""


def add(
    team: Team,
    status: str,
    rows: int = 1,
    *,
    of: str = "email",
    shop: str = "north",
    attempts: int = 1,
    error: str | None = REFUSED,
    ago: str = "1 minute",
    due_in: str = "1 hour",
    payload: str = "",
) -> list[str]:
    """Add rows, each a second older than the one before. Return their ids."""
    values = [of, payload or f'{{"shop": "{shop}"}}', status, attempts, error, ago, due_in, rows]
    return [job for (job,) in team.superuser.execute(_ADD, values)]


def causes(user: Any) -> dict[tuple[str, str, str], dict[str, Any]]:
    """The causes that the API gives a user, by state, job type and summary."""
    found = api_of(user).get("causes?limit=100").json()["causes"]
    return {(one["state"], one["job_type"], one["summary"]): one for one in found}


def counts(attached: Attached) -> dict[tuple[str, str, str], int]:
    """The number of items of each cause in all tenants."""
    assert attached.ada
    return {key: one["count"] for key, one in causes(attached.people["ada"]).items()}


def left_out(attached: Attached) -> dict[tuple[str, str, str], int]:
    """The rows that scans count by job type, by flaw, tenant and job type."""
    statement = """SELECT flaw, tenant_id, job_type, sum(items) FROM mirror_count JOIN tenant USING (tenant_digest)
                    WHERE job_type IS NOT NULL GROUP BY 1, 2, 3"""
    return {tuple(key): rows for *key, rows in attached.ours.execute(statement)}


def after_first_slice(monkeypatch: pytest.MonkeyPatch, change: Callable[[], object]) -> None:
    """Call `change` in each scan, when its first slice has been stored."""
    read = Reader.read

    def read_and_change(reader: Reader, scan: Scan) -> Iterator[Listed]:
        slices = read(reader, scan)
        yield next(slices)
        change()
        yield from slices

    monkeypatch.setattr(Reader, "read", read_and_change)


def flow(client: Client) -> dict[str, str]:
    """The counts in the overview's line of unfinished work, by their words."""
    charts.forget()
    line = re.findall(r'(?s)<ul class="flow".*?</ul>', client.get("/").text)[0]
    return {html.unescape(word): count for word, count in re.findall(r"<span>([^<]+)</span> <strong>([^<]+)<", line)}


def told(*states: str) -> str:
    """Let the notifier run for a channel with these states, and return what it has sent."""
    sent: list[Message] = []

    def send(messages: list[Message]) -> list[Sent]:
        sent.extend(messages)
        return [Sent(took=1, failures=())] * len(messages)

    notify([Channel(name="chat", urls=("json://127.0.0.1",), states=states, quiet_minutes=0)], sending=send)
    return " ".join(message.body for message in sent)
