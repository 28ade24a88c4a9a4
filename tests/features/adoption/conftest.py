from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from fencewatch.demo import servers
from tests.factories.old_database import MakeOld, old_database
from tests.factories.plain_shop import Shop, running_server, shop_on
from tests.fixtures.cluster import Cluster


@pytest.fixture(autouse=True)
def _own_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """An undo saves its file beside fencewatch.env, which would be in the checkout."""
    monkeypatch.setenv("FENCEWATCH_ENV_FILE", str(tmp_path / "fencewatch.env"))


@pytest.fixture
def make_old(cluster: Cluster) -> Iterator[MakeOld]:
    """``make_old(rows)``: a database with a plain work table. This process's aliases use it until the test ends."""
    with ExitStack() as stack:
        yield lambda rows: stack.enter_context(old_database(cluster, rows=rows))


@pytest.fixture(scope="module")
def server() -> Iterator[servers.Postgres]:
    with running_server() as started:
        yield started


@pytest.fixture
def shop(server: servers.Postgres, tmp_path: Path) -> Iterator[Shop]:
    with shop_on(server, tmp_path) as made:
        yield made
