"""Names the team's database for people, so that staging and production differ. A name never holds a password."""

import itertools
from collections.abc import Mapping

import psycopg

from fencewatch.workitems.conf import options
from fencewatch.workitems.mirror.table.connection import parse_url


def attached_database() -> str:
    """Return the name of the database in this process's URL, or "" if no table is attached. It runs no query."""
    return name_of(parse_url(options.ATTACHED_URL)) if options.ATTACHED_URL else ""


def name_of(address: Mapping[str, str]) -> str:
    """Return a name such as `shop on db1:6432` for libpq's parameters. The usual port is left out."""
    if "service" in address and not {"host", "dbname"} <= address.keys():
        return f"{address.get('dbname', 'the database')} of the service {address['service']}"
    defaults = {one.keyword.decode(): one.val for one in psycopg.pq.Conninfo.get_defaults()}

    def part(name: str) -> str:
        return address.get(name) or (defaults[name] or b"").decode(errors="replace")

    hosts = (part("host") or part("hostaddr")).split(",")
    servers = ",".join(map(_server, hosts, itertools.cycle(part("port").split(","))))
    # A pooler that serves many projects at one address tells them apart by a suffix of the role.
    role = f" as {part('user')}" if "." in address.get("user", "") else ""
    return f"{part('dbname') or part('user')} on {servers}{role}"


def _server(host: str, port: str) -> str:
    host = f"[{host}]" if ":" in host else host or "localhost"
    return host if port in ("", "5432") else f"{host}:{port}"
