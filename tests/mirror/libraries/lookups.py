"""A job types file with a lookup at the contract's bank."""

from datetime import UTC, datetime, timedelta

import pytest

from fencewatch.dashboard.services import actions
from fencewatch.workitems.features.foreign import runner
from tests.mirror.libraries.bank import Bank
from tests.mirror.libraries.on_call import OnCall
from tests.mirror.refunds import Keeper


def declare_lookup(on_call: OnCall, bank: Bank, job_type: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Give the job type a lookup, which the keeper runs only when a user's action asks for it."""
    monkeypatch.setattr(runner, "POLL_SECONDS", 0.02)
    monkeypatch.setattr(runner.reconciler, "schedule_for", lambda *_, **__: 0)
    text = f"""
        [job_types.'{job_type}'.reconcile]
        url = "{bank.url}/payments/{{operation_id}}"
        happened = ["paid"]
        not_found = "did not happen"
        not_found_text = "no payment"
        remembers_records = "365d"
        unique_across_tenants = true
        known_success = {{ operation_id = "earlier", at = {datetime.now(UTC).date() - timedelta(days=30)} }}
    """
    bank.payments.append("earlier")
    on_call.keeper = Keeper(on_call.attached, text).ask
    monkeypatch.setattr(actions, "_pause", on_call.keeper)
