"""Scans on servers with another encoding, an extension's types, times without a zone, or functions that are refused."""

import time
from dataclasses import replace

import psycopg
import pytest

from fencewatch.workitems.mirror.scanning import reader
from fencewatch.workitems.mirror.scanning.reader import Reader, Scan
from fencewatch.workitems.mirror.table.connection import CannotWatch, Source
from fencewatch.workitems.mirror.table.names import Names
from fencewatch.workitems.mirror.table.server import identify
from fencewatch.workitems.mirror.table.table import inspect
from tests.factories.plain_table import INDEX, KEY, TABLE
from tests.factories.reveals import parts_of
from tests.fixtures.cluster import Cluster
from tests.mirror.team import Team

# This type imitates an extension's, such as citext: it casts implicitly to text, but sorts in another order.
OPERATORS = {"<": "lt", "<=": "le", "=": "eq", ">=": "ge", ">": "gt"}
CASELESS = f"""
CREATE SCHEMA extensions; SET search_path = extensions; CREATE TYPE word;
CREATE FUNCTION word_in(cstring) RETURNS word IMMUTABLE STRICT LANGUAGE internal AS 'textin';
CREATE FUNCTION word_out(word) RETURNS cstring IMMUTABLE STRICT LANGUAGE internal AS 'textout';
CREATE TYPE word (INPUT = word_in, OUTPUT = word_out, LIKE = text, CATEGORY = 'S', COLLATABLE = true);
CREATE CAST (word AS text) WITHOUT FUNCTION AS IMPLICIT; CREATE CAST (text AS word) WITHOUT FUNCTION AS ASSIGNMENT;
CREATE FUNCTION cmp(word, word) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN bttextcmp(lower($1), lower($2)); END';
{
    "".join(
        f"CREATE FUNCTION {name}(word, word) RETURNS bool IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN lower($1) {sign} lower($2); END';"
        f" CREATE OPERATOR {sign} (LEFTARG = word, RIGHTARG = word, FUNCTION = {name});"
        for sign, name in OPERATORS.items()
    )
}
CREATE OPERATOR CLASS words DEFAULT FOR TYPE word USING btree AS
    OPERATOR 1 <, OPERATOR 2 <=, OPERATOR 3 =, OPERATOR 4 >=, OPERATOR 5 >, FUNCTION 1 cmp(word, word);
RESET search_path
"""


def listed(source: Source) -> tuple[Scan, list[list[str]]]:
    scan = Scan(table=inspect(source, Names()))
    return scan, [part.columns[1] for part in Reader(source).read(scan)]


@pytest.fixture
def small_slices(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reader, "FIRST", 1)
    monkeypatch.setattr(reader, "LARGEST", 2)


def test_a_key_whose_operators_are_off_the_search_path_is_read_once(team: Team, source: Source, small_slices) -> None:
    names = "aBcD"
    for name in names:
        team.add("unknown", 30, name=name)
    team.run(f'{CASELESS}; ALTER TABLE work_item ALTER operation_id TYPE extensions.word COLLATE "C"')
    team.run(INDEX)
    scan, parts = listed(source)
    assert scan.has_index
    assert sorted(key for part in parts for key in part) == sorted(
        f"{name}-{n + 1}" for name in names for n in range(30)
    )
    team.run(f"REVOKE USAGE ON SCHEMA extensions FROM {team.role}")
    with pytest.raises(CannotWatch, match="GRANT USAGE ON SCHEMA extensions"):
        listed(source)


def test_the_teams_index_is_used_if_few_rows_are_unfinished(team: Team, source: Source, small_slices) -> None:
    team.add("succeeded", 3000)
    team.add("unknown")
    team.run("CREATE INDEX ON work_item (updated_at) WHERE state <> 'succeeded'; ANALYZE work_item")
    scan, parts = listed(source)
    assert (scan.has_index, parts) == (True, [["unknown-1"], []])


def test_invalid_bytes_are_replaced_and_a_key_with_them_is_only_counted(team: Team, cluster: Cluster, attach) -> None:
    name = f"{team.role}_bytes"
    cluster.dba.execute(
        f"CREATE DATABASE {name} TEMPLATE template0 ENCODING 'SQL_ASCII' LOCALE_PROVIDER libc LOCALE 'C'"
    )
    try:
        with psycopg.connect(cluster.superuser_url, dbname=name, autocommit=True, client_encoding="UTF8") as superuser:
            theirs = Team(superuser=superuser, role=team.role, url=f"{team.url}_bytes")
            theirs.run(f"{TABLE}; {KEY}; GRANT SELECT ON work_item TO {team.role}")
            theirs.add("quarantined", 4, name="é")
            changes = (r"outcome_code = E'refus\xe9'", "outcome_code = 'x' || repeat('é', 60)")
            for n, change in enumerate((*changes, r"operation_id = E'\xe9'", r"state = E'\xe9'"), start=1):
                theirs.run(f"UPDATE work_item SET {change} WHERE operation_id = 'é-{n}'")
            attached = attach(of=theirs)
            codes = dict(attached.ours.execute("SELECT operation_id, outcome_code FROM work_item").fetchall())
            assert (attached.said, codes) == ([], {"é-1": "refus\ufffd", "é-2": f"x{'é' * 49}\ufffd"})
            counted = attached.ours.execute("SELECT flaw, items FROM mirror_count ORDER BY 1").fetchall()
            assert counted == [("no_key", 1), ("unmapped", 1)]
            assert parts_of(attached.send(attached.form("é-1", "reveal")))["error"].startswith(r"refus\xe9")
            attached.rule_out("é-1")
            attached.act("é-1", "approve")
            assert theirs.run("SELECT operation_id FROM work_item WHERE state = 'queued'").fetchall() == [("é-1",)]
    finally:
        cluster.dba.execute(f"DROP DATABASE {name} WITH (FORCE)")


def test_a_replica_that_refuses_to_tell_its_lag_is_identified_without_it(team: Team, source_at) -> None:
    source = source_at(f"{team.url}?application_name=reader")
    table = inspect(source, Names())
    replica = replace(table, relation=table.relation._replace(is_standby=True))
    assert identify(source, replica, our_clock=time.monotonic).knows_lag
    team.run("REVOKE EXECUTE ON FUNCTION pg_last_wal_receive_lsn FROM PUBLIC")
    try:
        assert not identify(source, replica, our_clock=time.monotonic).knows_lag
    finally:
        team.run("GRANT EXECUTE ON FUNCTION pg_last_wal_receive_lsn TO PUBLIC")


def test_fresh_rows_whose_updated_at_is_hours_off_raise_a_doubt_about_the_clock(team: Team, watch) -> None:
    team.add("claimed")
    team.run("ALTER TABLE work_item ALTER updated_at TYPE timestamp USING updated_at - interval '2 days'")
    watched, doubts = watch(time_zone="UTC"), []
    for zone in ("", "America/New_York", "UTC", "Asia/Tokyo"):
        if zone:
            team.run(f"UPDATE work_item SET updated_at = now() AT TIME ZONE '{zone}'")
        watched.scan()
        doubts += watched.ours.execute("SELECT doubts FROM attachment").fetchone()
    assert doubts == [[], ["off_clock"], [], ["off_clock"]]
