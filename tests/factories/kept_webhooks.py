"""Webhooks that arrive before their item has the provider's reference."""

from fencewatch.workitems import protocol
from fencewatch.workitems.db.statements import fetch_value
from fencewatch.workitems.protocol import Claim
from fencewatch.workitems.states import State


def keep(claim: Claim, *results: State) -> None:
    """Let webhooks report these results, and then let the claim record their reference."""
    settle = "SELECT outcome FROM fencewatch.settle(%s, %s, NULL, 're_1', %s, 'reported')"
    for result in results:
        assert fetch_value(settle, [claim.tenant_id, claim.job_type, str(result)], using="worker") == "kept"
    protocol.refer(claim, reference="re_1")
