"""A batch of fenced writes locks and changes only the items of its own claims."""

from typing import Any

import pytest
from django.db import OperationalError, connections, transaction

from fencewatch.workitems import protocol
from fencewatch.workitems.protocol import Claim, Verb, Write
from tests.factories.items import row

UNLOCKED = "SELECT tenant_id, operation_id FROM work_item FOR UPDATE SKIP LOCKED"
# The other ways to finish an item share the statement of `complete`, and `refer` is not fenced.
FENCED = [verb for verb in Verb if verb not in (Verb.FAIL, Verb.PARK, Verb.QUARANTINE, Verb.REFER)]


def send(verb: Verb, *claims: Claim, **details: Any) -> list[Any]:
    writes = [Write(verb, claim, "pending", progress=1, seconds=600, **details) for claim in claims]
    return protocol.send(writes, using="worker", waits=False)


@pytest.mark.parametrize("verb", FENCED)
def test_a_write_locks_its_own_item_only_and_none_after_its_claim_is_lost(
    claims: list[Claim], superuser: Any, verb: Verb
) -> None:
    mine, *others = claims
    keys = {(other.tenant_id, other.operation_id) for other in others}
    with transaction.atomic(using="worker"):
        assert send(verb, mine._replace(fence=mine.fence - 1), mine._replace(worker="another")) == [None, None]
        assert len(superuser.execute(UNLOCKED).fetchall()) == len(claims)
        assert send(verb, mine) != [None]
        assert set(superuser.execute(UNLOCKED)) == keys


def test_a_batch_does_not_wait_long_for_a_webhook_with_its_reference(claims: list[Claim], superuser: Any) -> None:
    mine = claims[0]
    webhook = "SELECT settle(%s, %s, NULL, 're_1', 'succeeded', 'paid')"
    with superuser.transaction():
        superuser.execute(webhook, [mine.tenant_id, mine.job_type])
        with transaction.atomic(using="worker"):
            connections["worker"].cursor().execute("SET LOCAL statement_timeout = '3s'")
            with pytest.raises(OperationalError, match="lock timeout"):
                send(Verb.PROCEED, mine, reference="re_1")
            transaction.set_rollback(True, using="worker")
    assert send(Verb.PROCEED, mine, reference="re_1") == ["claimed"]
    assert protocol.references(mine) == ("re_1",)


def test_a_job_proceeds_without_a_reference(claims: list[Claim]) -> None:
    mine = claims[0]
    assert send(Verb.PROCEED, mine) == ["claimed"]
    assert row(mine.tenant_id, mine.operation_id)["proceed_fence"] == mine.fence
    assert protocol.references(mine) == ()
