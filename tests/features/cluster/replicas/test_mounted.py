"""The dashboard in a host project reads from a replica."""

from collections.abc import Callable

import pytest

from fencewatch.workitems.states import State
from tests.factories.items import add_job_type, make_item
from tests.factories.mounted_pages import follow, submit
from tests.factories.people import add_person, digest_of
from tests.features.cluster.replicas.streaming import Standby, await_source
from tests.fixtures.cluster import Database
from tests.fixtures.mounted import Mounted

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("replica")]


def test_pages_come_from_the_replica_until_the_user_acts(
    standby: Standby, database: Database, mount: Callable[..., Mounted]
) -> None:
    site = mount(FENCEWATCH_REPLICAS=standby.address(database.name), FENCEWATCH_REPLICA_LAG_SECONDS="300")
    add_job_type()
    make_item(State.UNKNOWN, "tenant-north")
    client = site.client(add_person("ada", None))
    standby.catch_up()
    await_source(client, "from the replica")
    page = client.get(f"/work/{digest_of('tenant-north')}/")
    assert 'name="position"' in page.text
    standby.ask("SELECT pg_wal_replay_pause()")
    try:
        after = follow(client, submit(client, page, "/reconcile/"))
    finally:
        standby.ask("SELECT pg_wal_replay_resume()")
    assert "data-applied" in after.text
    assert "from the primary" in after.headers["Fencewatch-Source"]
