"""A streaming replica of the tests' server, from which this process reads its pages."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from django.test import override_settings

from fencewatch.demo import servers
from tests.factories.people import add_person, signed_in
from tests.features.cluster.replicas.streaming import Standby, replicas_at
from tests.fixtures.cluster import Cluster, Database
from tests.fixtures.standby import start_copy


@pytest.fixture(scope="module")
def standby(cluster: Cluster, backup: Path) -> Iterator[Standby]:
    made = Standby(start_copy(backup, [], follows=cluster.superuser_url), cluster.dba)
    yield made
    made.server.stop()
    servers.erase_postgres(folder=made.server.folder)


@pytest.fixture
def replica(standby: Standby, database: Database) -> Iterator[Standby]:
    standby.catch_up()
    with replicas_at(standby.address(database.name)), override_settings(REPLICA_LAG_SECONDS=300):
        standby.become_known()
        yield standby


@pytest.fixture
def ada(database: Database) -> Any:
    return signed_in(add_person("ada", None))
