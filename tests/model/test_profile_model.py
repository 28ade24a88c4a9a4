"""
Spin checks how `attach` acts on a row that has no counter. The design holds, and it fails if one rule is missing.
"""

from collections.abc import Mapping
from pathlib import Path

import pytest

from tests.model.spin import DOCUMENT, compile_checker, count_states, documented_rules, rules_of, run_checker
from tests.model.variants import Variant

MODEL = Path(__file__).with_name("profile.pml")
# The settings that the checker reads from its variable MODEL, in this order, with their defaults.
SETTINGS: dict[str, object] = {
    "FORMS": 3,
    "MOVES": 3,
    "TOKEN": 0,
    "EVIDENCE": "NOTHING",
    "RETAKES": 1,
    "LATE_WRITES": "ACCEPTED",
    "WRITES": 1,
    "LEFT_OUT": 0,
    "FIND": 0,
}
TOKEN: dict[str, object] = {"TOKEN": 1, "LATE_WRITES": "REJECTED"}
ATTEMPTS: dict[str, object] = {"EVIDENCE": "ATTEMPTS", "LATE_WRITES": "REJECTED_WHILE_PARKED"}
UPDATED_AT: dict[str, object] = {"EVIDENCE": "UPDATED_AT", "RETAKES": 0}
NO_WRITES: dict[str, object] = {"WRITES": 0}
DESIGN: dict[str, dict[str, object]] = {
    "only a state and a lease": {},
    "a token": TOKEN,
    "attempts": ATTEMPTS,
    "`updated_at`, and no claim of expired rows": UPDATED_AT,
    "no write lists": NO_WRITES,
}
# Above each variant: a counterexample without its rule.
VARIANTS = (
    # After a verdict, the row is requeued, runs and dies with equal values. The redrive finds nothing new.
    Variant(rule="XMIN_IN_VERSION", finds="STALE_VERDICT", where={}),
    # The same, but the mirror takes the new version and keeps the verdict.
    Variant(rule="READING_RAISES_FENCE", finds="STALE_VERDICT", where={}),
    # Two forms are open. "Did not happen" leaves their row alone, so "happened" is accepted after it.
    Variant(rule="ACTION_RAISES_FENCE", finds="OVERTAKEN_FORM", where={}),
    # The row runs and dies again while the verdict's form is open.
    Variant(rule="FORM_HAS_FENCE", finds="STALE_VERDICT", where={}),
    # It does so after the verdict, and a new form redrives it.
    Variant(rule="VERDICT_HAS_FENCE", finds="STALE_VERDICT", where={}),
    # No scan has seen the new run yet.
    Variant(rule="ACTION_REFRESHES", finds="STALE_VERDICT", where={}),
    # The new run begins between the refresh and the write.
    Variant(rule="WRITER_LOCKS", finds="STALE_VERDICT", where={}),
    # An action reads a dead row. The team requeues it, and a scan stores that. The action notes the time and stores the
    # dead row.
    Variant(rule="CLOCK_BEFORE_READ", finds="MIRROR_GOES_BACK", where=NO_WRITES),
    # A heartbeat changes xmin while a form is open.
    Variant(rule="HEARTBEAT_KEEPS_FENCE", finds="VOIDED_BY_HEARTBEAT", where={}),
    # A claim with a new token passes for a heartbeat, and the form about the former claim takes it.
    Variant(rule="HEARTBEAT_OF_ONE_CLAIM", finds="HEALTHY_CLAIM_TAKEN", where=TOKEN),
    # Their claim retakes an expired row while the form is open. Nothing tells that from a heartbeat.
    Variant(rule="TAKE_NEEDS_EXPIRY", finds="HEALTHY_CLAIM_TAKEN", where={}),
    # The same, with a form that cancels.
    Variant(rule="CANCEL_NEEDS_EXPIRY", finds="HEALTHY_CLAIM_TAKEN", where={}),
    # The row stays claimed and expired in their table, and their claim retakes it.
    Variant(rule="TAKE_PARKS", finds="RUNS_WHILE_DECIDED", where={}),
    # The row stays queued in their table.
    Variant(rule="CANCEL_PARKS", finds="RUNS_WHILE_DECIDED", where={}),
    # `park` clears the token, and the next reading takes that for evidence of a run.
    Variant(rule="STORES_OWN_WRITE", finds="DECISION_LOST", where=TOKEN),
    # A backfill reopens a cancelled row.
    Variant(rule="BACKFILL_KEEPS_FINAL", finds="DECISION_LOST", where={}),
    # After a backfill a taken row looks like any dead one, though its worker may live.
    Variant(rule="BACKFILL_KEEPS_TAKEN", finds="DECISION_LOST", where={}),
    # The team requeues a cancelled row. A scan finds it claimed, and it stays cancelled.
    Variant(rule="UNPARKED_ENDS_DECISION", finds="DECISION_OUTLIVES_RUN", where={}),
    # The scan finds it dead again with one more attempt, and it stays cancelled.
    Variant(rule="EVIDENCE_ENDS_DECISION", finds="DECISION_OUTLIVES_RUN", where=ATTEMPTS),
)
# Each limit, with a table that has it and one that does not.
LIMITS: dict[str, tuple[dict[str, object], dict[str, object]]] = {
    "UNSEEN_RUN": (TOKEN, ATTEMPTS),
    "RUN_IN_DROPPED_READING": ({}, UPDATED_AT),
    "PARK_UNDONE": ({}, {"LATE_WRITES": "REJECTED_WHILE_PARKED"}),
    "STALLED_CLAIM_TAKEN": ({}, TOKEN),
    "DECISION_LOST": ({"EVIDENCE": "UPDATED_AT_BY_TRIGGER"}, UPDATED_AT),
}

pytestmark = [pytest.mark.programs, pytest.mark.xdist_group("profile_model")]  # one runner, so that it is compiled once


@pytest.fixture(scope="module")
def checker(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return compile_checker(MODEL, tmp_path_factory.mktemp("profile_model"), optimise=False)


def check(checker: Path, changes: Mapping[str, object]) -> str:
    return run_checker(checker, MODEL, {**SETTINGS, **changes}.values())


def assert_fault(output: str) -> None:
    assert "errors: 1" in output
    assert "assertion violated" in output


@pytest.mark.parametrize("name", DESIGN)
def test_the_full_design_holds(checker: Path, name: str) -> None:
    states = count_states(check(checker, DESIGN[name]))
    late_writes = str((SETTINGS | DESIGN[name])["LATE_WRITES"]).lower().replace("_", " ")
    assert f"| {name} | {late_writes} | {states:,} |" in DOCUMENT.read_text().splitlines()


@pytest.mark.parametrize("variant", VARIANTS, ids=lambda variant: variant.rule)
def test_the_model_finds_a_fault_without_this_rule(checker: Path, variant: Variant) -> None:
    assert variant.where in DESIGN.values()  # so there is none with the rule
    assert_fault(check(checker, {**variant.where, "LEFT_OUT": variant.rule, "FIND": variant.finds}))


@pytest.mark.parametrize("limit", LIMITS)
def test_a_known_limit_depends_on_the_table(checker: Path, limit: str) -> None:
    affected, spared = LIMITS[limit]
    assert_fault(check(checker, {**affected, "FIND": limit}))
    count_states(check(checker, {**spared, "FIND": limit}))


def test_there_is_a_variant_for_each_rule_and_a_row_for_each_variant_and_limit() -> None:
    assert [variant.rule for variant in VARIANTS] == rules_of(MODEL)
    assert documented_rules("Rules of a profile") == rules_of(MODEL)
    assert documented_rules("Limits of a profile") == list(LIMITS)
