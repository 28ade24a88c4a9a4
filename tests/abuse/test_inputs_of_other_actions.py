"""An input that belongs to one action gives another action no further permission."""

from uuid import uuid4

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.operations.actions import submit_action
from tests.factories.actions import WHY
from tests.factories.items import add_job_type
from tests.factories.people import add_person


def test_an_operator_of_one_tenant_cannot_pause_all_with_the_input_of_an_alarm(tenants: tuple[str, str]) -> None:
    inputs = {"seen_until": None, "hours": 1, "vanished_until": 1}
    job_type, olga = add_job_type(), add_person("olga", tenants[0])
    with operator_context(olga.pk, writes=True):
        answer = submit_action("hold", subject=job_type, inputs=inputs, reason=WHY, token=uuid4(), using=DASHBOARD)
    assert (answer.outcome, answer.because) == ("refused", "not_permitted")
