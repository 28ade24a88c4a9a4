"""Spin checks how a batch changes several rows in one transaction. The design holds, and fails if one rule is missing."""

from pathlib import Path

import pytest

from tests.model.spin import DOCUMENT, compile_checker, count_states, documented_rules, rules_of, run_checker

MODEL = Path(__file__).with_name("group.pml")
FAULTS = {
    "INTENT_OF_EACH_ROW": "CHANGED_TWICE",
    "CHECKS_EACH_ROW": "STALE_WRITE",
    "UNDOES_SPOILED_ROW": "NO_ENTRY",
    "RUNS_AGAIN": "FALSE_APPLIED",
    "KEEPS_THE_OTHERS": "LEFT_UNDONE",
    "RETRIES_LOCKED": "LEFT_UNDONE",
    "INTENT_BLOCKS": "CHANGED_TWICE",
    "SKIPS_LOCKED": "WORKER_IS_VICTIM",
    "WAITS_BRIEFLY": "WORKER_IS_VICTIM",
}

pytestmark = [pytest.mark.programs, pytest.mark.xdist_group("group_model")]


@pytest.fixture(scope="module")
def checker(tmp_path_factory):
    return compile_checker(MODEL, tmp_path_factory.mktemp("group_model"), optimise=False)


def test_the_full_design_holds(checker):
    assert f"It has {count_states(run_checker(checker, MODEL, [0, 0])):,} states." in DOCUMENT.read_text()


@pytest.mark.parametrize("rule", FAULTS)
def test_the_model_finds_a_fault_without_this_rule(checker, rule):
    assert "assertion violated" in run_checker(checker, MODEL, [rule, FAULTS[rule]])


def test_each_rule_has_a_variant_and_a_row():
    assert list(FAULTS) == rules_of(MODEL) == documented_rules("The model of a group")
