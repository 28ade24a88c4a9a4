"""Rules for the statements that change items. The tests read them from the SQL files."""

import re
from pathlib import Path

import pytest

from fencewatch.workitems import protocol
from fencewatch.workitems.db.statements import filled, statements
from fencewatch.workitems.protocol import writes
from fencewatch.workitems.protocol.lease import PROTOCOL

ROOT = Path(__file__).parents[2]
FILES = sorted((ROOT / "workitems").rglob("*.sql"))
NAMED = {f"{path.name}:{name}": body for path in FILES for name, body in statements(path).items()}
UPDATE = re.compile(r"\bUPDATE\s+(?:fencewatch\.)?work_item\b.*?(?=\bRETURNING\b|;|\$\$|\Z)", re.DOTALL)
STATE = re.compile(r"\bw\.state( \|\| '')? (=|IN) ")
FENCE = re.compile(r"\bw\.fence = ")
TENANT = re.compile(r"\bw\.tenant_id = |\(w\.tenant_id, w\.operation_id\) = ")


def without_comments(text: str) -> str:
    return "\n".join(line.split("--")[0] for line in text.splitlines())


def condition_of(update: str) -> str:
    """The statement's own WHERE, and not that of a sub-select."""
    for found in re.finditer(r"\bWHERE\b", update):
        if update.count("(", 0, found.start()) == update.count(")", 0, found.start()):
            return update[found.end() :]
    return ""


def test_a_workers_statement_that_changes_an_item_checks_its_state_and_its_fence_or_lock() -> None:
    code = {name: without_comments(body) for name, body in NAMED.items()}
    changing = [(name, update) for name, text in code.items() for update in UPDATE.findall(text)]
    assert len(changing) >= 5
    for name, update in changing:
        condition = condition_of(update)
        assert STATE.search(condition), f"{name} does not name the state that it acts on"
        if name == "protocol.sql:claim":  # it has no fence yet
            assert condition.count("SELECT q.ctid") == condition.count("FOR UPDATE SKIP LOCKED") > 0
        else:
            assert FENCE.search(condition), f"{name} does not name its fence"
            assert TENANT.search(code[name]), f"{name} does not name its tenant"


def test_a_function_that_changes_the_state_of_an_item_checks_its_tenant_state_and_fence() -> None:
    changing = [
        (path.name, update)
        for path in FILES
        if not statements(path)
        for update in UPDATE.findall(without_comments(path.read_text()))
        if re.search(r"(\bSET|,)\s+state = ", update)
    ]
    assert len(changing) >= 10
    for name, update in changing:
        assert all(part.search(condition_of(update)) for part in (TENANT, STATE, FENCE)), f"{name}: {update}"


def test_a_statement_has_a_comment_with_its_purpose_and_the_meaning_of_zero_rows() -> None:
    assert len(NAMED) > 10
    for name, body in NAMED.items():
        comment = " ".join(line[2:].strip() for line in body.splitlines() if line.startswith("--"))
        assert comment, f"{name} has no sentence of purpose"
        if UPDATE.search(without_comments(body)) or "FOR UPDATE" in body:
            assert re.search(r"(?i)(zero|no) rows?|missing from the", comment), (
                f"{name} does not say what zero rows mean"
            )


def test_no_statement_uses_the_start_of_the_transaction_as_the_time() -> None:
    assert FILES
    found = [
        f"{path.name}:{number}"
        for path in FILES
        for number, line in enumerate(without_comments(path.read_text()).splitlines(), start=1)
        if re.search(r"\b(now|statement_timestamp|transaction_timestamp)\(\)|CURRENT_TIMESTAMP", line)
        and "require_recent(transaction_timestamp())" not in line  # how old the transaction is
        and "timestamptz_send(transaction_timestamp())" not in line  # the seed of a random order
    ]
    assert found == []


def test_every_security_definer_function_sets_its_search_path() -> None:
    head = re.compile(r"CREATE (?:OR REPLACE )?FUNCTION.*?(?:\$\$|BEGIN ATOMIC|\bRETURN\b)", re.DOTALL)
    heads = [found for path in FILES for found in head.findall(without_comments(path.read_text()))]
    definers = [found for found in heads if "SECURITY DEFINER" in found]
    assert len(definers) > 100
    assert [found.splitlines()[0] for found in definers if "SET search_path = pg_catalog, pg_temp" not in found] == []


def test_a_placeholder_without_a_part_is_an_error() -> None:
    assert filled("SELECT {first}, '{1,2}'", first="1") == "SELECT 1, '{1,2}'"
    with pytest.raises(KeyError, match="second"):
        filled("SELECT {first}, {second}", first="1")


@pytest.mark.parametrize("only_in_a_batch", ["SKIP LOCKED", "w.ctid = ", "lock_timeout"])
def test_a_write_that_waits_has_none_of_the_shortcuts_of_a_batch(only_in_a_batch: str) -> None:
    assert any(only_in_a_batch in writes._text(name, waits=False) for name in writes._MORE)
    assert [name for name in writes._MORE if only_in_a_batch in writes._text(name, waits=True)] == []


def test_every_statement_of_the_protocol_has_a_function_of_the_same_name() -> None:
    assert {name for name in PROTOCOL if not hasattr(protocol, name)} == {
        "finish",
        "proceed",
        "defer",
        "withdraw",
        "extend",
        "retry",
        "overdue",
    }
