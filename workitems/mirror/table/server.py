"""Reads the clock of the team's server, and what shows whether it was restored or has failed over."""

import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

import psycopg

from fencewatch.workitems.mirror.table.connection import Reads
from fencewatch.workitems.mirror.table.table import Table

SAME_SECONDS = 0.25  # clocks that seem closer than this count as one
_CLOCK = """
SELECT date_part('epoch', clock_timestamp()), pg_snapshot_xmax(pg_current_snapshot())::text::bigint,
       (SELECT oid::text FROM pg_database WHERE datname = current_database())
"""
# A streaming replica that has replayed all received WAL is up to date, even if its last commit is old.
_REPLAYED = """
SELECT date_part('epoch', CASE WHEN pg_last_wal_receive_lsn() <= pg_last_wal_replay_lsn()
                                    AND EXISTS (SELECT FROM pg_stat_wal_receiver) THEN 'infinity'
                               ELSE coalesce(pg_last_xact_replay_timestamp(), pg_postmaster_start_time()) END)
"""
# Some hosting services refuse these functions, so each query can also be run separately.
_PROBES = {
    "server": "SELECT system_identifier::text FROM pg_control_system()",
    "timeline": "SELECT CASE WHEN NOT pg_is_in_recovery() THEN left(pg_walfile_name(pg_current_wal_lsn()), 8) END",
    # A crash resets the statistics, even if the postmaster survives it.
    "run": "SELECT concat(date_part('epoch', pg_postmaster_start_time()), '/', date_part('epoch', stats_reset))"
    " FROM pg_stat_bgwriter",
}
_PASSING = ("08", "25", "40", "53", "55P03", "57")  # SQLSTATE prefixes of errors that say nothing about the function
_refused: set[tuple[str, str]] = set()  # by address and probe, so that the team's log gets each error once


@dataclass(frozen=True, kw_only=True)
class Server:
    """The team's server at one moment. Times are Unix seconds by the clock of Fencewatch's database."""

    identity: Mapping[str, str]  # server, timeline, database and table, as far as the service tells them
    run: str | None  # it changes with each restart and each crash
    next_xid: int
    read_at: float  # a moment before the server was read
    skew: float  # add this to a time on the team's clock to get the time on Fencewatch's
    replayed_at: float  # the server has all commits up to this time; earlier than `read_at` only on a replica that lags
    knows_lag: bool  # false on a replica that does not report its lag, such as Aurora's

    def is_same_as(self, identity: Mapping[str, str]) -> bool:
        """Return whether no known part of `identity` differs from this server's."""
        return all(self.identity.get(part, value) == value for part, value in identity.items())


def identify(source: Reads, table: Table, *, our_clock: Callable[[], float]) -> Server:
    """Read the identity and the clock of the server that has `table`. Raises what `source.read` raises."""
    read_at = our_clock()
    replayed = _value(source, _REPLAYED) if table.relation.is_standby else float("inf")
    together = _probe(source, ", ".join((_CLOCK, *(f"({probe})" for probe in _PROBES.values()))))
    answers = together[3:] if together else [_value(source, probe) for probe in _PROBES.values()]
    clock, next_xid, database, *_ = together or source.read(_CLOCK)[0]
    after = our_clock()
    # The round trip counts as skew, so that no lease or settle time seems to end earlier than it does.
    skew = 0.0 if 0 <= after - clock < SAME_SECONDS else after - clock
    parts = dict(zip(_PROBES, answers, strict=True))
    run = parts.pop("run")
    parts |= {"database": database, "table": None if table.is_view else str(table.relation.oid)}
    return Server(
        identity={name: value for name, value in parts.items() if value},
        run=run,
        next_xid=next_xid,
        read_at=read_at,
        skew=skew,
        replayed_at=read_at if replayed is None else min(read_at, replayed + skew),
        knows_lag=replayed is not None,
    )


def _value(source: Reads, statement: str) -> Any:
    row = _probe(source, statement)
    return row[0] if row else None


def _probe(source: Reads, statement: str) -> Any:
    """Return the statement's row, or None if the service refuses it."""
    which = (json.dumps(source.address, sort_keys=True), statement)
    if which in _refused:
        return None
    try:
        return source.read(statement)[0]
    except psycopg.Error as error:
        if (error.sqlstate or "08").startswith(_PASSING):
            raise
        _refused.add(which)
        return None
