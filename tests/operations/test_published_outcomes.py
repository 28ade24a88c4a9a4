"""Outbox messages: the trigger `record_changed` writes one for each final outcome that a job type publishes."""

from typing import Any

from fencewatch.workitems.protocol import Verb
from fencewatch.workitems.states import State
from tests.factories.actions import act_on
from tests.factories.items import add_job_type, make_item, row, write_all
from tests.factories.late_outcomes import thaw


def test_a_batch_publishes_only_for_job_types_that_opt_in(publishing_tenant: str, superuser: Any) -> None:
    published = make_item(State.CLAIMED, publishing_tenant, "published")
    silent = make_item(State.CLAIMED, publishing_tenant, "silent", job_type=add_job_type("silent.job"))
    write_all(Verb.COMPLETE, [published, silent], outcome_code="done")
    assert superuser.execute("SELECT operation_id FROM outbox").fetchall() == [("published",)]


def test_a_failed_item_is_published_again_for_a_new_code_but_not_for_a_new_fence(
    publishing_tenant: str, pia: Any, superuser: Any
) -> None:
    claim = make_item(State.FAILED_TERMINAL, publishing_tenant)
    assert act_on(pia, "replace", claim, operation_id="op-2").outcome == "applied"
    replaced = row(publishing_tenant)
    thaw(claim)
    assert row(publishing_tenant)["fence"] > replaced["fence"]
    codes = superuser.execute("SELECT outcome_code FROM outbox ORDER BY fence").fetchall()
    assert codes == [("refused",), ("superseded",)]
