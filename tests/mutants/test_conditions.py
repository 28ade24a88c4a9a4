"""The conditions that are found in a text, and the values that replace them."""

import pytest

from tests.mutants.accepted import accepted
from tests.mutants.conditions import conditions
from tests.mutants.definitions import Definition, definitions


@pytest.mark.parametrize(
    ("text", "found"),
    [
        ("DELETE FROM t WHERE a = 1;", {"a = 1": "true"}),
        ("DELETE FROM t WHERE a AND b;", {"a": "true", "b": "true"}),
        ("DELETE FROM t WHERE a OR b;", {"a OR b": "true", "a": "false", "b": "false"}),
        ("SELECT a AND b OR c;", {"a AND b": "false", "a": "true", "b": "true", "c": "false"}),
        ("SELECT NOT (a AND b), c;", {"a": "true", "b": "true"}),
        ("SELECT 1 WHERE a BETWEEN 1 AND 2 AND b;", {"a BETWEEN 1 AND 2": "true", "b": "true"}),
        ("SELECT 1 WHERE a IS DISTINCT FROM b AND c;", {"a IS DISTINCT FROM b": "true", "c": "true"}),
        ("SELECT 1 WHERE a <> ' AND ' /* AND x */ -- OR y\n;", {"a <> ' AND '": "true"}),
        ("SELECT 1 FROM t JOIN u ON a = b LEFT JOIN v ON true;", {"a = b": "true"}),
        ("SELECT count(*) FILTER (WHERE a) FROM t GROUP BY b;", {"a": "true"}),
        ("UPDATE t SET a = b OR c, d = e;", {"b": "false", "c": "false"}),
        ("INSERT INTO t VALUES (1) ON CONFLICT (a) DO UPDATE SET b = 1 WHERE c;", {"c": "true"}),
        ("SELECT CASE WHEN a THEN b ELSE c END;", {"a": "false"}),
        ("SELECT CASE a WHEN 'b' THEN c END;", {}),
        ("DO $$ BEGIN IF a AND b THEN RETURN; END IF; END $$;", {"a AND b": "false", "a": "true", "b": "true"}),
        ("DO $$ BEGIN IF EXISTS (SELECT 1 WHERE a) THEN RETURN; END IF; END $$;",
         {"EXISTS (SELECT 1 WHERE a)": "false", "a": "true"}),
        ("DO $$ BEGIN NULL; EXCEPTION WHEN division_by_zero OR lock_not_available THEN NULL; END $$;", {}),
        ("ALTER POLICY p ON t TO r USING (a) WITH CHECK (b);", {"a": "true", "b": "true"}),
        ("SELECT s.check(a) WHERE b;", {"b": "true"}),
    ],
)  # fmt: skip
def test_each_condition_is_found_with_the_value_that_replaces_it(text: str, found: dict[str, str]) -> None:
    assert {text[c.start : c.end]: c.replacement for c in conditions(text)} == found


def test_equal_conditions_of_a_definition_are_numbered() -> None:
    mutants = Definition(file="f.sql", name="f", text="SELECT 1 WHERE a AND a AND b").mutants()
    assert [mutant.shown for mutant in mutants] == ["a", "a #2", "b"]


def test_functions_that_change_items_are_mutated_and_those_of_the_pages_are_not() -> None:
    names = {(definition.file, definition.name) for definition in definitions()}
    assert {
        ("protocol/protocol.sql", "finish"),
        ("db/guards/guard.sql", "guard_claim"),
        ("operations/standing.sql", "refusal"),
        ("db/guards/policies.sql", "worker_write ON work_item"),
    } <= names
    assert ("operations/standing.sql", "offers") not in names


def test_an_accepted_entry_counts_only_with_a_reason() -> None:
    entry = '[["f.sql"]]\ndefinitions = ["f"]\nconditions = ["a = 1"]\n'
    assert accepted(entry + 'reason = "It is the same."') == {("f.sql", "f", "a = 1")}
    assert accepted(entry + 'reason = ""') == accepted(entry) == set()


def test_an_entry_accepts_each_of_its_conditions_in_each_of_its_definitions() -> None:
    entry = '[["f.sql"]]\ndefinitions = ["f", "g"]\nconditions = ["a = 1", "b"]\nreason = "They are the same."'
    assert accepted(entry) == {("f.sql", name, condition) for name in "fg" for condition in ("a = 1", "b")}


def test_each_accepted_entry_names_a_condition_that_exists() -> None:
    """Otherwise a changed condition would lose its reason unnoticed, until the next complete run."""
    assert accepted() - {mutant.place for definition in definitions() for mutant in definition.mutants()} == set()
