"""The servers of the demo and the tests: Valkey, and the PostgreSQL of `fencewatch.dashboard.embedded`.

Start them from the main thread; that package says why.
"""

from fencewatch.dashboard.embedded.postgres import SUPERUSER, Postgres, erase_postgres, start_postgres
from fencewatch.dashboard.embedded.processes import ServerFailed, answers_http, end, free_port, port_is_taken, spawn
from fencewatch.demo.servers.valkey import Valkey, start_valkey

__all__ = [
    "SUPERUSER",
    "Postgres",
    "ServerFailed",
    "Valkey",
    "answers_http",
    "end",
    "erase_postgres",
    "free_port",
    "port_is_taken",
    "spawn",
    "start_postgres",
    "start_valkey",
]
