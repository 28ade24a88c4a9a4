"""The provider that the tests of lookups share."""

import pytest

from tests.factories.lookups import Provider
from tests.mirror.refunds import add


@pytest.fixture
def provider(system, team):
    """It has refunded `ch_0`, whose row succeeded nine hours ago."""
    add(team, "succeeded", "ch_0", hours=9)
    (made := Provider(system)).refund("ch_0")
    return made
