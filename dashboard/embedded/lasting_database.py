"""The embedded database of `fencewatch attach`, in the folder beside fencewatch.env."""

import contextlib
import os
import signal
from collections.abc import Iterator, Mapping
from pathlib import Path

import psycopg
from django.db import connections

from fencewatch.dashboard.embedded import LASTING_DATABASE, postgres
from fencewatch.dashboard.embedded.installation import locked
from fencewatch.dashboard.embedded.processes import ServerFailed, port_is_taken
from fencewatch.dashboard.embedded.programs import POSTGRES
from fencewatch.dashboard.embedded.serving import supervised
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.features.project import database_setup, environment_file, urls
from fencewatch.workitems.features.project.urls import OWNER
from fencewatch.workitems.features.setup.setup_mirror import DATA

UNFINISHED = "fencewatch.restoring"  # a file beside the data, while `fencewatch backup restore` works


def is_unfinished(folder: Path) -> bool:
    """Return whether a restore into `folder` has begun, and has not got as far as to write fencewatch.env."""
    if environment_file.path().exists():
        # If it stayed, the loss of fencewatch.env would let a restore erase the data.
        with contextlib.suppress(OSError):
            (folder / UNFINISHED).unlink()
        return False
    return (folder / UNFINISHED).exists()


def require_whole(folder: Path) -> None:
    """Raise FencewatchError if a restore into `folder` is unfinished."""
    if is_unfinished(folder):
        raise FencewatchError(f"a restore into {folder} is not finished. Repeat `fencewatch backup restore`.")


def forget_libpq_variables() -> None:
    """Remove variables such as PGSSLMODE, which are meant for the team's database."""
    for name in [name for name in os.environ if name.startswith("PG")]:
        del os.environ[name]


@contextlib.contextmanager
def explained(outcome: str) -> Iterator[None]:
    """Turn a failure of the server or the disk, Ctrl-C and SIGTERM into a FencewatchError that names the `outcome`."""
    former = signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        yield
    except KeyboardInterrupt:
        raise FencewatchError(f"{outcome}: it was interrupted.") from None
    except (ServerFailed, OSError) as error:
        raise FencewatchError(f"{outcome}: {error}") from None
    finally:
        signal.signal(signal.SIGTERM, former)


@contextlib.contextmanager
def reachable() -> Iterator[dict[str, str]]:
    """Yield the superuser's libpq parameters. Unless `fencewatch attach` runs the server, run it for the block."""
    data = environment_file.path().absolute().parent / DATA
    forget_libpq_variables()
    with contextlib.ExitStack() as stack:
        if OWNER not in environment_file.read() or not postgres.has_data(data):
            raise FencewatchError(f"{data.parent} has no embedded database. Run this where `fencewatch attach` runs.")
        stack.enter_context(locked(data, waits=True))  # or another command would stop its server under this one
        try:
            stack.enter_context(locked(data.parent, waits=False))
        except BlockingIOError:
            pass
        else:
            if data.stat().st_uid != os.geteuid():  # root would take the data from that user
                raise FencewatchError(f"{data} belongs to another user. Run this as that user.")
            stack.enter_context(running(data, environment_file.read()))
        password = (data / "superuser-password").read_text().strip()
        yield urls.parts(environment_file.read()[OWNER]) | {"user": postgres.SUPERUSER, "password": password}


@contextlib.contextmanager
def running(data: Path, known: Mapping[str, str]) -> Iterator[postgres.Postgres]:
    """Run the server in `data` for the duration of the block. It keeps the port in fencewatch.env if it can."""
    data.mkdir(mode=0o700, exist_ok=True)
    data.chmod(0o700)
    postgres.await_exit(folder=data)
    former = int(urls.parts(known.get(OWNER, "")).get("port", 0))
    port = former if former and not port_is_taken(former) else None
    server = postgres.start_postgres(folder=data, port=port, settings=POSTGRES, is_durable=True)
    with supervised(server.process, log=server.log):
        if former:
            _follow(server, known, former=former)
        server.make_database(LASTING_DATABASE)
        yield server


@contextlib.contextmanager
def connected() -> Iterator[None]:
    """Let Django's connections reach the database during the block, if it is embedded. Raises FencewatchError."""
    require_whole(environment_file.path().absolute().parent)
    embedded = [one for one in connections.settings.values() if one.get("NAME") == LASTING_DATABASE]
    with contextlib.ExitStack() as stack:
        if embedded:
            stack.enter_context(explained("the command did not finish"))
            port = stack.enter_context(reachable())["port"]
            stack.callback(connections.close_all)
            for one in embedded:
                one["PORT"] = port
        yield


def _follow(server: postgres.Postgres, known: Mapping[str, str], *, former: int) -> None:
    """Point fencewatch.env to the server's present port, unless the file was written for another server."""
    moved = {
        name: known[name].replace(f"@127.0.0.1:{former}/", f"@127.0.0.1:{server.port}/")
        for name in known.keys() & database_setup.VARIABLES.values()
    }
    with psycopg.connect(server.url()) as connection:
        has_roles = connection.execute("SELECT FROM pg_roles WHERE rolname = 'fencewatch_migrator'").rowcount
    try:
        if has_roles:  # otherwise the first set-up was interrupted
            database_setup.connect(moved[OWNER]).close()
    except psycopg.OperationalError:
        raise FencewatchError(
            f"{environment_file.path()} does not belong to {server.folder}: its passwords are refused there. Restore both"
            " from one backup. Or move the file away, and repeat this with --url, which writes a new one."
        ) from None
    environment_file.write({**known, **moved})
