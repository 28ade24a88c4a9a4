from collections.abc import Iterator
from typing import Any

import pytest
from django.db import transaction

from fencewatch.workitems import protocol
from fencewatch.workitems.errors import OwnershipLost
from fencewatch.workitems.protocol import Verb
from fencewatch.workitems.states import State
from tests.factories.items import WORKER_VERBS, add_job_type, claim_one, enqueue, let_leases_run_out, make_item, row
from tests.fixtures.cluster import TENANTS, Cluster, Database, point_aliases_at


@pytest.mark.parametrize("verb", WORKER_VERBS)
def test_a_worker_whose_item_was_taken_over_can_change_nothing(
    verb: str, database: Any, superuser: Any, tenants: tuple[str, str]
) -> None:
    add_job_type()
    enqueue(tenants[0])
    sleeper = claim_one("sleeper")
    let_leases_run_out(superuser)
    claim_one("winner")
    before = row(tenants[0])
    with pytest.raises(OwnershipLost):
        WORKER_VERBS[verb](sleeper)
    assert row(tenants[0]) == before


@pytest.mark.parametrize("waits", [True, False])
@pytest.mark.parametrize("verb", [verb for verb in Verb if verb != Verb.REFER])  # this is kept from lost claims too
def test_in_a_batch_only_the_lost_claim_is_refused(
    verb: Verb, waits: bool, database: Any, superuser: Any, tenants: tuple[str, str]
) -> None:
    add_job_type()
    for name in ("z", "m", "a"):
        enqueue(tenants[0], name)
    batch = protocol.claim(job_type="test.job", worker="w", limit=3)
    superuser.execute(
        "UPDATE work_item SET lease_expires_at = clock_timestamp() - interval '1 second' WHERE operation_id = 'm'"
    )
    winner = claim_one("winner")
    taken_over = row(tenants[0], "m")
    assert winner.operation_id == "m"
    writes = [protocol.Write(verb, claim, "pending", progress=1) for claim in batch]
    states = protocol.send(writes, using="worker", waits=waits)
    assert [state is not None for state in states] == [c.operation_id != "m" for c in batch]
    assert row(tenants[0], "m") == taken_over


@pytest.mark.parametrize("verb", WORKER_VERBS)
def test_every_write_of_a_worker_works_on_a_claimed_item(verb: str, database: Any, tenants: tuple[str, str]) -> None:
    add_job_type()
    WORKER_VERBS[verb](make_item(State.CLAIMED, tenants[0]))


type ClaimOutcome = tuple[Database, dict[State, protocol.Claim]]


@pytest.fixture(scope="module")
def ended(cluster: Cluster) -> Iterator[ClaimOutcome]:
    """An item in each state except claimed, with the state as its operation id, and its last claim."""
    north, _ = TENANTS
    states = [state for state in State if state not in {State.CLAIMED, State.QUEUED}]
    with cluster.database() as made:
        add_job_type()
        # The queued item is made last, so that no claim takes it.
        yield made, {state: make_item(state, north, state) for state in (*states, State.QUEUED)}


@pytest.mark.parametrize("verb", WORKER_VERBS)
@pytest.mark.parametrize("state", [state for state in State if state is not State.CLAIMED])
def test_no_write_of_a_worker_works_in_another_state(state: State, verb: str, ended: ClaimOutcome) -> None:
    database, claims = ended
    point_aliases_at(database.name)  # another test may have changed the aliases
    claim = claims[state]
    before = row(claim.tenant_id, state)
    assert before["state"] == state
    with pytest.raises(OwnershipLost):
        WORKER_VERBS[verb](claim)
    assert row(claim.tenant_id, state) == before


@pytest.mark.parametrize("verb", ["release", "quarantine"])
def test_an_item_that_began_can_neither_be_released_nor_quarantined(
    verb: str, database: Any, tenants: tuple[str, str]
) -> None:
    add_job_type()
    enqueue(tenants[0])
    claim = claim_one()
    protocol.begin(claim)
    before = row(tenants[0])
    with pytest.raises(OwnershipLost):
        WORKER_VERBS[verb](claim)
    assert row(tenants[0]) == before


def lock(claim: protocol.Claim) -> None:
    with transaction.atomic(using="worker"):
        protocol.lock(claim)


# Everything that a worker may do under a claim.
WRITES = {**WORKER_VERBS, "lock": lock}
KEYS = [(tenant, operation) for tenant in TENANTS for operation in ("op-1", "op-2")]


@pytest.fixture
def similar_claims(database: Any) -> list[protocol.Claim]:
    """One claim for each of KEYS, all with the same worker and the same fence."""
    add_job_type()
    for key in KEYS:
        enqueue(*key)
    claims = protocol.claim(job_type="test.job", worker="w", limit=len(KEYS))
    assert len({claim.fence for claim in claims}) == 1
    assert len({claim.op_digest for claim in claims}) == len(KEYS)
    return claims


@pytest.mark.parametrize("verb", [verb for verb in WRITES if verb not in {"lock", "note_reconcile"}])
def test_a_write_changes_no_other_item_of_the_same_worker(verb: str, similar_claims: list[protocol.Claim]) -> None:
    mine, *others = similar_claims
    before = [row(claim.tenant_id, claim.operation_id) for claim in others]
    WRITES[verb](mine)
    assert [row(claim.tenant_id, claim.operation_id) for claim in others] == before


@pytest.mark.parametrize("verb", WRITES)
def test_after_a_new_claim_the_same_worker_can_change_nothing_under_the_old_one(
    verb: str, similar_claims: list[protocol.Claim], superuser: Any
) -> None:
    old = similar_claims[0]
    superuser.execute(
        "UPDATE work_item SET lease_expires_at = clock_timestamp() - interval '1 second' WHERE op_digest = %s",
        [old.op_digest],
    )
    (new,) = protocol.claim(job_type="test.job", worker="w")
    assert (new.op_digest, new.worker) == (old.op_digest, old.worker)
    before = [row(*key) for key in KEYS]
    with pytest.raises(OwnershipLost):
        WRITES[verb](old)
    assert [row(*key) for key in KEYS] == before


def test_another_worker_with_the_same_fence_can_change_nothing(similar_claims: list[protocol.Claim]) -> None:
    impostor = similar_claims[0]._replace(worker="host/2/bbbb")
    before = [row(*key) for key in KEYS]
    for write in WRITES.values():
        with pytest.raises(OwnershipLost):
            write(impostor)
    assert [row(*key) for key in KEYS] == before
