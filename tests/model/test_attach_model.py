"""
Spin checks how `attach` acts on a row in another database. The design holds, and it fails if one rule is missing.
"""

import re
from collections.abc import Mapping
from pathlib import Path

import pytest

from tests.model.spin import DOCUMENT, compile_checker, count_states, rules_of, run_checker
from tests.model.variants import Variant

MODEL = Path(__file__).with_name("attach.pml")
# The settings that the checker reads from its variable MODEL, in this order, with their defaults.
SETTINGS = {
    "ACTIONS": 2,
    "KEEPERS": 1,
    "READINGS": 1,
    "MOVES": 0,
    "FAULTS": 1,
    "CRASH": 0,
    "FAILOVER": 0,
    "LEFT_OUT": 0,
    "FIND": 0,
}
DESIGN: dict[str, dict[str, object]] = {
    "busy workers": {"READINGS": 2, "MOVES": 2},
    "many faults": {"KEEPERS": 2, "FAULTS": 4},
    "a crash": {"CRASH": 1, "MOVES": 1, "FAULTS": 2},
    "a crash, with two keepers": {"CRASH": 1, "KEEPERS": 2, "FAULTS": 2},
    "a failover": {"FAILOVER": 1, "MOVES": 1},
    "a crash and a failover": {"CRASH": 1, "FAILOVER": 1, "READINGS": 0},
}
VARIANTS = (
    Variant(rule="INTENT", finds="NO_ENTRY", where={}),
    Variant(rule="INTENT_FIRST", finds="NO_ENTRY", where={}),
    Variant(rule="INTENT_OF_LIVE_ACTION", finds="FALSE_APPLIED", where={"CRASH": 1}),
    Variant(rule="THEIRS_FIRST", finds="FALSE_APPLIED", where={}),
    Variant(rule="INTENT_BLOCKS", finds="MIRROR_GOES_BACK", where={}),
    Variant(rule="READING_HEEDS_INTENT", finds="MIRROR_GOES_BACK", where={"MOVES": 1}),
    Variant(rule="SAME_VERSION", finds="STALE_VERDICT", where={"MOVES": 1}),
    Variant(rule="REVISION_COUNTS_MOVES", finds="STALE_VERDICT", where={"MOVES": 1}),
    Variant(rule="REVISION_COUNTS_RESUMES", finds="STALE_VERDICT", where={"FAILOVER": 1}),
    Variant(rule="REVISION_UNDER_LOCK", finds="STALE_VERDICT", where={"MOVES": 1}),
    Variant(rule="READING_IS_NEWER", finds="FALSE_SUSPENSION", where={}),
    Variant(rule="CLOCK_UNDER_LOCK", finds="FALSE_SUSPENSION", where={"MOVES": 1}),
    Variant(rule="WRITTEN_AFTER_COMMIT", finds="MIRROR_GOES_BACK", where={}),
    Variant(rule="READING_VOIDS", finds="STALE_VERDICT", where={"MOVES": 1}),
    Variant(rule="RECOVERY_LOCKS", finds="TWO_ENTRIES", where={}),
    Variant(rule="RECOVERY_OF_ITS_INTENT", finds="FALSE_APPLIED", where={}),
    Variant(rule="RECOVERY_SETS_TIME", finds="FALSE_SUSPENSION", where={}),
    Variant(rule="STATUS_OF_THIS_SERVER", finds="FALSE_NOT_APPLIED", where={"FAILOVER": 1}),
    Variant(rule="STATUS_OF_THIS_RUN", finds="FALSE_APPLIED", where={"CRASH": 1}),
    Variant(rule="CHECK_IDENTITY", finds="STALE_VERDICT", where={"FAILOVER": 1}),
    Variant(rule="SUSPENSION_REFUSES", finds="STALE_VERDICT", where={"FAILOVER": 1}),
    Variant(rule="VERDICT_AFTER_RESUME", finds="STALE_VERDICT", where={"FAILOVER": 1}),
    Variant(rule="THEIR_IDLE_TIMEOUT", finds="STUCK", where={}),
    Variant(rule="OUR_IDLE_TIMEOUT", finds="STUCK", where={}),
)

pytestmark = [pytest.mark.programs, pytest.mark.xdist_group("attach_model")]  # one runner, so that it is compiled once


@pytest.fixture(scope="module")
def checker(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return compile_checker(MODEL, tmp_path_factory.mktemp("attach_model"), optimise=True)


def check(checker: Path, changes: Mapping[str, object]) -> str:
    return run_checker(checker, MODEL, (SETTINGS | changes).values())


@pytest.mark.parametrize("name", DESIGN)
def test_the_full_design_holds(checker: Path, name: str) -> None:
    """The document has the settings of each run, and its number of states."""
    states = count_states(check(checker, DESIGN[name]))
    bounds = " | ".join(str((SETTINGS | DESIGN[name])[bound]) for bound in ("KEEPERS", "READINGS", "MOVES", "FAULTS"))
    assert f"| {name} | {bounds} | {states:,} |" in DOCUMENT.read_text().splitlines()


@pytest.mark.parametrize("variant", VARIANTS, ids=lambda variant: variant.rule)
def test_the_model_finds_a_fault_without_this_rule_and_none_with_it(checker: Path, variant: Variant) -> None:
    output = check(checker, {**variant.where, "LEFT_OUT": variant.rule, "FIND": variant.finds})
    assert "errors: 1" in output
    assert "assertion violated" in output
    count_states(check(checker, variant.where))


def test_a_crash_can_suspend_needlessly(checker: Path) -> None:
    """This is accepted: a lower next xid may be the only sign of a restore that keeps the server's identity."""
    output = check(checker, {"CRASH": 1, "FIND": "NEEDLESS_SUSPENSION"})
    assert "errors: 1" in output
    assert "assertion violated" in output


@pytest.mark.long
@pytest.mark.parametrize(
    "settings",
    [{"FAILOVER": 1, "READINGS": 2, "MOVES": 1}, {"CRASH": 1, "FAILOVER": 1, "FAULTS": 2}],
    ids=str,
)
def test_the_full_design_holds_with_more_steps_around_a_failover(checker: Path, settings: dict[str, object]) -> None:
    count_states(check(checker, settings))


def test_there_is_a_variant_for_each_rule_and_a_row_for_each_variant() -> None:
    assert [variant.rule for variant in VARIANTS] == rules_of(MODEL)
    assert re.findall(r"^\| [^|`]+ \(`([A-Z_]+)`\) \|", DOCUMENT.read_text(), re.MULTILINE) == rules_of(MODEL)
