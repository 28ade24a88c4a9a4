"""Pages with a replica, while the database is suspended and in the epoch after that."""

from typing import Any

import pytest

from fencewatch.workitems.features.cluster.replicas.positions import Unfit
from tests.factories.restores import restore, suspend
from tests.features.cluster.replicas.streaming import Standby, await_source, source

pytestmark = [pytest.mark.programs, pytest.mark.xdist_group("replica")]


def test_a_replica_that_lags_hides_no_suspension_and_is_read_again_in_the_new_epoch(
    replica: Standby, ada: Any, superuser: Any
) -> None:
    with replica.held_back():
        suspend(superuser)
        page = ada.get("/")
        assert Unfit.SUSPENDED in source(page)
        assert "The database is suspended" in page.text
    restore()
    replica.become_known()
    await_source(ada, "from the replica")
    assert "new operations are in doubt" in ada.get("/").text
