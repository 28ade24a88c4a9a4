"""A Python job at a provider that drops no repeat: its worker asks just before a redrive, and counts afterwards."""

from uuid import uuid4

import pytest

from fencewatch.dashboard.services import actions
from fencewatch.dashboard.services.caller import Caller
from tests.factories.actions import act, age_items, seen
from tests.factories.api_jobs import failure_is_final
from tests.factories.late_outcomes import doubles
from tests.factories.payment_provider import answer, hang_up
from tests.factories.people import add_person
from tests.factories.second_person import request_verb


def listed(shop, *statuses, key=None, **around):
    key = key or str(shop.row()["idempotency_key"])
    return answer(
        200, {"data": [{"id": f"p{n}", "key": key, "status": one} for n, one in enumerate(statuses)], **around}
    )


@pytest.fixture
def redrive(shop, monkeypatch):
    """Two users redrive on a person's verdict, while the provider lists records with these statuses."""
    ada, ben = (add_person(name, shop.tenant) for name in ("ada", "ben"))
    shop.define(look_up="/payments?of={key}", classify=failure_is_final)
    assert shop.run(hang_up)[0] == "unknown"
    age_items(shop.superuser, seconds=3_600)
    assert shop.reconcile(listed(shop)) == ["cannot_tell"]
    act(ada, "verdict", shop.row()["op_digest"], seen(shop.tenant, "shop.pay/1"), verdict="did_not_happen")
    request = request_verb(ada, "redrive", shop.tenant, "shop.pay/1")

    def redrive(*statuses, **more):
        monkeypatch.setattr(actions, "_pause", lambda: shop.reconcile(listed(shop, *statuses, **more)))
        return actions.decide_request(Caller(user_id=ben.pk), request, "agree", reason="read it", token=uuid4())

    return redrive


@pytest.mark.parametrize(
    ("status", "because", "state"),
    [
        ("succeeded", "already_happened", "succeeded"),
        ("pending", "lookup_found_record", "unknown"),
        ("in_review", "lookup_found_record", "unknown"),
    ],
)
def test_a_late_call_stops_the_redrive(shop, redrive, status, because, state):
    assert (redrive(status).because, shop.stands()[0], shop.methods.count("POST")) == (because, state, 1)


def test_so_does_a_new_record_that_does_not_show_its_key(redrive):
    assert redrive("succeeded", key="hidden").because == "lookup_found_record"


def test_the_verdict_does_not_stand_in_for_an_error_inside_a_200(redrive):
    assert redrive(errors=[{"message": "backend timeout"}]).because == "lookup_unclear"


@pytest.mark.parametrize(("first", "found"), [("succeeded", [(2, True)]), ("failed", [])])
def test_the_effects_are_counted_after_it_has_run_again(shop, redrive, first, found):
    assert redrive().state_now == "queued"
    assert shop.run()[0] == "succeeded"
    assert shop.reconcile(listed(shop, first, "succeeded"))[-1] == "happened"
    assert doubles(shop.superuser) == found
