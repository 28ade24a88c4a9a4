"""
Spin checks how `attach` acts on a row in another database. The design holds, and it fails if one rule is missing.
"""

from collections.abc import Mapping
from pathlib import Path

import pytest

from tests.model.spin import DOCUMENT, compile_checker, count_states, documented_rules, rules_of, run_checker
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
# Above each variant: a counterexample without its rule. The step numbers are those of docs/internals/mirror.md.
VARIANTS = (
    # An action commits theirs and dies. The log has no entry.
    Variant(rule="INTENT", finds="NO_ENTRY", where={}),
    # The action dies between their commit and its intent. The log has no entry.
    Variant(rule="INTENT_FIRST", finds="NO_ENTRY", where={}),
    # A crash ends an action after step 3, and its connection to ours is cut. A second action makes the same change, and
    # its xid is reused. The first then commits its intent, which recovery finds applied.
    Variant(rule="INTENT_OF_LIVE_ACTION", finds="FALSE_APPLIED", where={"CRASH": 1}),
    # The log says "applied", and then their connection is cut.
    Variant(rule="THEIRS_FIRST", finds="FALSE_APPLIED", where={}),
    # A second action completes. Recovery of the first puts the older row into the mirror.
    Variant(rule="INTENT_BLOCKS", finds="MIRROR_GOES_BACK", where={}),
    # A reading copies a worker's later claim. Recovery overwrites it.
    Variant(rule="READING_HEEDS_INTENT", finds="MIRROR_GOES_BACK", where={"MOVES": 1}),
    # The team changes the payload. An open intent blocks the refresh of step 1, and is then settled. A redrive commits
    # on the earlier verdict.
    Variant(rule="SAME_VERSION", finds="STALE_VERDICT", where={"MOVES": 1}),
    # The payload changes while the form is open, and the mirror is refreshed. State and fence still match, so the
    # verdict counts for a row that nobody saw.
    Variant(rule="REVISION_COUNTS_MOVES", finds="STALE_VERDICT", where={"MOVES": 1}),
    # A form is opened before a failover and sent after the resume. Its verdict allows a redrive.
    Variant(rule="REVISION_COUNTS_RESUMES", finds="STALE_VERDICT", where={"FAILOVER": 1}),
    # The revision matches before step 1. The payload changes and a reading copies it, so the action's own refresh finds
    # nothing new. The verdict counts for a row that nobody saw.
    Variant(rule="REVISION_UNDER_LOCK", finds="STALE_VERDICT", where={"MOVES": 1}),
    # A reading from before an action finds a lower fence than the mirror's, and suspends.
    Variant(rule="READING_IS_NEWER", finds="FALSE_SUSPENSION", where={}),
    # The action reads the row and loses its lock. A reading copies a later claim. The action notes the time, writes the
    # older row over it, and suspends.
    Variant(rule="CLOCK_UNDER_LOCK", finds="FALSE_SUSPENSION", where={"MOVES": 1}),
    # A reading begins between steps 2 and 5, and overwrites the action.
    Variant(rule="WRITTEN_AFTER_COMMIT", finds="MIRROR_GOES_BACK", where={}),
    # The mirror takes a changed payload, and the verdict still allows a redrive.
    Variant(rule="READING_VOIDS", finds="STALE_VERDICT", where={"MOVES": 1}),
    # A keeper closes the intent between steps 5 and 6. The log has two entries.
    Variant(rule="RECOVERY_LOCKS", finds="TWO_ENTRIES", where={}),
    # A keeper reads "committed" and pauses. The action completes. The keeper closes the next action's intent as
    # applied.
    Variant(rule="RECOVERY_OF_ITS_INTENT", finds="FALSE_APPLIED", where={}),
    # A reading from before the action is written after the recovery, and suspends.
    Variant(rule="RECOVERY_SETS_TIME", finds="FALSE_SUSPENSION", where={}),
    # A failover loses a commit that a worker may have seen. The new server says "aborted" of its xid, and the log says
    # that nothing was sent.
    Variant(rule="STATUS_OF_THIS_SERVER", finds="FALSE_NOT_APPLIED", where={"FAILOVER": 1}),
    # After a crash, another transaction commits under the xid of an update that never did.
    Variant(rule="STATUS_OF_THIS_RUN", finds="FALSE_APPLIED", where={"CRASH": 1}),
    # No scan has noticed a failover yet. A redrive commits on a verdict about the former server.
    Variant(rule="CHECK_IDENTITY", finds="STALE_VERDICT", where={"FAILOVER": 1}),
    # A verdict commits in theirs. A failover suspends actions and voids all verdicts. Step 6 or recovery then stores
    # this one, and a redrive uses it.
    Variant(rule="SUSPENSION_REFUSES", finds="STALE_VERDICT", where={"FAILOVER": 1}),
    # The same, but the verdict is stored after the resume, which voids all verdicts again.
    Variant(rule="VERDICT_AFTER_RESUME", finds="STALE_VERDICT", where={"FAILOVER": 1}),
    # The xid of a vanished process stays in progress, and its intent stays open.
    Variant(rule="THEIR_IDLE_TIMEOUT", finds="STUCK", where={}),
    # A vanished process keeps the mirror row locked, and recovery skips it for ever.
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
    assert documented_rules("Rules of an action") == rules_of(MODEL)
