"""The examples of format 1's README run unchanged, with format 1's variables and today's code."""

import json
import re
import secrets
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import httpx
import pytest
import redis
from psycopg.conninfo import make_conninfo

from fencewatch.compat.variables import RENAMED
from fencewatch.demo import servers
from fencewatch.workitems.features.messages import configuration
from fencewatch.workitems.notices import channels
from tests.compat.format_1 import examples, old_file, old_variables, shell
from tests.factories.items import add_job_type, parked, row
from tests.factories.old_database import old_database
from tests.factories.payment_provider import reply
from tests.factories.people import PASSWORD, add_person
from tests.fixtures.brokers import Broker
from tests.fixtures.cluster import Cluster, Database
from tests.fixtures.processes import StartProcess, wait_until

pytestmark = pytest.mark.programs
WORKERS = ("WORKER_DATABASE_URL", "RECONCILER_DATABASE_URL", "KEEPER_DATABASE_URL", "CELERY_BROKER_URL")
PAGES = ("DATABASE_URL", "ACCOUNTS_DATABASE_URL")
DATABASES = tuple(name for name in RENAMED if name.endswith("DATABASE_URL"))
PRODUCER = """
import os, django
os.environ["DJANGO_SETTINGS_MODULE"] = "dashboard.settings"
django.setup()
from producer import canonical, request_payout
for cents in (250, 250, 251):
    print(request_payout("tenant-north", "op-1", canonical({"version": 1, "account": "DE89", "cents": cents})))
"""


def example(word: str) -> str:
    (block,) = (block for block in examples("sh") if word in block)
    return block


def inline(*commands: str) -> list[str]:
    """These commands, each of which the README has within its text."""
    text = " ".join(old_file("README.md").split())
    assert [command for command in commands if f"`{command}`" not in text] == []
    return list(commands)


@pytest.fixture
def payments() -> Iterator[tuple[int, list[Any]]]:
    """The port and the payouts of a provider. It pays, and then hangs up, so that a worker has to ask."""
    paid: list[Any] = []

    class Provider(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            paid.append(
                (self.headers["Idempotency-Key"], json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
            )

        def do_GET(self) -> None:
            reply(self, 200 if self.path in [f"/payouts/by-key/{key}" for key, _ in paid] else 404, {"status": "paid"})

    with ThreadingHTTPServer(("127.0.0.1", 0), Provider) as server:
        threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.05}).start()
        yield server.server_port, paid
        server.shutdown()


def test_the_job_type_and_its_producer_pay_once_under_celery(
    database: Database, broker: Broker, start_process: StartProcess, payments: tuple[int, list[Any]], tmp_path: Path
) -> None:
    for name, block in zip(("payouts", "producer"), examples("python"), strict=True):
        (tmp_path / f"{name}.py").write_text(block)
    known = database.environment | {"FENCEWATCH_BROKER_URL": broker.url}
    jobs = {
        "FENCEWATCH_JOB_MODULES": "tests.compat.to_mock,payouts",
        "PYTHONPATH": str(tmp_path),
        "MOCK_PORT": str(payments[0]),
    }
    (sync,) = inline("manage.py sync_job_types")
    synced = shell(sync, known | old_variables(known, "OWNER_DATABASE_URL") | jobs)
    assert synced.returncode == 0, synced.stderr
    (command,) = inline("celery -A dashboard worker")
    workers = old_variables(known, *WORKERS) | jobs
    worker, log = start_process(str(Path(__file__).with_name("anew.py")), "-m", *command.split(), **workers)
    produced = shell("python -", known | workers, typed=PRODUCER)
    assert produced.stdout.split() == ["enqueued", "replay"], produced.stderr
    assert "a payload is never edited" in produced.stderr
    # No beat runs, so the producer's wake-up has arrived.
    wait_until(lambda: row("tenant-north")["state"] == "succeeded", what=f"the payout (see {log})", process=worker)
    assert [body for _, body in payments[1]] == [{"account": "DE89", "cents": 250}]
    assert row("tenant-north")["outcome_code"] == "paid"
    for output in (produced.stderr, log.read_text()):
        assert output.count("import workitems is an old spelling. Use fencewatch.workitems.") == 1
        assert output.count(" WORKER_DATABASE_URL is an old spelling. Use FENCEWATCH_WORKER_DATABASE_URL.") == 1


@pytest.mark.long
def test_beat_wakes_through_the_old_broker_variable(
    database: Database, broker: Broker, start_process: StartProcess
) -> None:
    (command,) = inline("celery -A dashboard beat")
    given = old_variables({"FENCEWATCH_BROKER_URL": broker.url}, "CELERY_BROKER_URL")
    beat, log = start_process("-m", *command.split(), **given)
    with redis.Redis.from_url(broker.url) as queue:
        wait_until(
            lambda: any(b"fencewatch.wake" in one for one in queue.lrange("fencewatch", 0, -1)),
            what=f"a wake-up (see {log})",
            process=beat,
        )


def serve(start_process: StartProcess, *arguments: str, **variables: str | None) -> str:
    address = f"127.0.0.1:{servers.free_port()}"
    process, log = start_process("-m", *arguments, FENCEWATCH_BIND=address, FENCEWATCH_WEB_PROCESSES="1", **variables)
    wait_until(lambda: "Booting worker" in log.read_text(), what=f"gunicorn (see {log})", process=process)
    return f"http://{address}"


def test_gunicorn_serves_the_pages_with_the_old_file(database: Database, start_process: StartProcess) -> None:
    given = old_variables(database.environment, *PAGES) | {"DJANGO_SETTINGS_MODULE": "dashboard.settings"}
    url = serve(start_process, "gunicorn", "--config", "deploy/gunicorn.py", "dashboard.wsgi", **given)
    add_person("ada", None)
    with httpx.Client(base_url=url, timeout=60, follow_redirects=True, trust_env=False) as browser:
        (token,) = re.findall(r'name="csrfmiddlewaretoken" value="(\w+)"', browser.get("/approvals/").text)
        form = {"csrfmiddlewaretoken": token, "username": "ada", "password": PASSWORD, "next": "/approvals/"}
        page = browser.post("/sign-in/", data=form)
    assert (page.status_code, page.url.path) == (200, "/approvals/")
    assert "<title>Requests" in page.text


@pytest.mark.long
def test_a_signed_request_becomes_work(database: Database, start_process: StartProcess) -> None:
    add_job_type("payout.send")
    add, gunicorn = inline(
        "manage.py producer add --tenant T --job-type payout.send --label checkout --days 90",
        "gunicorn --config deploy/gunicorn_intake.py",
    )
    owner = database.environment | old_variables(database.environment, "OWNER_DATABASE_URL")
    added = shell(f"manage.py tenant add T; {add}", owner)
    token, key = re.findall(r"^(?:token|signing key) +(\S+)$", added.stdout, re.MULTILINE)
    url = serve(start_process, *gunicorn.split(), **old_variables(database.environment, "INTAKE_DATABASE_URL"))
    sent = shell(example("curl"), {"INTAKE": url, "PRODUCER_TOKEN": token, "PRODUCER_KEY": key})
    assert json.loads(sent.stdout)["outcome"] == "enqueued", sent
    assert row("T", "payout-4711")["state"] == "queued"


@pytest.mark.long
def test_an_operator_lists_shows_and_reconciles(database: Database, tenants: tuple[str, str], superuser: Any) -> None:
    digest = parked(tenants[0]).op_digest.hex()
    add_person("ada", tenants[0])
    given = database.environment | old_variables(database.environment, *PAGES)
    done = shell(example("token add").replace("<digest>", digest), given, typed=f"{PASSWORD}\n")
    assert done.returncode == 0, done.stderr
    listed, shown, *_, answer = done.stdout.splitlines()
    assert [item["digest"] for item in json.loads(listed)["items"]] == [digest]
    assert shown.startswith(digest)
    assert answer.startswith("Applied.")
    assert superuser.execute("SELECT count(*) FROM reconcile_run").fetchone() == (1,)


@pytest.mark.long
def test_a_table_is_adopted(database: Database, cluster: Cluster) -> None:
    with old_database(cluster, rows=40) as old, old.superuser() as dba:
        dba.execute(f"CREATE ROLE app LOGIN; REASSIGN OWNED BY {old.role} TO app".encode())
        try:
            given = database.environment | old_variables(old.environment, *DATABASES)
            done = shell(example("adopt"), given | {"DBA_URL": _address(cluster, old.name)})
            assert done.returncode == 0, done.stderr
            assert dba.execute("SELECT job_type, count(*) FROM work_item GROUP BY 1").fetchall() == [("legacy", 40)]
        finally:
            dba.execute("DROP OWNED BY app CASCADE; DROP ROLE app")


@pytest.mark.long
def test_a_first_set_up_and_the_commands_in_the_text(database: Database, cluster: Cluster, tmp_path: Path) -> None:
    name = f"first_{secrets.token_hex(4)}"
    (tmp_path / "payouts.py").write_text(examples("python")[0])
    (tmp_path / "published").mkdir()
    urls = {new: url.replace(database.name, name) for new, url in database.environment.items()}
    given = (database.environment | old_variables(urls, *DATABASES)) | {
        "DBA_URL": _address(cluster, name),
        "DJANGO_SUPERUSER_PASSWORD": PASSWORD,
        "FENCEWATCH_JOB_MODULES": "payouts",
        "FENCEWATCH_STATIC_ROOT": str(tmp_path / "static"),
        "FENCEWATCH_AUDIT_KEY_FILE": str(tmp_path / "key"),
        "FENCEWATCH_AUDIT_PUBLISH": str(tmp_path / "published"),
        "PYTHONPATH": str(tmp_path),
    }
    script = f"""
        manage.py roles | psql -q -v ON_ERROR_STOP=1 "$DBA_URL"
        manage.py migrate --database=owner
        manage.py context_key
        manage.py tenant add north
        manage.py createsuperuser --database accounts --no-input --username ada --email ada@example.org
        manage.py member add ada operator --tenant north
        manage.py sync_job_types
        manage.py collectstatic
        manage.py check --database default --database worker
        manage.py team add ada checkout
        psql -q "$DBA_URL" -c 'CREATE ROLE {name}; GRANT fencewatch_worker TO {name} WITH INHERIT TRUE, SET FALSE'
        manage.py worker allow {name} --tenant north --reason 'its workers are in Europe'
        manage.py worker list
        manage.py worker withdraw {name} --tenant north --reason 'they are gone'
        psql -q "$DBA_URL" -c 'DROP ROLE {name}'
        manage.py drift --lay
        manage.py outcomes
        manage.py audit key | grep -o '[^ ]*+[^ ]*+[^ ]*' | tail -1 > {tmp_path}/keys
        manage.py audit seal
        manage.py audit publish
        manage.py audit verify --published {tmp_path}/published --keys {tmp_path}/keys
        manage.py audit prove 1 > {tmp_path}/proof.json
        python deploy/check_audit.py {tmp_path}/proof.json --keys {tmp_path}/keys
    """
    cluster.dba.execute(f"CREATE DATABASE {name} TEMPLATE template0 ENCODING 'UTF8'".encode())
    try:
        done = shell(script, given)
    finally:
        cluster.dba.execute(f"DROP DATABASE {name} WITH (FORCE)".encode())
        cluster.dba.execute(f"DROP ROLE IF EXISTS {name}".encode())
    assert done.returncode == 0, done.stdout + done.stderr
    assert f"{name}  tn_" in done.stdout
    assert "no differences" in done.stdout


def _address(cluster: Cluster, database: str) -> str:
    return make_conninfo(cluster.superuser_url, dbname=database)


def test_the_files_of_queues_and_channels_are_read(tmp_path: Path) -> None:
    filled = {"amqp://…": "amqp://127.0.0.1/", "slack://…": "json://127.0.0.1", "mailto://…": "form://127.0.0.1"}
    for name, block in zip(("messages", "notices"), examples("toml"), strict=True):
        (tmp_path / name).touch(mode=0o600)
        (tmp_path / name).write_text(re.sub(r"\w+://…", lambda gap: filled.get(gap[0], ""), block))
    assert [source.name for source in configuration.read(tmp_path / "messages").sources] == ["orders"]
    assert [channel.name for channel in channels.read(tmp_path / "notices")] == ["billing-oncall"]
