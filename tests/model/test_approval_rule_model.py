"""Spin checks approval rules, forms of two steps and confirmed exits. The design holds, and fails without any rule."""

from pathlib import Path

import pytest

from tests.model.spin import DOCUMENT, compile_checker, count_states, documented_rules, rules_of, run_checker

MODEL = Path(__file__).with_name("approval_rule.pml")
FAULTS = {
    "REMEMBERS_COLLEAGUES": "LONE_LOOSENING",
    "SECOND_IS_ANOTHER": "LONE_LOOSENING",
    "RULE_IN_WRITE": "LOOSER_THAN_RULE",
    "FOLLOW_UP_HAS_FENCE": "STALE_VERDICT",
    "EXIT_VOIDS_VERDICT": "DOUBLE_AFTER_EXIT",
    "EXIT_STARTS_SETTLING": "DOUBLE_AFTER_EXIT",
}

pytestmark = [pytest.mark.programs, pytest.mark.xdist_group("approval_rule_model")]


@pytest.fixture(scope="module")
def checker(tmp_path_factory):
    return compile_checker(MODEL, tmp_path_factory.mktemp("approval_rule_model"), optimise=False)


def test_the_full_design_holds(checker):
    assert f"It has {count_states(run_checker(checker, MODEL, [0, 0])):,} states." in DOCUMENT.read_text()


@pytest.mark.parametrize("rule", FAULTS)
def test_the_model_finds_a_fault_without_this_rule(checker, rule):
    assert "assertion violated" in run_checker(checker, MODEL, [rule, FAULTS[rule]])


def test_each_rule_has_a_variant_and_a_row():
    assert list(FAULTS) == rules_of(MODEL) == documented_rules("The model of an approval rule")
