"""
Identifiers that are easy to recognize go through real pages, a real worker, a broker and a server that log everything.

Only the columns that are meant for them may contain a tenant's id, an operation id, a payload's reference or its
content, or what a provider calls the effect.
"""

import base64
import hashlib
import json
import re
import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from http.cookiejar import CookieJar
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.parse import urlencode
from urllib.request import HTTPCookieProcessor, Request, build_opener

import psycopg
import pytest
from django.db import connections

from fencewatch.workitems import protocol
from fencewatch.workitems.db.tenancy import add_membership, add_tenant
from fencewatch.workitems.identifiers import full, show
from fencewatch.workitems.jobs import JobType
from fencewatch.workitems.jobs.registration.job_type_table import sync
from fencewatch.workitems.jobs.registration.registry import isolated
from fencewatch.workitems.jobs.stores import store
from tests.factories.database_dump import rows
from tests.factories.notice_receivers import SECRET, webhook
from tests.factories.people import PASSWORD, add_person
from tests.fixtures.brokers import Broker
from tests.fixtures.cluster import FOLDER, GIVEN, Cluster, Database, signed_in_as
from tests.fixtures.processes import Pages, StartProcess, wait_until

TENANT, OPERATION, REFERENCE, CONTENT = "canary-tenant", "canary-operation", "canary-reference", "canary-content"
PROVIDER = "canary-provider"
CANARY = re.compile("canary-(tenant|operation|reference|content|provider)")


def canaries(text: str) -> set[str]:
    """The lines that contain such an identifier, as plain text or in hexadecimal."""
    hexadecimal = {word: word.encode().hex() for word in (TENANT, OPERATION, REFERENCE, CONTENT, PROVIDER)}
    return {
        line[:300]
        for line in text.splitlines()
        if CANARY.search(line) or any(word in line for word in hexadecimal.values())
    }


class BrokerMonitor:
    """Records every command that the broker gets, with its arguments, by MONITOR."""

    def __init__(self, broker: Broker) -> None:
        self._socket = socket.create_connection(("127.0.0.1", broker.port))
        self._socket.sendall(f"AUTH {broker.password}\r\nMONITOR\r\n".encode())
        self._received = bytearray()
        self._listener = threading.Thread(target=self._listen)
        self._listener.start()

    def _listen(self) -> None:
        while part := self._socket.recv(65_536):
            self._received += part

    def text(self) -> str:
        return bytes(self._received).decode(errors="replace").replace('\\"', '"')

    def __enter__(self) -> BrokerMonitor:
        return self

    def __exit__(self, *_: object) -> None:
        self._socket.shutdown(socket.SHUT_RDWR)
        self._listener.join()
        self._socket.close()


def decoded(commands: str) -> list[str]:
    """The bodies of the messages, decoded from base64."""
    return [base64.b64decode(body).decode() for body in re.findall(r'"body": "([A-Za-z0-9+/=]+)"', commands)]


@contextmanager
def record_activity(cluster: Cluster, database: Database) -> Iterator[set[str]]:
    """Collect what the sessions of our roles show in pg_stat_activity, a few hundred times a second."""
    seen: set[str] = set()
    over = threading.Event()

    def watch() -> None:
        with cluster.connect() as connection:
            while not over.wait(0.003):
                shown = connection.execute(
                    "SELECT query || application_name FROM pg_stat_activity WHERE datname = %s"
                    " AND usename LIKE 'fencewatch\\_%%'",
                    [database.name],
                )
                seen.update(query for (query,) in shown)

    watcher = threading.Thread(target=watch)
    watcher.start()
    try:
        yield seen
    finally:
        over.set()
        watcher.join()


@pytest.fixture
def server_log(superuser: Any, database: Database) -> Callable[[], str]:
    """Log every statement in this database from now on. The fixture returns a function that reads these entries."""
    if GIVEN.hostname:
        pytest.skip("The server's log is somewhere else.")
    log = FOLDER / "postgres" / "postgres.log"
    start = log.stat().st_size
    superuser.execute(f'ALTER DATABASE "{database.name}" SET log_min_duration_statement = 0')
    connections.close_all()

    def read() -> str:
        # An entry may have several lines. Its first line begins with log_line_prefix.
        entries = re.split(r"(?m)^(?=\d{4}-\d\d-\d\d )", log.read_bytes()[start:].decode(errors="replace"))
        return "".join(entry.replace("\n", " ") + "\n" for entry in entries if f" {database.name} " in entry[:120])

    return read


class Browser:
    """Requests pages with a session, and stores every answer: address, headers and body."""

    def __init__(self, pages: Pages) -> None:
        self.url = pages.url
        self.jar = CookieJar()
        self.opener = build_opener(HTTPCookieProcessor(self.jar))
        self.answers: list[str] = []

    @property
    def token(self) -> str:
        return next(cookie.value or "" for cookie in self.jar if "csrf" in cookie.name)

    def send_file(self, path: str, text: str, **form: str) -> str:
        fields = {"csrfmiddlewaretoken": self.token, **form}
        parts = [f'Content-Disposition: form-data; name="{name}"\r\n\r\n{value}' for name, value in fields.items()]
        parts.append(f'Content-Disposition: form-data; name="file"; filename="{CONTENT}.csv"\r\n\r\n{text}')
        body = "".join(f"--limit\r\n{part}\r\n" for part in parts) + "--limit--\r\n"
        headers = {"Content-Type": "multipart/form-data; boundary=limit"}
        return self.ask(path, Request(self.url + path, body.encode(), headers))  # noqa: S310  # loopback http

    def ask(self, path: str, request: Request | None = None, **form: str) -> str:
        body = urlencode({"csrfmiddlewaretoken": self.token, **form}).encode() if form else None
        try:
            answer = self.opener.open(request or self.url + path, body, timeout=20)
        except HTTPError as error:
            answer = error
        text = f"{answer.geturl()}\n{answer.headers}\n{answer.read().decode()}"
        if OPERATION not in path:  # an address that a person typed appears in that person's own page
            self.answers.append(text)
        return text


def test_raw_identifiers_appear_only_in_their_own_columns(
    cluster: Cluster,
    database: Database,
    superuser: Any,
    server_log: Callable[[], str],
    broker: Broker,
    start_celery: StartProcess,
    start_pages: Callable[..., Pages],
    tmp_path: Path,
) -> None:
    with isolated():
        from tests.abuse import jobs
    types = {job.name: job for job in (jobs.works, jobs.breaks, jobs.warns)}
    with record_activity(cluster, database) as activity, BrokerMonitor(broker) as commands, webhook() as receiver:
        add_tenant(tenant_id=TENANT, label="Canary Islands")
        sync(types)
        person = add_person("ada", TENANT)
        add_membership(user_id=person.pk, tenant_id=TENANT, role="auditor")
        good = json.dumps({"version": 1, "amount": 250}).encode()
        for job in (jobs.works, jobs.warns):
            _produce(f"{OPERATION}-{job.name}", good, job)
        noted = json.dumps({"version": 1, "note": f"for {CONTENT}"}).encode()
        _produce(f"{OPERATION}-canary.breaks", noted, jobs.breaks)
        bad = json.dumps({"version": 1, "amount": CONTENT, CONTENT: 1}).encode()
        _produce(f"{OPERATION}-bad", bad, types["canary.works"])
        channels = tmp_path / "notices.toml"
        channels.write_text(
            f'[[channel]]\nname = "oncall"\nurls = ["{receiver.url}"]\nstates = ["unknown", "quarantined"]\n'
        )
        channels.chmod(0o600)
        _, worker_log = start_celery(
            *("worker", "--pool=solo"), FENCEWATCH_JOB_MODULES="tests.abuse.jobs", FENCEWATCH_NOTICES=str(channels)
        )
        _, beat_log = start_celery("beat", FENCEWATCH_WAKE_EVERY_SECONDS="1", FENCEWATCH_NOTIFY_EVERY_SECONDS="1")
        wait_until(
            lambda: not superuser.execute("SELECT 1 FROM work_item WHERE state IN ('queued', 'claimed')").fetchone(),
            what=f"every item ended (see {worker_log})",
        )
        wait_until(lambda: "fencewatch.wake" in commands.text(), what="beat woke the worker")
        wait_until(lambda: receiver.got, what="the worker sent a notice")
        pages = start_pages(FENCEWATCH_LOG_LEVEL="INFO")
        browser = Browser(pages)
        browser.ask("/sign-in/")
        browser.ask("/sign-in/", username="ada", password=PASSWORD)
        digests = [bytes(digest) for (digest,) in superuser.execute("SELECT op_digest FROM work_item").fetchall()]
        browser.ask("/")
        browser.ask("/work/")
        for digest in digests:
            assert show(digest) in browser.ask(f"/work/{full(digest)}/")
        assert "canary.breaks" in browser.ask("/work/find/", q=f"{OPERATION}-canary.breaks")
        browser.ask("/work/find/", q=f"{OPERATION}-of-nobody")
        entries = set(re.findall(r"/audit/\d+/", browser.ask("/audit/")))
        assert entries
        for path in sorted(entries):
            browser.ask(path)
        wait_until(lambda: not superuser.execute("SELECT 1 FROM audit_unsealed").fetchone(), what="the log was sealed")
        assert "fencewatch-proof" in browser.ask(min(entries) + "proof/")
        sent = browser.send_file(
            "/reports/", f"id,name,status\n{PROVIDER},{CONTENT},paid\n", type="canary.breaks", end="yes"
        )
        report = re.findall(r"/reports/[0-9a-f-]{36}/", sent)[0]
        chosen = {"key": "0", "status": "2", "values_of": "2", "value-0": "happened"}
        assert "of which 1 belong" in browser.ask(report, **chosen)
        assert digest_of_breaks(superuser) in browser.ask(report + "happened.csv")
        for typed in (f"/work/{OPERATION}/", f"/{OPERATION}", f"/work/find/?q={OPERATION}", f"/work/?{OPERATION}=1"):
            browser.ask(typed)
    _refused_statements(database)  # after the recording, because pg_stat_activity shows literals in a statement

    outputs = {
        "the pages' log": pages.log.read_text(),
        "the worker's log": worker_log.read_text(),
        "beat's log": beat_log.read_text(),
        "messages": "\n".join([commands.text(), *decoded(commands.text())]),
        "activity": "\n".join(activity),
        "the server's log": server_log(),
        "pages": "\n".join(browser.answers),
        "notices": "\n".join(receiver.texts),
        "other columns": rows(superuser),
    }
    assert {output: canaries(text) for output, text in outputs.items()} == {output: set() for output in outputs}

    assert not any(SECRET in text for text in outputs.values())
    (error_text,) = superuser.execute("SELECT text FROM handler_error WHERE kind = 'RuntimeError'").fetchone()
    (key,) = re.findall(f"by ([0-9a-f-]{{36}}) as {PROVIDER}:", error_text)
    assert f"for {CONTENT}" in error_text  # stored in the database, where no page reads it
    assert not any(key in text for text in outputs.values())

    # Each output does contain something of this work, so the checks above mean something.
    (breaks,) = [digest for digest in digests if "canary.breaks" in browser.ask(f"/work/{full(digest)}/")]
    assert "/work/" + full(breaks) in outputs["the pages' log"]
    masked = "RuntimeError: cannot do [masked] of [masked] at [masked] by [masked] as [masked]: {'version': 1, 'note': "
    assert masked + "'[masked]'}" in outputs["the worker's log"]
    assert "is starting" in outputs["beat's log"]
    assert '"task": "fencewatch.wake"' in outputs["messages"]
    assert '"callbacks": null' in outputs["messages"]  # a decoded body
    assert any("FROM work_item" in query or "work_item" in query for query in activity)
    assert "duration: " in outputs["the server's log"]
    assert "violates check constraint" in outputs["the server's log"]
    assert "Canary Islands" in outputs["pages"]
    assert "op_" in outputs["notices"]
    assert SECRET in receiver.paths[0]
    assert breaks.hex() in outputs["other columns"]
    assert superuser.execute(
        "SELECT count(*) FROM audit_entry WHERE verb = 'search' AND actor = %s", [person.pk]
    ).fetchone() == (3,)  # two texts and a file


def digest_of_breaks(superuser: Any) -> str:
    return str(
        superuser.execute("SELECT encode(op_digest, 'hex') FROM work_item WHERE state = 'unknown'").fetchone()[0]
    )


def _produce(operation_id: str, body: bytes, job: JobType) -> None:
    reference = f"{REFERENCE} of {job.name}"
    store(tenant_id=TENANT, payload_ref=reference + operation_id, body=body)
    protocol.enqueue(
        tenant_id=TENANT,
        operation_id=operation_id,
        payload_hash=hashlib.sha256(body).digest(),
        payload_ref=reference + operation_id,
        job_type=job.name,
    )


def _refused_statements(database: Database) -> None:
    """Run invalid statements of a foreign program. By default the server's log would quote them with their values."""
    with signed_in_as("worker", database) as session:
        for statement in (
            (
                "INSERT INTO work_item (tenant_id, operation_id, payload_hash, payload_ref, available_at)"
                f" VALUES ('{TENANT}', '{OPERATION}-early', 'x', 'r', '-infinity')"
            ),
            (
                "INSERT INTO work_item (tenant_id, operation_id, payload_hash, payload_ref)"
                f" VALUES ('{TENANT}', '{OPERATION}-bad', 'x', 'r')"
            ),
            f"SELECT * FROM fencewatch.enqueue('{TENANT}', '{OPERATION}', ''::bytea, '{REFERENCE}', 'canary.works')",
            f"SELECT * FROM fencewatch.enqueue('{TENANT}-2', '{OPERATION}', 'x'::bytea, '{REFERENCE}', 'canary.works')",
            f"UPDATE work_item SET operation_id = '{OPERATION}-other'",
        ):
            with pytest.raises(psycopg.Error):
                session.execute(statement.encode())


def test_the_servers_log_quotes_values_for_a_role_without_our_settings(
    server_log: Callable[[], str], superuser: Any
) -> None:
    """This shows that the server's log is read correctly: it quotes a superuser's failed statement completely."""
    with pytest.raises(psycopg.Error):
        superuser.execute(f"INSERT INTO tenant (tenant_id, tenant_digest, label) VALUES ('{TENANT}', '', '{TENANT}')")
    wait_until(lambda: len(canaries(server_log())) >= 2, what="the detail and the statement were logged")
