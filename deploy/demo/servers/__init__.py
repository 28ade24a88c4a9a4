"""Embedded PostgreSQL and Valkey servers from Python wheels, for the demo and the tests. They listen on loopback only.

Each server runs in its own session, so that Ctrl-C reaches only the program that started it. On Linux the kernel stops
a server when the thread that started it exits, so start servers from the main thread.
"""

from fencewatch.demo.servers.postgres import SUPERUSER, Postgres, erase_postgres, start_postgres
from fencewatch.demo.servers.processes import ServerFailed, answers_http, end, free_port, port_is_taken, spawn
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
