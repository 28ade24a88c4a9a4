"""Spin checks a write that is a list of statements. The design holds, and fails if one rule is missing."""

from pathlib import Path

import pytest

from tests.model.spin import compile_checker, count_states, documented_rules, rules_of, run_checker

MODEL = Path(__file__).with_name("statements.pml")
# For each rule, a list that needs it, and the fault without it.
FAULTS = {
    "ONE_ROW_EACH": ("REDRIVE", "RUNS_TWICE"),
    "NOWAIT": ("TAKE", "WORKER_ABORTED"),
    "COMPARES_UNDER_LOCKS": ("TAKE", "OTHER_CLAIM_TAKEN"),
    "REMOVAL_IS_CHECKED": ("MOVE", "RUNS_TWICE"),
    "REMOVAL_IS_STORED": ("MOVE", "FALSE_ALARM"),
}

pytestmark = [pytest.mark.programs, pytest.mark.xdist_group("statements_model")]


@pytest.fixture(scope="module")
def checker(tmp_path_factory):
    return compile_checker(MODEL, tmp_path_factory.mktemp("statements_model"), optimise=False)


@pytest.mark.parametrize("statements", ["TAKE", "REDRIVE", "MOVE"])
def test_the_full_design_holds(checker, statements):
    assert count_states(run_checker(checker, MODEL, [statements, 0, 0])) > 10


@pytest.mark.parametrize("rule", FAULTS)
def test_the_model_finds_a_fault_without_this_rule(checker, rule):
    statements, fault = FAULTS[rule]
    assert "assertion violated" in run_checker(checker, MODEL, [statements, rule, fault])


def test_each_rule_has_a_variant_and_a_row():
    assert list(FAULTS) == rules_of(MODEL) == documented_rules("The model of a list of statements")
