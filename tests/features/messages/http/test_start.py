"""The intake over HTTP as a program: its settings and its log."""

import json
import subprocess
from typing import Any
from urllib.parse import urlsplit

import pytest

from fencewatch.workitems.db.tenancy import add_tenant
from tests.factories.http_producers import add_sender, message, send
from tests.factories.items import add_job_type
from tests.fixtures.cluster import Cluster, Database
from tests.fixtures.processes import StartIntake, wait_until
from tests.fixtures.warm import run_python

pytestmark = pytest.mark.programs

CANARIES = ("canary-tenant", "canary-operation", "canary-content", "canary-id", "fwp_", "whsec_")


def test_the_log_names_producer_and_outcome_and_nothing_of_the_message(
    start_intake: StartIntake, database: Database, superuser: Any
) -> None:
    add_job_type()
    add_tenant(tenant_id="canary-tenant", label="Canary Islands")
    sender = add_sender("canary-tenant")
    intake = start_intake(FENCEWATCH_LOG_LEVEL="INFO")

    def post(*arguments: Any, **members: Any) -> int:
        return sender.post(intake.url, message(*arguments, **members), message_id="canary-id").status

    statuses = [
        post("canary-operation", {"version": 1, "canary-content": "canary-content"}),
        post("canary-operation", {"version": 1, "canary-content": "canary-content"}),
        post("canary-operation", {"version": 1, "canary-content": "other"}),
        post("canary-operation-2", {}, canary="canary-content"),
        post("canary-operation" * 100),
        post("canary-operation", tenant_id="canary-tenant-2"),
        send(intake.url, b"canary-content", sender.signed(b"")).status,
        send(intake.url, b"canary-content", sender.signed(b""), path="/canary-operation/?canary-content=1").status,
        send(intake.url, b"canary-content", sender.signed(b""), path="/intake/?canary-content=1").status,
        send(intake.url, b"", {"Host": "canary-tenant.example"}).status,
    ]
    assert statuses == [201, 200, 409, 202, 422, 403, 401, 404, 401, 400]
    superuser.execute("REVOKE EXECUTE ON ALL FUNCTIONS IN SCHEMA fencewatch FROM fencewatch_intake")
    assert post("canary-operation-3") == 503
    wait_until(lambda: b'"code": 503' in intake.log.read_bytes(), what="the last request was logged")
    text = intake.log.read_text()
    assert [word for word in (*CANARIES, sender.key.partition("_")[2], "v1,") if word in text] == []
    lines = [json.loads(line) for line in text.splitlines()]
    ends = [line for line in lines if line["event"] == "request_finished"]
    (first,) = [line for line in ends if line["code"] == 201]
    assert (first["producer"], first["outcome"], first["request"]) == (sender.number, "enqueued", "POST /intake/")
    assert first["operation"].startswith("op_")


def run_until_it_ends(**changes: str | None) -> subprocess.CompletedProcess[str]:
    """Start gunicorn with these variables and those that an intake needs, and wait until it has ended."""
    environment = {
        "FENCEWATCH_INTAKE_DATABASE_URL": "postgresql://fencewatch_intake:x@db.example/fencewatch",
        "FENCEWATCH_ALLOWED_HOSTS": "intake.example",
        **changes,
    }
    return run_python(
        *("-m", "gunicorn", "--config", "python:fencewatch.dashboard.gunicorn_intake"),
        environment={name: value for name, value in environment.items() if value is not None},
    )


@pytest.mark.parametrize(
    ("changes", "sentence"),
    [
        ({"FENCEWATCH_INTAKE_DATABASE_URL": None}, "FENCEWATCH_INTAKE_DATABASE_URL is missing"),
        ({"FENCEWATCH_ALLOWED_HOSTS": None}, "FENCEWATCH_ALLOWED_HOSTS must list the host names"),
        ({"FENCEWATCH_ALLOWED_HOSTS": "*"}, "FENCEWATCH_ALLOWED_HOSTS must list the host names"),
        ({"FENCEWATCH_WEB_THREADS": "many"}, "FENCEWATCH_WEB_THREADS must be a whole number"),
        ({"FENCEWATCH_WORKER_DATABASE_URL": "postgresql://x@y/z"}, "FENCEWATCH_WORKER_DATABASE_URL must not be set"),
        ({"FENCEWATCH_WEB_DATABASE_URL": "postgresql://x@y/z"}, "FENCEWATCH_WEB_DATABASE_URL must not be set"),
    ],
)
def test_an_intake_does_not_start_with_a_missing_or_a_forbidden_setting(
    changes: dict[str, str | None], sentence: str
) -> None:
    ended = run_until_it_ends(**changes)
    assert ended.returncode == 1
    assert ended.stderr.startswith(f"Fencewatch cannot start: {sentence}")
    assert len(ended.stderr.strip().splitlines()) == 1


def test_an_intake_does_not_start_under_a_superuser(cluster: Cluster, database: Database) -> None:
    superusers = urlsplit(cluster.superuser_url)._replace(path=f"/{database.name}").geturl()
    ended = run_until_it_ends(FENCEWATCH_INTAKE_DATABASE_URL=superusers)
    assert ended.returncode != 0
    assert "Fencewatch cannot start: the role postgres in FENCEWATCH_INTAKE_DATABASE_URL is a superuser" in ended.stderr
    assert "Traceback" not in ended.stderr
