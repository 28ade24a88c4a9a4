"""An embedded PostgreSQL and a dashboard that run for the duration of a command, such as `fencewatch watch`."""

import contextlib
import fcntl
import os
import secrets
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from threading import Event, Thread
from typing import Any

import psycopg
from django.contrib.auth.hashers import BasePasswordHasher

from fencewatch.dashboard.embedded.postgres import SUPERUSER, Postgres, start_postgres
from fencewatch.dashboard.embedded.processes import ServerFailed, answers_at, port_is_taken
from fencewatch.workitems.maintenance.supervisor import Program, run

FENCEWATCH = (sys.executable, "-P", "-m", "fencewatch")
PAGES = (sys.executable, "-P", "-m", "gunicorn", "--config", "python:fencewatch.dashboard.embedded.gunicorn_pages")
DATABASE = "fencewatch"
PERSON = "operator"
type Say = Callable[[str], None]


@dataclass(frozen=True)
class Installation:
    """An embedded database that is set up: its admin URL, and the environment variables for programs using it."""

    admin_url: str
    environment: Mapping[str, str]


@contextlib.contextmanager
def until_signal() -> Iterator[None]:
    """Exit the block cleanly on Ctrl-C, SIGTERM or SIGHUP."""
    for number in (signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) != signal.SIG_IGN:  # as under nohup
            signal.signal(number, signal.default_int_handler)
    with contextlib.suppress(KeyboardInterrupt):
        yield


@contextlib.contextmanager
def locked(folder: Path, *, waits: bool) -> Iterator[None]:
    """Lock a directory until the block or the process ends. Raises BlockingIOError if it is locked, unless `waits`."""
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | (0 if waits else fcntl.LOCK_NB))
        yield
    finally:
        os.close(descriptor)


@contextlib.contextmanager
def supervised(server: Postgres) -> Iterator[Postgres]:
    """Stop the server after the block. If it exits before, end the block as SIGTERM does, and raise ServerFailed."""
    is_over, has_failed = Event(), Event()

    def watch() -> None:
        with contextlib.suppress(ChildProcessError):
            os.waitid(os.P_PID, server.process.pid, os.WEXITED | os.WNOWAIT)
        if not is_over.is_set():
            has_failed.set()
            os.kill(os.getpid(), signal.SIGTERM)

    Thread(target=watch, daemon=True).start()
    try:
        yield server
    finally:
        is_over.set()
        server.stop()
        if has_failed.is_set():
            raise ServerFailed(f"the embedded PostgreSQL has ended. {server.folder / 'postgres.log'} may say why.")


def require_port(port: int) -> None:
    """Raise ServerFailed unless `port` is the number of a port."""
    if not 1 <= port <= 65_535:
        raise ServerFailed(f"{port} is not a valid port. Choose one from 1024 to 65535.")


@contextlib.contextmanager
def installation(
    folder: Path, *, port: int, say: Say, variables: Mapping[str, str], postgres: Mapping[str, str] | None = None
) -> Iterator[Installation]:
    """Run an embedded PostgreSQL, prepared by `fencewatch setup`, for the duration of the block. Raises: ServerFailed."""
    require_port(port)
    if port_is_taken(port):
        raise ServerFailed(f"port {port} is taken by another program. Choose another one: --port {port + 1}")
    say("Starting a database and the dashboard, which can take half a minute ...")
    with supervised(start_postgres(folder=folder / "postgres", settings=postgres)) as server:
        server.make_database(DATABASE)
        environment = _environment(folder, port=port) | dict(variables)
        _set_up(server, environment, folder=folder)
        yield Installation(server.url(database=DATABASE), environment)


def new_password() -> str:
    """Return a random password of four groups of four unambiguous characters, which is easy to type."""
    letters = "abcdefghjkmnpqrstuvwxyz23456789"
    return "-".join("".join(secrets.choice(letters) for _ in range(4)) for _ in range(4))


def set_password(connection: psycopg.Connection[Any], name: str, hasher: BasePasswordHasher) -> str:
    """Give a user a new random password, and return it."""
    password = new_password()
    hashed = hasher.encode(password, hasher.salt())
    connection.execute("UPDATE fencewatch.auth_user SET password = %s WHERE username = %s", [hashed, name])
    return password


def how_to_sign_in(url: str, passwords: Mapping[str, str]) -> str:
    """Return the text that names the dashboard's address, and each user with the password."""
    people = "\n  or as ".join(f"{name} with the password {password}" for name, password in passwords.items())
    return f"\n  Open {url}\n  and sign in as {people}\n"


def serve(programs: Mapping[str, Program], *, bind: str, welcome: str, say: Say) -> None:
    """Run `programs` until Ctrl-C, and print `welcome` once the dashboard answers at `bind`. Raises: ServerFailed."""
    Thread(target=_welcome, args=(bind, welcome, say), daemon=True).start()
    try:
        run(programs, tell=say)
    except subprocess.CalledProcessError as error:
        raise ServerFailed(f"{error.cmd} could not start; the lines above say why.") from None


def _environment(folder: Path, *, port: int) -> dict[str, str]:
    """Return the child programs' environment: the caller's, with its Fencewatch, Django and libpq settings replaced."""
    # Settings go here and not in arguments, which other users of the machine can see.
    inherited = {
        name: value for name, value in os.environ.items() if not name.startswith(("FENCEWATCH_", "DJANGO_", "PG"))
    }
    return inherited | {
        "FENCEWATCH_ENV_FILE": str(folder / "fencewatch.env"),
        "FENCEWATCH_BIND": f"127.0.0.1:{port}",
        "FENCEWATCH_URL": f"http://127.0.0.1:{port}",
        "FENCEWATCH_LOG_LEVEL": "ERROR",
        "FENCEWATCH_WEB_PROCESSES": "1",
    }


def _set_up(server: Postgres, environment: Mapping[str, str], *, folder: Path) -> None:
    Path(environment["FENCEWATCH_ENV_FILE"]).unlink(missing_ok=True)  # the server has another port each time
    admin = f"postgresql://{SUPERUSER}@127.0.0.1:{server.port}/{DATABASE}"
    done = subprocess.run(
        [*FENCEWATCH, "setup", "--admin-url", admin, "--person", PERSON, "--new-passwords"],
        cwd=folder,
        env={**environment, "PGPASSWORD": server.password},
        capture_output=True,
        text=True,
        check=False,
    )
    if done.returncode:
        raise ServerFailed(f"the database could not be set up: {done.stderr.strip()[-500:]}")


def _welcome(bind: str, text: str, say: Say) -> None:
    while not answers_at(bind):
        time.sleep(0.2)
    say(text)
