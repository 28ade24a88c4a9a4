"""The changed definitions in the databases of the tests: with every condition watched, or with one removed."""

from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

from fencewatch.workitems.protocol import writes
from fencewatch.workitems.protocol.lease import PROTOCOL
from tests.fixtures.cluster import Cluster, Database
from tests.mutants.definitions import Definition, definitions
from tests.mutants.ledger import in_order
from tests.mutants.runs import WATCH, cancelling, put, watched

CALL = "SELECT fencewatch.verdict_fault('happened', '')"


@pytest.fixture
def function() -> Definition:
    """A function that reads no table. It refuses an outcome code that is not empty and has the wrong form."""
    return next(definition for definition in definitions() if definition.name == "verdict_fault")


def test_a_removed_condition_changes_the_result_of_the_function(cluster: Cluster, function: Definition) -> None:
    (mutant,) = (mutant for mutant in function.mutants() if mutant.shown == "code <> ''")
    answers = []
    for changes in ([mutant.text], []):
        cluster.change(changes)
        with cluster.database() as database:
            answers.append(database.superuser.execute(CALL).fetchone())
    assert answers == [("outcome_code_unfit",), (None,)]


def test_a_watched_function_has_the_same_result_and_logs_each_decisive_condition(
    database: Database, function: Definition
) -> None:
    superuser, notices = database.superuser, []
    mutants = function.mutants()
    superuser.execute(WATCH + watched(function, list(enumerate(mutants))))
    superuser.add_notice_handler(lambda notice: notices.append(notice.message_primary))
    superuser.execute("SET client_min_messages = log")
    assert superuser.execute(CALL).fetchone() == (None,)
    (number,) = (number for number, mutant in enumerate(mutants) if mutant.shown == "code <> ''")
    assert notices == [f"reached mutant {number}"]


def test_postgresql_accepts_every_definition_with_its_conditions_watched(database: Database) -> None:
    refused = []
    database.superuser.execute(WATCH)
    for definition in definitions():
        mutants = [] if definition.is_statement else definition.mutants()
        if not mutants:
            continue
        try:
            database.superuser.execute(watched(definition, list(enumerate(mutants))).encode())
        except psycopg.Error as error:
            refused.append(f"{definition.file} {definition.name}: {error}")
    assert refused == []


def test_a_replaced_statement_is_the_one_that_the_product_runs() -> None:
    finish = next(found for found in definitions() if (found.file, found.name) == ("protocol/protocol.sql", "finish"))
    original = PROTOCOL["finish"]
    try:
        put(finish, "SELECT 'mutant'")
        assert PROTOCOL["finish"] == writes._text("finish", waits=False) == "SELECT 'mutant'"
    finally:
        put(finish, original)


@pytest.mark.parametrize(
    ("query", "count"),
    [
        (
            "SELECT count(*) FROM (VALUES (1, 1)) a (x, y) FULL JOIN (VALUES (1, 1), (1, 2)) b (x, y) ON a.x = b.x AND a.y = b.y",
            2,
        ),
        ("SELECT count(*) FROM pg_attribute a WHERE a.attrelid = 'pg_am'::regclass AND a.attname = 'amname'", 1),
    ],
    ids=["full join", "catalog"],
)
def test_a_condition_that_the_planner_needs_is_watched_and_stays_visible(
    database: Database, query: str, count: int
) -> None:
    superuser, notices = database.superuser, []
    statement = Definition(file="f.sql", name="query", text=query, is_statement=True)
    text = watched(statement, list(enumerate(statement.mutants()))).encode()
    superuser.execute(WATCH + "SET client_min_messages = log")
    superuser.add_notice_handler(lambda notice: notices.append(notice.message_primary))
    assert superuser.execute(text).fetchone() == (count,)
    assert sorted(notices) == ["reached mutant 0", "reached mutant 1"]
    plan = "\n".join(line for (line,) in superuser.execute(b"EXPLAIN " + text))
    assert "Full Join" in plan or "Index Cond" in plan


def test_the_time_limit_cancels_each_further_statement_of_a_tests_thread(cluster: Cluster, database: Database) -> None:
    with cancelling(cluster, after=0), ThreadPoolExecutor(1) as thread:
        sleeps = [thread.submit(database.superuser.execute, "SELECT pg_sleep(60)") for _ in range(2)]
    assert [type(sleep.exception()) for sleep in sleeps] == [psycopg.errors.QueryCanceled] * 2


def test_files_take_turns_and_a_test_that_noticed_a_similar_mutant_comes_first() -> None:
    seconds = {"a::1": 0.10, "b::1": 0.11, "a::2": 0.20, "a::3": 0.21, "c::1": 0.40}
    assert in_order(seconds, Counter()) == ["a::1", "a::2", "b::1", "c::1", "a::3"]
    assert in_order(seconds, Counter(["c::1"]))[0] == "c::1"
