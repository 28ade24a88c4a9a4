"""A real dump of one of the three databases, and its restore in the same place."""

import os
import subprocess
from collections.abc import Callable
from unittest.mock import patch

from django.db import connections
from psycopg.conninfo import make_conninfo

from fencewatch.dashboard.embedded.postgres import _postgres_binaries
from fencewatch.workitems.db.restore import marks
from fencewatch.workitems.features.cluster import shards
from tests.features.cluster.comparing import run
from tests.fixtures.several import Three


def back_up(three: Three, name: str) -> Callable[[], None]:
    """Dump the database. Returns the function that restores it."""
    superuser = three.superusers[name]
    address = make_conninfo(superuser.info.dsn, password=superuser.info.password, options="")
    with shards.on_shard(name):
        marks.check_in(using="owner", force=True)

    def call(program: str, *words: str, given: bytes = b"") -> bytes:
        command = [_postgres_binaries() / program, "--dbname", address, *words]
        return subprocess.run(command, input=given, stdout=subprocess.PIPE, check=True).stdout

    dump = call("pg_dump", "--format=custom", "--schema=fencewatch")

    def restore() -> None:
        connections.close_all()
        superuser.execute("DROP SCHEMA fencewatch CASCADE")
        call("pg_restore", "--single-transaction", given=dump)

    return restore


def restored(name: str, flags: str = "--lost") -> str:
    """The output of `fencewatch --in NAME restored`."""
    with shards.on_shard(name), patch.dict(os.environ, FENCEWATCH_IN=name):
        return run(f"restored {flags}")
