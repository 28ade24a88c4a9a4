"""A schema that a profile does not know is named, with the known ones and the command that allows actions."""

import pytest

from tests.mirror.libraries.django_tasks import DjangoTasks
from tests.mirror.libraries.graphile_worker import GraphileWorker
from tests.mirror.libraries.oban import ElixirOban
from tests.mirror.libraries.pg_boss_9 import PgBoss9
from tests.mirror.libraries.procrastinate import Procrastinate
from tests.mirror.starting import grant_as_printed, start

pytestmark = [pytest.mark.programs, pytest.mark.long, pytest.mark.usefixtures("source_at")]


@pytest.mark.parametrize(
    ("adapter", "found"),
    [
        (DjangoTasks, "0022"),
        (Procrastinate, "finish_job_v2"),
        (PgBoss9, "999"),
        (GraphileWorker, "99"),
        (ElixirOban, "99"),
    ],
    ids=lambda value: getattr(value, "name", ""),
)
def test_the_start_names_the_version_that_it_has_found(adapter, found: str, team, tmp_path) -> None:
    with adapter.installed(team, tmp_path) as queue:
        grant_as_printed(team, queue.schema)
        team.run(queue.next_schema)
        table = start(team).table
    assert found in table.schema_version
    assert f"it has {table.schema_version}, and the profile knows " in table.read_only
    assert table.read_only.endswith(f"--profile {adapter.name}")
