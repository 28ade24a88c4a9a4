"""An embedded PostgreSQL and a dashboard that run for the duration of a command, such as `fencewatch watch`."""

import contextlib
import fcntl
import os
import secrets
import subprocess
import sys
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psycopg
from django.contrib.auth.hashers import BasePasswordHasher

from fencewatch.dashboard.embedded.postgres import SUPERUSER, Postgres, start_postgres
from fencewatch.dashboard.embedded.processes import ServerFailed, port_is_taken
from fencewatch.dashboard.embedded.serving import Say, supervised

FENCEWATCH = (sys.executable, "-P", "-m", "fencewatch")
_GUNICORN = (sys.executable, "-P", "-m", "fencewatch.dashboard.embedded.gunicorn_alone")
PAGES = (*_GUNICORN, "--config", "python:fencewatch.dashboard.embedded.gunicorn_pages")
DATABASE = "fencewatch"
PERSON = "operator"


@dataclass(frozen=True)
class Installation:
    """An embedded database that is set up: its admin URL, and the environment variables for programs using it."""

    admin_url: str
    environment: Mapping[str, str]


@contextlib.contextmanager
def locked(folder: Path, *, waits: bool) -> Iterator[int]:
    """Lock a directory for the block, and yield its descriptor. Raises BlockingIOError if it is locked, unless `waits`."""
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | (0 if waits else fcntl.LOCK_NB))
        yield descriptor
    finally:
        os.close(descriptor)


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
    server = start_postgres(folder=folder / "postgres", settings=postgres)
    with supervised(server.process, log=server.log):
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
