"""Helpers shared by the dashboard's queries: the database clock, fast model reads, and per-section timeouts."""

import contextlib
import datetime
import functools
import json
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from django.db import OperationalError, connections, models, router, transaction
from django.utils.crypto import salted_hmac
from psycopg.errors import LockNotAvailable, QueryCanceled

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.conf.mirror import is_mirror
from fencewatch.workitems.db.statements import execute, fetch_all, fetch_value

PART_MILLISECONDS = 1_000  # statement timeout within a page section; a section that exceeds it is omitted


def select[Row: models.Model](model: type[Row], rest: str, params: dict[str, Any], **more: str) -> list[Row]:
    """Load model instances with raw SQL, for queries that the ORM takes longer to build than PostgreSQL to run.

    `rest` is the text after the FROM clause, in which the table has the alias `i`. Each SQL expression in `more`
    becomes an attribute of the instances.
    """
    using = router.db_for_read(model) if model._meta.managed else DASHBOARD  # only users and sessions are managed
    fields = model._meta.concrete_fields
    names, are_json = [field.attname for field in fields], [isinstance(field, models.JSONField) for field in fields]
    found = []
    columns = ", ".join((columns_of(model), *more.values()))
    sql = f"SELECT {columns} FROM {model._meta.db_table} i {rest}"  # noqa: S608
    for row in fetch_all(sql, params, using=using):
        values = [
            json.loads(value) if is_json and value else value for value, is_json in zip(row, are_json, strict=False)
        ]
        found.append(model.from_db(using, names, values))
        vars(found[-1]).update(zip(more, row[len(names) :], strict=True))
    return found


@functools.cache
def columns_of(model: type[models.Model]) -> str:
    """Return a model's columns as an SQL select list on the alias `i`."""
    fields: Sequence[Any] = model._meta.concrete_fields
    return ", ".join(field.select_format(None, f"i.{field.column}", ())[0] for field in fields)


def database_clock() -> datetime.datetime:
    """Return the database time, which a page reads once for all its queries. On a replica, it trails by the lag."""
    if is_mirror():
        return fetch_value("SELECT clock_timestamp()", using=DASHBOARD)  # type: ignore[no-any-return]
    return items_clock()


def items_clock() -> datetime.datetime:
    """Return the time for a page of items. It is the database time, but in a mirror the time of the last scan."""
    return fetch_value("SELECT fencewatch.page_clock()", using=DASHBOARD)  # type: ignore[no-any-return]


def stamp_of(at: datetime.datetime, *shown: object, bucket_seconds: int = 15) -> str:
    """Hash a page's displayed data (`shown`), so that polling can detect changes, as with an ETag.

    The hash also changes every `bucket_seconds`, to refresh anything that `shown` does not cover. It has a key, because
    `shown` may hold values that the page withholds, such as a payload's hash.
    """
    # The newest event id could not replace this hash, because heartbeats change a page without writing an event.
    step = int(at.timestamp()) // bucket_seconds
    return salted_hmac("fencewatch.stamp", repr((step, shown)), algorithm="sha256").hexdigest()[:20]


class Parts:
    """A loader for page sections that skips those that time out, and lists their names in `left_out`."""

    def __init__(self, milliseconds: int) -> None:
        self.left_out: tuple[str, ...] = ()
        self._milliseconds = milliseconds

    def read[Found](self, name: str, reads: Callable[[], Found]) -> Found | None:
        """Load the page section `name` by calling the read-only `reads`. Return None if a query in it times out."""
        try:
            return reads()
        except OperationalError as error:
            if not isinstance(error.__cause__, QueryCanceled | LockNotAvailable):
                raise
        self.left_out += (name,)
        # One locked table blocks many sections. Shorten the timeout each time, so that the page still loads quickly.
        shorter = self._milliseconds // len(self.left_out)
        execute(f"ROLLBACK TO parts; SET LOCAL statement_timeout = {shorter}", using=DASHBOARD)
        return None


@contextlib.contextmanager
def in_parts(milliseconds: int | None = None, *, generic_plans: bool = False) -> Iterator[Parts]:
    """Yield a loader for page sections that skips any whose query exceeds `milliseconds`. Call inside a transaction.

    With `generic_plans`, a prepared statement is planned once, whatever its parameters. This is for queries that take
    longer to plan than to run, which PostgreSQL does not notice by itself. Such a plan underestimates ranges of time, so
    it may not use bitmap scans, which cannot stop early.
    """
    plans = "SET LOCAL plan_cache_mode = {}; SET LOCAL enable_bitmapscan = {}; " if generic_plans else ""
    generic, usual = plans.format("force_generic_plan", "off"), plans.format("DEFAULT", "DEFAULT")
    limit = milliseconds or PART_MILLISECONDS
    sql = f"SHOW statement_timeout; SET LOCAL statement_timeout = {limit}; {generic}SAVEPOINT parts"
    before = fetch_value(sql, using=DASHBOARD)
    yield Parts(limit)
    execute(f"RELEASE parts; {usual}SET LOCAL statement_timeout = '{before}'", using=DASHBOARD)


def last_value(sql: str) -> Any:
    """Return the value of a transaction's last query, which has no parameters, or None if it times out like a section.

    This takes one round trip instead of the three of `in_parts`. After a timeout, the transaction can only roll back.
    """
    try:
        with connections[DASHBOARD].cursor() as cursor:
            cursor.execute(f"SET LOCAL statement_timeout = {PART_MILLISECONDS}; {sql}")
            cursor.nextset()
            return cursor.fetchone()[0]
    except OperationalError as error:
        if not isinstance(error.__cause__, QueryCanceled | LockNotAvailable):
            raise
    transaction.set_rollback(True, using=DASHBOARD)
    return None
