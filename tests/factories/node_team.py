"""A team without Python: its server, its work table, its Node.js workers, and its terminal in an empty folder."""

import json
import os
import secrets
import shlex
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, nullcontext
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import psycopg

from fencewatch.demo import servers
from tests.factories.items import guard_off
from tests.fixtures.npm import node_modules
from tests.fixtures.processes import WAIT_SECONDS, wait_until
from tests.fixtures.skips import require
from tests.fixtures.stripe_mock import SECRET_KEY, StripeMock

WORKER = Path(__file__).with_name("node_worker.cjs")
# Stripe gets no idempotency key, so each refund has one attempt. Fencewatch has a table `payload` too.
TABLES = """
CREATE TABLE work_item (
  tenant_id        text        NOT NULL,
  operation_id     text        NOT NULL,
  payload_hash     bytea       NOT NULL,
  payload_ref      text        NOT NULL,
  state            text        NOT NULL DEFAULT 'queued',
  fence            bigint      NOT NULL DEFAULT 0,
  lease_owner      text,
  lease_expires_at timestamptz,
  attempts         int         NOT NULL DEFAULT 0,
  max_attempts     int         NOT NULL DEFAULT 1,
  outcome_code     text,
  updated_at       timestamptz NOT NULL DEFAULT now(),
  PRIMARY KEY (tenant_id, operation_id),
  CHECK (state IN ('queued','claimed','succeeded','failed_terminal','unknown','quarantined'))
);
CREATE TABLE payload (ref text PRIMARY KEY, body text NOT NULL);
CREATE TABLE currency (code text PRIMARY KEY);
INSERT INTO currency VALUES ('eur');
"""


@dataclass(frozen=True, kw_only=True)
class Program:
    process: subprocess.Popen[bytes]
    log: Path

    @property
    def said(self) -> str:
        return self.log.read_text()

    def wait_for(self, text: str) -> str:
        wait_until(lambda: text in self.said, what=f"it said {text!r} (see {self.log})", process=self.process)
        return self.said

    def finish(self, *, status: int = 0) -> str:
        assert self.process.wait(WAIT_SECONDS) == status, self.said
        return self.said

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def wake(self) -> str:
        """Let a frozen worker run to its end. Returns its last line."""
        self.process.send_signal(signal.SIGCONT)
        return self.finish().splitlines()[-1]


@dataclass(kw_only=True)
class Team:
    """The role `app` owns the database `shop` and its tables. An operation refunds the charge whose id it has."""

    folder: Path
    stripe: StripeMock
    admin: psycopg.Connection[Any]
    app: psycopg.Connection[Any]
    urls: dict[str, str]  # by role
    environment: dict[str, str]
    stack: ExitStack
    charges: list[str] = field(default_factory=list)

    def start(self, command: str, **variables: str) -> Program:
        """Type a line into a shell in the team's folder. The program ends with the test."""
        log = self.folder.with_name(f"{secrets.token_hex(4)}.log")
        environment = {**self.environment, **variables}
        process = servers.spawn(
            ["sh", "-c", f"exec env {command}"], log=log, environment=environment, folder=self.folder
        )
        self.stack.callback(servers.end, process)
        return Program(process=process, log=log)

    def node(self, *arguments: str) -> Program:
        command = shlex.join([str(require("nodejs")), str(WORKER), *arguments])
        modules = str(node_modules("pg"))
        return self.start(
            command, DATABASE_URL=self.urls["app"], STRIPE_URL=self.stripe.url, STRIPE_KEY=SECRET_KEY, NODE_PATH=modules
        )

    def new_charge(self) -> str:
        self.charges.append(self.stripe.charge())
        return self.charges[-1]

    def enqueue(self, charge: str, *, tenant: str = "north", currency: str = "eur") -> str:
        """Returns the producer's answer."""
        return self.node(tenant, charge, json.dumps({"amount": 1250, "currency": currency})).finish().strip()

    def refund(self, *, until: str = "succeeded", tenant: str = "north", currency: str = "eur") -> str:
        """Enqueue the refund of a new charge, and wait for the running worker."""
        charge = self.new_charge()
        assert self.enqueue(charge, tenant=tenant, currency=currency) == "enqueued"
        self.wait_for(charge, until)
        return charge

    def freeze(self, moment: str) -> tuple[str, Program]:
        """A new refund, and a worker that has claimed it and has got SIGSTOP at this moment."""
        charge = self.new_charge()
        worker = self.node("north", charge, json.dumps({"amount": 1250, "currency": "eur"}), moment)
        stopped = os.waitid(os.P_PID, worker.process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
        assert stopped
        assert stopped.si_code == os.CLD_STOPPED, worker.said
        return charge, worker

    def let_pass(self, charge: str, interval: str) -> None:
        """Move each time in the operation's row back."""
        times = "SELECT attname FROM pg_attribute WHERE attrelid = 'work_item'::regclass AND atttypid = 'timestamptz'::regtype"
        is_adopted = self.admin.execute("SELECT to_regclass('fencewatch.work_item')").fetchone() != (None,)
        with self.admin.transaction(), guard_off(self.admin) if is_adopted else nullcontext():
            earlier = ", ".join(f"{name} = {name} - %(by)s::interval" for (name,) in self.admin.execute(times))
            update = f"UPDATE work_item SET {earlier} WHERE operation_id = %(id)s"
            self.admin.execute(update.encode(), {"by": interval, "id": charge})

    def state(self, charge: str) -> str:
        ((state,),) = self.app.execute("SELECT state FROM work_item WHERE operation_id = %s", [charge])
        return str(state)

    def wait_for(self, charge: str, state: str) -> None:
        wait_until(lambda: self.state(charge) == state, what=f"{charge} is {state}")

    def effects(self, charge: str) -> int:
        return len(self.stripe.refunds(charge))


def parked(team: Team, charge: str) -> str:
    """Let the lease run out, and wait for the sweeper."""
    team.let_pass(charge, "61 seconds")
    team.wait_for(charge, "unknown")
    return charge


def killed(team: Team, moment: str) -> str:
    charge, worker = team.freeze(moment)
    worker.kill()
    return parked(team, charge)


@contextmanager
def node_team(folder: Path, *, stripe: StripeMock) -> Iterator[Team]:
    """The team on a server of its own, since roles belong to a whole server."""
    folder.chmod(0o711)
    (folder / "empty").mkdir()
    password = secrets.token_hex(8)
    ours = ("FENCEWATCH_", "DJANGO_", "CELERY_", "PYTEST_", "PG")
    environment = {name: value for name, value in os.environ.items() if not name.startswith(ours)}
    environment |= {"PATH": f"{Path(sys.executable).parent}:/usr/bin:/bin", "PYTHONUNBUFFERED": "1"}
    with ExitStack() as stack:
        quick = {"fsync": "off", "full_page_writes": "off", "shared_buffers": "64MB"}
        server = servers.start_postgres(folder=folder / "postgres", settings=quick)
        stack.callback(servers.erase_postgres, folder=folder / "postgres")
        stack.callback(server.stop)
        with psycopg.connect(server.url(), autocommit=True) as connection:
            connection.execute(f"CREATE ROLE app LOGIN PASSWORD '{password}'".encode())
            connection.execute("CREATE DATABASE shop OWNER app")
        urls = {
            "postgres": server.url(database="shop"),
            "app": server.url(database="shop", role="app", password=password),
        }
        admin, app = (stack.enter_context(psycopg.connect(url, autocommit=True)) for url in urls.values())
        admin.execute("SET search_path = fencewatch, public")
        app.execute(TABLES)
        yield Team(
            folder=folder / "empty",
            stripe=stripe,
            admin=admin,
            app=app,
            urls=urls,
            environment=environment,
            stack=stack,
        )
