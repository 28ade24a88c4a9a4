"""
Spin checks the model of the protocol in every order of steps. It holds, and it fails as soon as one rule is missing.
"""

import re
from collections.abc import Mapping
from pathlib import Path

import pytest

from tests.model.spin import DOCUMENT, compile_checker, count_states, rules_of, run_checker
from tests.model.variants import API, DESIGN, MODEL, NOTHING_KNOWN, OPERATED, VARIANTS, Variant

# The settings that the checker reads from its variable MODEL, in this order, with their defaults.
SETTINGS = {
    "TARGET": "B",
    "MOVES_TO": 0,
    "MOVES_BACK": 0,
    "FAILOVER": 0,
    "RESTORE": 0,
    "FROZEN": 0,
    "OLD_WORKER": 0,
    "FIRST_RUN": 0,
    "API": 0,
    "NO_LOOK_UP": 0,
    "UNDECLARED": 0,
    "WEBHOOKS": 0,
    "CANCELS": 0,
    "REDRIVES": 0,
    "RETENTION": 0,
    "ATTEMPTS": 2,
    "CEILING": 2,
    "SPARE": 1,
    "LEFT_OUT": 0,
    "FIND": 0,
}

pytestmark = [pytest.mark.programs, pytest.mark.xdist_group("model")]  # one runner, so that it is compiled once


@pytest.fixture(scope="module")
def checker(tmp_path_factory: pytest.TempPathFactory) -> Path:
    # Without optimisation, which would take longer than all runs together.
    return compile_checker(MODEL, tmp_path_factory.mktemp("model"), optimise=False)


def check(checker: Path, changes: Mapping[str, object]) -> str:
    return run_checker(checker, MODEL, (SETTINGS | changes).values())


@pytest.mark.long
def test_the_full_design_holds_and_takes_every_arrow(checker: Path) -> None:
    """The numbers of states are those of docs/internals/model.md: Spin counts the same ones on every machine."""
    states, never_run = {}, []
    for name, changes in DESIGN.items():
        output = check(checker, changes)
        states[name] = count_states(output)
        never_run.append({int(line) for line in re.findall(r"protocol\.pml:(\d+), state", output)})
    assert states == documented_states(), "\n".join(f"| {name} | {count:,} |" for name, count in states.items())
    assert arrows(without=set.intersection(*never_run)) == arrows(without=set())


def arrows(*, without: set[int]) -> set[str]:
    """The arrows that the model's processes take, without those on these lines."""
    lines = list(enumerate(MODEL.read_text().splitlines(), 1))
    first = next(number for number, line in lines if line.startswith("proctype"))
    return {
        arrow for number, line in lines[first:] if number not in without for arrow in re.findall(r"move\([^)]*\)", line)
    }


@pytest.mark.long
@pytest.mark.parametrize("variant", VARIANTS, ids=lambda variant: variant.rule)
def test_without_this_rule_the_model_finds_a_fault(checker: Path, variant: Variant) -> None:
    """The checker looks only for the expected fault, so that no variant fails for another reason."""
    output = check(checker, {**variant.where, "LEFT_OUT": variant.rule, "FIND": variant.finds})
    assert "errors: 1" in output
    assert "assertion violated" in output


@pytest.mark.long
@pytest.mark.parametrize("variant", VARIANTS, ids=lambda variant: variant.rule)
def test_with_the_rule_the_same_settings_show_no_fault(checker: Path, variant: Variant) -> None:
    count_states(check(checker, variant.where))


@pytest.mark.long
@pytest.mark.parametrize("name", DESIGN)
def test_the_full_design_holds_with_more_attempts_and_more_free_steps(checker: Path, name: str) -> None:
    changes = DESIGN[name]
    # With a failover or a restore, SPARE stays the same: otherwise there would be tens of millions of states.
    spare = 0 if {"FAILOVER", "RESTORE"} & set(changes) else 1
    count_states(check(checker, {**changes, "CEILING": 3, "SPARE": int(str(changes.get("SPARE", 1))) + spare}))


@pytest.mark.long
@pytest.mark.parametrize("way", ["AC", "BC", "CA", "CB", "CC", "CD", "DC"])
def test_the_full_design_holds_where_a_job_type_moves_there_and_back_around_a_failover(checker: Path, way: str) -> None:
    moves = {"TARGET": way[0], "MOVES_TO": way[1], "MOVES_BACK": 1, "FAILOVER": 1, "SPARE": 0}
    count_states(check(checker, {**moves, "OLD_WORKER": int(not {"B", "D"} & set(way))}))


@pytest.mark.long
@pytest.mark.parametrize("target", ["B", "C", "D"])
def test_the_full_design_holds_where_claims_run_beside_others_around_a_failover(checker: Path, target: str) -> None:
    count_states(check(checker, {"TARGET": target, "FAILOVER": 1, "SPARE": 1}))


@pytest.mark.long
@pytest.mark.parametrize("event", ["RESTORE", "FROZEN"])
@pytest.mark.parametrize("target", [{"TARGET": "B"}, {"TARGET": "C"}, {**NOTHING_KNOWN, "WEBHOOKS": 1}], ids=str)
def test_the_full_design_holds_at_other_targets_with_a_restore_or_a_frozen_worker(
    checker: Path, target: dict[str, object], event: str
) -> None:
    count_states(check(checker, {**target, event: 1, "SPARE": 0}))


@pytest.mark.long
@pytest.mark.parametrize(
    "more",
    [
        {},
        {"OLD_WORKER": 1},
        {"FAILOVER": 1, "SPARE": 0, "CEILING": 1},
        {"FAILOVER": 1, "SPARE": 0, "NO_LOOK_UP": 1},
        {"FAILOVER": 1, "SPARE": 0, "UNDECLARED": 1},
        {"FAILOVER": 1, "UNDECLARED": 1, "NO_LOOK_UP": 1},
        *({"MOVES_TO": target, "SPARE": 0} for target in "ACD"),
    ],
    ids=str,
)
def test_the_full_design_holds_at_an_api_with_webhooks(checker: Path, more: dict[str, object]) -> None:
    count_states(check(checker, {**API, "WEBHOOKS": 1, **more}))


@pytest.mark.long
@pytest.mark.parametrize("name", [name for name in DESIGN if "CANCELS" not in DESIGN[name]])
def test_the_other_configurations_hold_with_cancels_and_redrives_of_failed_items(checker: Path, name: str) -> None:
    count_states(check(checker, OPERATED | DESIGN[name]))


def test_there_is_a_variant_for_each_rule_and_a_row_for_each_variant() -> None:
    rules = rules_of(MODEL)
    assert [variant.rule for variant in VARIANTS] == rules
    assert re.findall(r"^\| `(\w+)` \|", DOCUMENT.read_text(), re.MULTILINE) == rules


def documented_states() -> dict[str, int]:
    rows = re.findall(r"^\| ([A-D][^|`]*) \| ([\d,]+) \|$", DOCUMENT.read_text(), re.MULTILINE)
    return {name: int(states.replace(",", "")) for name, states in rows}
