"""The embedded database of `fencewatch attach`, in the folder beside fencewatch.env."""

import contextlib
from collections.abc import Iterator, Mapping
from pathlib import Path

import psycopg

from fencewatch.dashboard.embedded import LASTING_DATABASE, postgres
from fencewatch.dashboard.embedded.processes import port_is_taken
from fencewatch.dashboard.embedded.programs import POSTGRES
from fencewatch.dashboard.embedded.serving import supervised
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.features.project import database_setup, environment_file, urls
from fencewatch.workitems.features.project.urls import OWNER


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
