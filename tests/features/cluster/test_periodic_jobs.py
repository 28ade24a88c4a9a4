"""Each shard enqueues periodic jobs for its own tenants, and a tenant that moves gets each time once."""

from typing import Any

from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.cluster.sharding import metadata_sync
from fencewatch.workitems.features.periodic.periodic_jobs import PeriodicJob
from tests.factories.periodic import NAME, deploy, years_go_by
from tests.features.cluster.moving import NORTH, SOUTH, move
from tests.features.cluster.spread import EAST, WEST, hand_over, spread, values
from tests.fixtures.several import Three

OWNERS = "SELECT tenant_id FROM work_item"


def workers(three: Three, **options: Any) -> dict[str, PeriodicJob]:
    spread(three)
    job = deploy(**options)[NAME]
    metadata_sync.sync()
    for superuser in three.superusers.values():
        years_go_by(superuser)
    return {name: PeriodicJob(job) for name in three.superusers}


def tick_all(three: Three, of_shards: dict[str, PeriodicJob]) -> list[list[str]]:
    for name, periodic in of_shards.items():
        with shards.on_shard(name):
            periodic.enqueue_due()
    return [values(three, name, OWNERS) for name in ("main", "east", "west")]


def test_a_time_moves_with_its_tenant_and_is_not_repeated(three: Three) -> None:
    running = workers(three, cron_tenants="all")
    assert tick_all(three, running) == [[NORTH, SOUTH], [EAST], [WEST]]
    move()
    assert tick_all(three, running) == [[SOUTH], [EAST, NORTH], [WEST]]


def test_a_time_during_a_hand_over_is_enqueued_on_the_new_shard(three: Three, caplog: Any) -> None:
    running = workers(three, cron_tenants=[NORTH, WEST])
    with hand_over(three, NORTH, of="main", to="east"):
        assert tick_all(three, running) == [[], [], [WEST]]
    assert caplog.text.count("is moving") == 1
    move()
    assert tick_all(three, running) == [[], [NORTH], [WEST]]
    assert [values(three, name, "SELECT problem FROM periodic_job") for name in running] == [[None]] * 3


def test_a_time_is_enqueued_after_a_hand_over_that_was_given_up(three: Three) -> None:
    running = workers(three, cron_tenants=[NORTH])
    with hand_over(three, NORTH, of="main", to="east"):
        assert tick_all(three, running) == [[], [], []]
    assert tick_all(three, running) == [[NORTH], [], []]


def test_the_only_tenant_of_a_shard_is_not_the_only_tenant(three: Three) -> None:
    assert tick_all(three, workers(three)) == [[], [], []]
