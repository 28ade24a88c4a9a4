"""The same question to main, east and west, and other steps that tests of several databases share."""

import io
from datetime import UTC, datetime, timedelta
from typing import Any

from django.core.management import CommandError, call_command
from django.db import connections

from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.jobs.registration.job_type_table import hold
from tests.factories.items import JOB_TYPE
from tests.fixtures.several import Three

TABLES = (
    *("auth_user", "membership", "verb_right", "team_member", "teams_decide", "personal_token", "worker_scope"),
    "former_period",
    *("context_key", "job_type", "replaced_task", "statement", "drill", "retention_rule", "tenant", "job_name"),
    *("webhook_token", "account_tie", "oidc_identity", "group_mapping", "second_factor"),
)


def in_each(three: Three, statement: Any) -> list[list[Any]]:
    """The first column in main, east and west."""
    return [[found[0] for found in superuser.execute(statement)] for superuser in three.superusers.values()]


def holds(three: Three) -> list[str]:
    return [found for (found,) in in_each(three, f"SELECT held_reason FROM job_type WHERE name = '{JOB_TYPE}'")]


def unequal_tables(three: Three) -> list[str]:
    rows = "SELECT to_jsonb(t) - 'last_login' - 'lives_in' - 'created_at' FROM {} t ORDER BY 1"
    return [table for table in TABLES if len({str(found) for found in in_each(three, rows.format(table))}) > 1]


def call(alias: str, function: str, *arguments: Any) -> Any:
    with connections[alias].cursor() as cursor:
        cursor.execute(f"SELECT fencewatch.{function}({', '.join(['%s'] * len(arguments))})", arguments)
        return cursor.fetchone()[0]


def hold_in(name: str, reason: str, *, hours: int = 1) -> None:
    with shards.on_shard(name):
        hold(JOB_TYPE, until=datetime.now(UTC) + timedelta(hours=hours), reason=reason)


def run(line: str) -> str:
    """All that a command writes, and its error."""
    said = io.StringIO()
    try:
        call_command(*line.split(), stdout=said, stderr=said)
    except CommandError as error:
        said.write(f"ERROR {error}")
    except SystemExit as ended:
        said.write(f"EXIT {ended.code}")
    return said.getvalue()


def let_pass(three: Three, minutes: int, *names: str) -> None:
    for name in names:
        three.superusers[name].execute(
            "UPDATE decided SET confirmed_at = confirmed_at - %s * interval '1 min'", [minutes]
        )
