"""A verb changes only the item that it names, not others with the same operation id, state or fence."""

from typing import Any

import pytest

from fencewatch.workitems.protocol import Claim
from fencewatch.workitems.states import State
from tests.factories.actions import act, age_items, reconcile_with, seen
from tests.factories.items import add_job_type, claim_one, enqueue, make_item, row
from tests.factories.people import add_person
from tests.factories.reconciles import call_function, land

# The system's answer about each item before the verb is used.
ANSWERS = {
    "revoke": None,
    "reconcile": None,
    "redrive": "did_not_happen",
    "abandon": "did_not_happen",
    "verdict": "cannot_tell",
}
OTHER_STATES = {
    "revoke": "unknown",
    "reconcile": "queued",
    "redrive": "queued",
    "abandon": "queued",
    "verdict": "claimed",
}


@pytest.fixture
def eve(tenants: tuple[str, str]) -> Any:
    """An operator of every tenant, who may see each item."""
    return add_person("eve", None)


@pytest.fixture
def keys(tenants: tuple[str, str]) -> list[tuple[str, str]]:
    """Keys of three items. The test uses a verb on the last one; the other two come before it in the table."""
    return [(tenants[0], "op-1"), (tenants[1], "op-0"), (tenants[1], "op-1")]


def allow(verb: str, person: Any, keys: list[tuple[str, str]]) -> list[Claim]:
    """Make items with equal histories, each of which allows this verb."""
    add_job_type(settle_seconds=0)
    claims = []
    for tenant_id, operation_id in keys:
        if verb == "revoke":
            enqueue(tenant_id, operation_id)
            claims.append(claim_one())
            continue
        claims.append(make_item(State.UNKNOWN, tenant_id, operation_id))
        if answer := ANSWERS[verb]:
            reconcile_with(person, claims[-1], answer)
    assert len({row(*key)["fence"] for key in keys}) == 1
    return claims


@pytest.mark.parametrize("verb", ANSWERS)
def test_an_action_leaves_other_items_unchanged(eve: Any, keys: list[tuple[str, str]], verb: str) -> None:
    claim = allow(verb, eve, keys)[-1]
    before = [row(*key) for key in keys]
    assert act(eve, verb, claim.op_digest, seen(claim.tenant_id)).outcome == "applied"
    after = [row(*key) for key in keys]
    assert after[-1]["fence"] > before[-1]["fence"]
    assert after[:-1] == before[:-1]


@pytest.mark.parametrize("verb", ANSWERS)
def test_a_form_counts_only_if_state_and_fence_are_unchanged(eve: Any, keys: list[tuple[str, str]], verb: str) -> None:
    claim, *_ = allow(verb, eve, keys[:1])
    before = row(*keys[0])
    for overrides in ({"state": OTHER_STATES[verb]}, {"fence": before["fence"] - 1}):
        assert act(eve, verb, claim.op_digest, seen(claim.tenant_id, **overrides)).outcome == "changed", overrides
        assert row(*keys[0]) == before
    assert act(eve, verb, claim.op_digest, seen(claim.tenant_id)).outcome == "applied"


# -- Runs of the schedule ---------------------------------------------------------------------------------------------


def take_scheduled_runs(superuser: Any, keys: list[tuple[str, str]], **more: Any) -> dict[bytes, int]:
    """Make unknown items, let the schedule start their runs and take them. Returns each item's run by its digest."""
    add_job_type(**{"settle_seconds": 0, "backoff_seconds": 1, "auto_redrives": 1, **more})
    for key in keys:
        make_item(State.UNKNOWN, *key)
    age_items(superuser, seconds=60)
    taken = {}
    for _ in keys:
        assert call_function("SELECT fencewatch.schedule_reconciles(1)") == [(1,)]
        ((digest, run),) = call_function(
            "SELECT op_digest, run_id FROM fencewatch.take_run('{test.job}', 'host/9/rec')"
        )
        taken[bytes(digest)] = run
    return taken


@pytest.mark.parametrize(
    ("verdict", "state"), [("happened", "succeeded"), ("did_not_happen", "queued"), ("cannot_tell", "unknown")]
)
def test_an_answer_changes_only_its_own_item(
    keys: list[tuple[str, str]], superuser: Any, verdict: str, state: str
) -> None:
    runs = take_scheduled_runs(superuser, keys)
    before = [row(*key) for key in keys]
    digest, item = bytes(before[-1]["op_digest"]), before[-1]["item_id"]
    assert len({item_before["fence"] for item_before in before}) == 1
    assert [bytes(item_before["op_digest"]) in runs for item_before in before] == [True] * 3
    event_counts = "SELECT item_id, count(*) FROM work_event GROUP BY item_id"
    events = dict(superuser.execute(event_counts).fetchall())
    entries = superuser.execute("SELECT count(*) FROM audit_entry").fetchone()[0]
    code = "paid" if verdict == "happened" else None
    assert land(runs[digest], verdict, code) == state
    assert [row(*key) for key in keys[:-1]] == before[:-1]
    added = 2 if verdict == "did_not_happen" else 1  # the answer, and the redrive after it
    assert dict(superuser.execute(event_counts).fetchall()) == events | {item: events[item] + added}
    assert superuser.execute("SELECT count(*) FROM audit_entry").fetchone() == (entries + added,)
    kept = superuser.execute(
        "SELECT run_id, verdict, outcome_code, redrove FROM reconcile_run WHERE ended_at IS NOT NULL OR redrove"
    )
    assert kept.fetchall() == [(runs[digest], verdict, code, verdict == "did_not_happen")]


def test_each_item_is_redriven_as_often_as_its_job_type_allows(keys: list[tuple[str, str]], superuser: Any) -> None:
    runs = take_scheduled_runs(superuser, keys)
    assert [land(run, "did_not_happen") for run in runs.values()] == ["queued"] * 3


def test_the_schedule_redrives_no_item_that_a_person_could_not(keys: list[tuple[str, str]], superuser: Any) -> None:
    runs = take_scheduled_runs(superuser, keys[:1], max_attempts=1, ceiling=1)
    assert [land(run, "did_not_happen") for run in runs.values()] == ["unknown"]


def test_a_persons_reconcile_ends_no_run_of_another_item(eve: Any, keys: list[tuple[str, str]], superuser: Any) -> None:
    for claim in allow("reconcile", eve, keys):
        seen_item = seen(claim.tenant_id, claim.operation_id)
        assert act(eve, "reconcile", claim.op_digest, seen_item).outcome == "applied"
    assert superuser.execute("SELECT count(*), count(ended_at) FROM reconcile_run").fetchone() == (3, 0)


def test_an_outdated_run_does_not_delay_the_others(eve: Any, keys: list[tuple[str, str]]) -> None:
    """The other items have the fence that this run was started with."""
    first, *others = allow("reconcile", eve, [*keys, (keys[0][0], "op-2")])
    assert act(eve, "reconcile", first.op_digest, seen(first.tenant_id)).outcome == "applied"
    assert act(eve, "verdict", first.op_digest, seen(first.tenant_id), verdict="cannot_tell").outcome == "applied"
    for claim in others:
        assert act(eve, "reconcile", claim.op_digest, seen(claim.tenant_id, claim.operation_id)).outcome == "applied"
    taken = [call_function("SELECT op_digest FROM fencewatch.take_run('{test.job}', 'host/9/rec')") for _ in range(4)]
    assert [bytes(digest) for found in taken for (digest,) in found] == [claim.op_digest for claim in others]
    assert taken[-1] == []
