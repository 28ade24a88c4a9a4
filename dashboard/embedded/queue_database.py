"""Finds a queue in a second database on the server of the application's URL, where Rails 8 keeps Solid Queue."""

import contextlib
import re
import threading
from collections.abc import Mapping
from typing import NamedTuple

import psycopg

from fencewatch.workitems.mirror.profiles import built_in
from fencewatch.workitems.mirror.table.catalog import describe
from fencewatch.workitems.mirror.table.connection import CannotWatch, Reads, Source, cause_of
from fencewatch.workitems.mirror.table.names import USUAL_TABLE

MOST_DATABASES = 5
_NAMED_FOR_QUEUES = """
SELECT current_database()::text,
       ARRAY(SELECT datname::text FROM pg_database
              WHERE datname ~ '[_-]queue($|[_-])' AND datallowconn AND datname <> current_database() ORDER BY 1)
"""


class QueueDatabase(NamedTuple):
    """A database that may hold the application's queue, and a sentence on what was found there."""

    address: Mapping[str, str]
    finding: str


def find(source: Reads, table: str) -> list[QueueDatabase]:
    """Return where the queue may be, unless it is in the URL's own database. `table` is its name, or "" for any."""
    ((own, names),) = source.read(_NAMED_FOR_QUEUES)
    if not (related := _related(names, to=own)) or _has_queue(source, table):
        return []
    addresses = ({**source.address, "dbname": name} for name in related)
    return [QueueDatabase(address, finding) for address in addresses if (finding := _look_into(address, table))]


def _related(names: list[str], *, to: str) -> list[str]:
    """Return those of `names` that differ from `to` only by the word queue, or else those that begin like it.

    DATABASE_URL replaces only the name of Rails' primary database, so `shop` may go with `shop_production_queue`.
    """
    exact = [name for name in names if re.sub("[_-]queue", "", name) == to]
    return exact or [name for name in names if _first_word(name) == _first_word(to)][:MOST_DATABASES]


def _first_word(name: str) -> str:
    return re.split("[_-]", name)[0]


def _has_queue(source: Reads, table: str) -> bool:
    with contextlib.suppress(CannotWatch):  # the start reports it, such as several queues
        return bool(describe(source, table or USUAL_TABLE) or built_in.recognise(source, table))
    return True


def _look_into(address: Mapping[str, str], table: str) -> str:
    """Return a sentence on the queue in the database at `address`, or "" if it surely has none."""
    subject = f"On the same server, {address['dbname']}"
    try:
        with contextlib.closing(Source(address, ends=threading.Event())) as source:
            source.is_in_a_hurry = True
            profile = built_in.recognise(source, table)
    except (CannotWatch, psycopg.Error) as error:
        return f"{subject} cannot be read: {cause_of(error)}. It may have the queue."
    return f"{subject} has {profile.table} ({profile.source})." if profile else ""
