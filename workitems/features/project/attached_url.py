"""The effect of variables such as PGPASSWORD and PGHOST on the attached table's URL in fencewatch.env."""

import os

from psycopg.conninfo import make_conninfo

from fencewatch.workitems.mirror.table.client_urls import read_url

# The parameters that say where a connection leads, with their variables. A service can set each of them.
PLACE = {"host": "PGHOST", "hostaddr": "PGHOSTADDR", "port": "PGPORT", "dbname": "PGDATABASE", "user": "PGUSER"}


def under_environment(stored: str) -> str:
    """Return the `stored` URL with the password in PGPASSWORD, and so that no other variable leads it elsewhere."""
    read = read_url(stored)
    if read.faults:  # whoever connects reports them
        return stored
    parts = read.parameters
    changes = {"password": password} if (password := os.environ.get("PGPASSWORD")) else {}
    if "service" not in parts and os.environ.keys() & {*PLACE.values(), "PGSERVICE"}:
        changes |= {name: "" for name in PLACE if name not in parts}  # libpq then takes its built-in default
    return make_conninfo(**parts | changes) if changes else stored
