"""The demo's main loop, which sets everything up, supervises the programs until Ctrl-C, and then stops them."""

import contextlib
import fcntl
import json
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from types import FrameType

import psycopg

from fencewatch.demo import keys, servers
from fencewatch.demo.console import Console, count_items
from fencewatch.demo.descendants import descendants
from fencewatch.demo.effects import EffectCounter
from fencewatch.demo.monitoring import write_monitoring
from fencewatch.demo.programs import Addresses, programs, seed_environment, shell_exports
from fencewatch.demo.supervisor import Supervisor, kill_descendants
from fencewatch.demo.world.records import Records

READY_SECONDS = 60.0
DATABASE = "fencewatch"


class CannotRun(Exception):
    """The demo cannot start or continue. The message is meant for the user."""


class EndRequested(BaseException):
    """Raised on Ctrl-C, SIGTERM or SIGHUP. It is not an Exception, so that error handlers do not catch it."""


def run(*, folder: Path, port: int, fresh: bool, console: Console) -> None:
    """Run the demo until Ctrl-C. Raises: CannotRun."""
    folder.mkdir(parents=True, exist_ok=True)
    with _sole_user(folder, port=port), _end_on_signals():
        if servers.port_is_taken(port):
            raise CannotRun(
                f"Port {port} is taken by another program. Stop that one, or choose another:"
                f" make demo PORT={_next_free(port)}"
            )
        if fresh:
            _erase(folder)
        _Demo(folder=folder, port=port, console=console).run()


class _Demo:
    def __init__(self, *, folder: Path, port: int, console: Console) -> None:
        self._folder = folder
        self._console = console
        self._keys = keys.load(folder=folder)
        self._supervisor = Supervisor(folder=folder)
        self._records = Records(folder=folder)
        self._url = f"http://127.0.0.1:{port}"
        self._port = port
        self._postgres: servers.Postgres | None = None
        self._valkey: servers.Valkey | None = None

    def run(self) -> None:
        try:
            addresses = self._set_up()
            self._console.welcome(
                url=self._url,
                provider=f"http://127.0.0.1:{addresses.payments}",
                folder=_shown(self._folder),
                passwords=self._keys.people,
            )
            keys.write_private(self._folder / "env", shell_exports(addresses, keys=self._keys))
            self._watch(addresses)
        except servers.ServerFailed as error:
            raise CannotRun(str(error)) from None
        except EndRequested:
            self._console.say()
            self._console.say("Stopping ...")
        finally:
            self._take_down()
        self._console.say(
            f"Every program has stopped. The data stays in {_shown(self._folder)}; the same command resumes with it."
        )

    # -- set-up -------------------------------------------------------------------------------------------------------
    def _set_up(self) -> Addresses:
        started = time.monotonic()
        self._console.say("Setting up:")
        with self._console.step("PostgreSQL"):
            self._postgres = servers.start_postgres(folder=self._folder / "postgres")
            self._postgres.make_database(DATABASE)
        with self._console.step("Valkey"):
            self._valkey = servers.start_valkey(folder=self._folder / "valkey", durable=True)
        addresses = Addresses(
            folder=self._folder,
            url=self._url,
            bind=f"127.0.0.1:{self._port}",
            database=self._postgres.url(database=DATABASE),
            broker=self._valkey.url,
            payments=servers.free_port(),
            gateway=servers.free_port(),
            ledger=servers.free_port(),
        )
        write_monitoring(folder=self._folder, url=self._url, token=self._keys.metrics_token)
        to_start = programs(addresses, keys=self._keys, records=self._records)
        with self._console.step("payment API, text gateway, ledger"):
            for program in to_start.world:
                self._supervisor.start(program)
            for name, port in addresses.world.items():
                self._await(f"http://127.0.0.1:{port}/control", name=name)
        self._seed(addresses)
        with self._console.step("dashboard and workers"):
            for program in to_start.product:
                self._supervisor.start(program)
            self._await(f"{self._url}/sign-in/", name="pages")
        for program in to_start.company:
            self._supervisor.start(program)
        self._console.say(f"Ready after {time.monotonic() - started:.1f} s.")
        return addresses

    def _seed(self, addresses: Addresses) -> None:
        log = self._supervisor.log_of("seed")
        with log.open("ab") as errors:
            seed = subprocess.Popen(
                [sys.executable, "-m", "fencewatch.demo.seed"],
                cwd=self._folder,
                env=seed_environment(addresses, keys=self._keys),
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=errors,
                text=True,
            )
        assert seed.stdout is not None  # because of PIPE
        step, since = "", time.monotonic()
        with seed:
            for line in seed.stdout:
                if step:
                    self._console.took(step, seconds=time.monotonic() - since)
                step, since = line.strip(), time.monotonic()
                self._console.begin(step)
        if seed.returncode:
            raise CannotRun(
                f"The database could not be set up ({step or 'start'}). If its data is of an older version, start afresh:"
                f" make demo FRESH=1\nThe reason is at the end of {log}."
            )
        self._console.took(step, seconds=time.monotonic() - since)

    def _await(self, url: str, *, name: str) -> None:
        deadline = time.monotonic() + READY_SECONDS
        while not servers.answers_http(url):
            if time.monotonic() > deadline or self._supervisor.process(name).poll() is not None:
                raise CannotRun(
                    f"The {name} did not start; the reason is at the end of {self._supervisor.log_of(name)}."
                )
            time.sleep(0.1)

    # -- while it runs ------------------------------------------------------------------------------------------------
    def _watch(self, addresses: Addresses) -> None:
        counter = EffectCounter(records=self._records)
        report_at = time.monotonic() + self._console.report_seconds
        while True:
            time.sleep(0.5)
            self._check_servers()
            for name in self._supervisor.restart_ended():
                if name not in ("old worker", "drill"):
                    self._console.say(f"The {name} exited; restarting. Its log: {self._supervisor.log_of(name)}")
            if time.monotonic() >= report_at:
                report_at = time.monotonic() + self._console.report_seconds
                with contextlib.suppress(psycopg.OperationalError), psycopg.connect(addresses.database) as connection:
                    self._console.report(items=count_items(connection), effects=counter.count(connection))

    def _check_servers(self) -> None:
        if self._postgres is not None and self._postgres.process.poll() is not None:
            raise CannotRun(
                f"PostgreSQL exited unexpectedly; its log is below {self._folder}/postgres."
                " `make demo` resumes with the same data."
            )
        valkey = self._valkey
        if valkey is not None and valkey.process.poll() is not None:
            # The messages that it had accepted are on disk, so the new server still has them.
            self._console.say("Valkey exited; restarting.")
            self._valkey = servers.start_valkey(
                folder=self._folder / "valkey", port=valkey.port, password=valkey.password, durable=True
            )

    # -- the end ------------------------------------------------------------------------------------------------------
    def _take_down(self) -> None:
        for how in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            signal.signal(how, signal.SIG_IGN)
        (self._folder / "env").unlink(missing_ok=True)
        self._supervisor.stop()
        # Stop the servers last, because programs that are shutting down still need them.
        pids = {server.process.pid for server in (self._postgres, self._valkey) if server is not None}
        kill_descendants(spare=pids.union(*(descendants(pid) for pid in pids)))
        for server in (self._valkey, self._postgres):
            if server is not None:
                server.stop()
        kill_descendants(spare=set())


@contextmanager
def _sole_user(folder: Path, *, port: int) -> Iterator[None]:
    """Lock the demo's folder, so that a second demo cannot use it. The lock ends with this process, even on a crash."""
    with (folder / "lock").open("a+") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            lock.seek(0)
            raise CannotRun(_already_runs(folder, lock.read())) from None
        lock.truncate(0)
        lock.write(json.dumps({"pid": os.getpid(), "url": f"http://127.0.0.1:{port}"}))
        lock.flush()
        yield
        lock.truncate(0)


@contextmanager
def _end_on_signals() -> Iterator[None]:
    """Raise EndRequested on Ctrl-C, on SIGTERM and when the terminal is closed."""

    def end(number: int, frame: FrameType | None) -> None:
        raise EndRequested

    signals = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
    former = {how: signal.signal(how, end) for how in signals}
    try:
        yield
    finally:
        for how, handler in former.items():
            signal.signal(how, handler)


def _already_runs(folder: Path, lock_text: str) -> str:
    where = ""
    with contextlib.suppress(ValueError, KeyError):
        running = json.loads(lock_text)
        where = f": {running['url']}, process {running['pid']}"
    return f"A demo already runs in {_shown(folder)}{where}. Use that one, or stop it with Ctrl-C first."


def _erase(folder: Path) -> None:
    servers.erase_postgres(folder=folder / "postgres")
    for entry in folder.iterdir():
        if entry.name != "lock":
            shutil.rmtree(entry) if entry.is_dir() else entry.unlink()


def _next_free(port: int) -> int:
    candidates: Iterator[int] = (other for other in range(port + 1, 65536) if not servers.port_is_taken(other))
    return next(candidates, 8001)


def _shown(folder: Path) -> str:
    """Return the path relative to the working directory if it lies below it, else unchanged."""
    with contextlib.suppress(ValueError):
        return str(folder.relative_to(Path.cwd()))
    return str(folder)
