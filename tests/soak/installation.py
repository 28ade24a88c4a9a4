"""Fencewatch as an administrator sets it up: a database, the pages with their keeper, and three workers."""

import os
import re
import signal
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path
from threading import RLock

import httpx

from fencewatch.demo import servers
from tests.factories.tcp_proxy import Proxy
from tests.soak.clock import Failed
from tests.soak.database import NAME, Database
from tests.soak.targets import Targets

ROOT = Path(__file__).parents[2]
FENCEWATCH = Path(sys.executable).with_name("fencewatch")
TENANTS = ("north", "south")
WORKERS = ("worker1", "worker2", "worker3")
# Without a unique key, so that a second effect would show.
REFUNDS = """
    CREATE SCHEMA shop CREATE TABLE refund (tenant text, operation text);
    GRANT USAGE ON SCHEMA shop TO fencewatch_worker;
    GRANT INSERT ON shop.refund TO fencewatch_worker
"""


class Program:
    """A `fencewatch` command that runs for good. A fault holds `lock` while it keeps the program down."""

    def __init__(self, name: str, command: str, *, site: Site, variables: dict[str, str]) -> None:
        self.name, self.lock, self.proxies = name, RLock(), list[Proxy]()
        self.log = site.logs / f"{name}.log"
        self._command, self._folder, self._variables = command, site.project, site.variables | variables
        self.start()

    def start(self) -> None:
        self.process = servers.spawn(
            [FENCEWATCH, self._command], log=self.log, environment=self._variables, folder=self._folder
        )

    def restart(self, how: signal.Signals) -> None:
        with self.lock:
            servers.end(self.process, how=how)
            self.start()

    def revive(self) -> bool:
        """Start the program again if it has ended by itself, as systemd would."""
        if not self.lock.acquire(blocking=False):
            return False
        try:
            if ended := os.waitid(os.P_PID, self.process.pid, os.WEXITED | os.WNOHANG | os.WNOWAIT):
                self.restart(signal.SIGKILL)
            return bool(ended)
        finally:
            self.lock.release()

    def end(self) -> None:
        servers.end(self.process, how=signal.SIGKILL)


class Site:
    """The database and the folder of `fencewatch.env` share `disk`. Logs and the targets' records are in `logs`."""

    def __init__(self, *, disk: Path, logs: Path, stack: ExitStack) -> None:
        self.disk, self.logs, self.project, self._stack = disk, logs, disk / "project", stack
        self.project.mkdir()
        self.targets = Targets(logs, stack)
        self.database = Database(disk=disk, logs=logs, stack=stack)
        self.office = self.database.proxy()  # for pages, producers and commands
        self.url = f"http://127.0.0.1:{servers.free_port()}"
        self.variables = {
            **{name: value for name, value in os.environ.items() if not name.startswith(("FENCEWATCH_", "DJANGO_"))},
            "PYTHONPATH": str(ROOT),
            "PYTHONUNBUFFERED": "1",
            "TMPDIR": str(disk),  # a killed program leaves its files behind
            "SOAK_WORKER": "",
            "SOAK_RECORDS": str(logs),
            **{f"SOAK_{name.upper()}": f"http://127.0.0.1:{port}" for name, port in self.targets.ports.items()},
        }
        self.passwords = {person: self._set_up(person) for person in ("ada", "ben")}
        written = (self.project / "fencewatch.env").read_text()
        self.addresses = dict(re.findall(r"(FENCEWATCH_(?:WORKER|RECONCILER|KEEPER)_DATABASE_URL)=(.*)", written))
        self.variables |= {
            "FENCEWATCH_JOB_MODULES": "tests.soak.jobs",
            "FENCEWATCH_URL": self.url,
            "FENCEWATCH_BIND": self.url.removeprefix("http://"),
            "FENCEWATCH_WEB_PROCESSES": "1",
            "FENCEWATCH_SWEEP_EVERY_SECONDS": "2",
            "FENCEWATCH_RECONCILE_EVERY_SECONDS": "2",
        }
        self.fencewatch("tenant", "add", TENANTS[1])
        self.database.ask(REFUNDS)
        self.fencewatch("sync_job_types")

    def start(self) -> None:
        self.pages = Program("pages", "web", site=self, variables={})
        self._stack.callback(self.pages.end)
        self.workers = [self._start_worker(name) for name in WORKERS]

    def fencewatch(self, *words: str) -> str:
        """Run a command as the administrator does."""
        given = {"cwd": self.project, "env": self.variables, "stdin": subprocess.DEVNULL, "timeout": 180}
        done = subprocess.run([FENCEWATCH, *words], capture_output=True, text=True, check=False, **given)
        if done.returncode:
            raise Failed(f"`fencewatch {words[0]}` ended with {done.returncode}: {done.stdout}{done.stderr}")
        return done.stdout

    def health(self) -> str:
        """The answer of /health/; empty if there is none."""
        try:
            return httpx.get(f"{self.url}/health/", trust_env=False, verify=False, timeout=10).text  # noqa: S501  # plain http
        except httpx.TransportError:
            return ""

    def _set_up(self, person: str) -> str:
        server = self.database.server
        url = server.url(database=NAME).replace(f":{server.port}/", f":{self.office.port}/")
        said = self.fencewatch("setup", "--admin-url", url, "--tenant", TENANTS[0], "--person", person)
        return re.findall(r"with the password (\S+)\. ", said)[0]

    def _start_worker(self, name: str) -> Program:
        """Each worker has proxies of its own, so that it can be cut off alone."""
        database = self.database.proxy()
        targets = {target: Proxy(port) for target, port in self.targets.ports.items()}
        for proxy in targets.values():
            self._stack.callback(proxy.close)
        variables = {
            **{key: url.replace(f":{self.office.port}/", f":{database.port}/") for key, url in self.addresses.items()},
            **{f"SOAK_{target.upper()}": f"http://127.0.0.1:{proxy.port}" for target, proxy in targets.items()},
            "FENCEWATCH_OWNER_DATABASE_URL": "",
            "SOAK_WORKER": name,
        }
        worker = Program(name, "worker", site=self, variables=variables)
        self._stack.callback(worker.end)
        worker.proxies = [database, *targets.values()]
        return worker
