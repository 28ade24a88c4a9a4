"""A job with an `Api` whose first run a restore has lost."""

from datetime import UTC, datetime, timedelta

import pytest

from tests.factories.payment_provider import answer
from tests.factories.restores import restore


@pytest.mark.parametrize(
    ("hours_lost", "look_up", "state", "methods"),
    [
        (1, None, "succeeded", ["POST"]),
        (25, None, "unknown", []),
        (25, "/payments/{key}", "succeeded", ["GET"]),
    ],
)
def test_an_operation_that_is_sent_again_is_repeated_only_within_the_window_from_the_backup(
    hours_lost, look_up, state, methods, shop
):
    restore(lost_since=datetime.now(UTC) - timedelta(hours=hours_lost))
    shop.define(remembers_keys=timedelta(hours=24), look_up=look_up)
    shop.bank.act(str(shop.row()["idempotency_key"]), "in the lost time")
    shop.bank.answers += [answer(200, {"status": "succeeded"})] if look_up else []
    assert (shop.run()[0], shop.methods, len(shop.bank.effects)) == (state, methods, 1)
