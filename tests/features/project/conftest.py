"""Servers without anything of Fencewatch, and Python environments with its wheel."""

import re
import subprocess
import tomllib
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from fencewatch.demo import servers
from tests.factories.payment_provider import Provider, provider
from tests.features.project.hosting import Service, service
from tests.features.project.shop import Server, Shop
from tests.fixtures.processes import ROOT
from tests.fixtures.wheels import build_wheel, install


@pytest.fixture
def bank() -> Iterator[Provider]:
    with provider() as there:
        yield there


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Server]:
    folder = tmp_path / "postgres"
    tmp_path.chmod(0o711)
    running = servers.start_postgres(
        folder=folder, settings={"fsync": "off", "full_page_writes": "off", "shared_buffers": "64MB"}
    )
    try:
        yield Server(url=running.url(), port=running.port)
    finally:
        running.stop()
        servers.erase_postgres(folder=folder)


@pytest.fixture
def hosted() -> Iterator[Service]:
    with service() as server:
        yield server


@pytest.fixture(scope="session")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Fencewatch as people install it."""
    return build_wheel(tmp_path_factory.mktemp("wheel"))


@pytest.fixture(scope="session")
def newest(tmp_path_factory: pytest.TempPathFactory, wheel: Path) -> Path:
    """The programs of an environment with the newest Django and the packages of the pages."""
    return install(tmp_path_factory.mktemp("newest") / "venv", wheel=wheel, requirements=None)


@pytest.fixture(scope="session")
def oldest(tmp_path_factory: pytest.TempPathFactory, wheel: Path) -> Path:
    """The programs of an environment with Django 5.2, and nothing that only the pages need."""
    requirements = ROOT / "requirements/project.txt"
    return install(tmp_path_factory.mktemp("oldest") / "venv", wheel=wheel, requirements=requirements)


@pytest.fixture(scope="session")
def lowest(tmp_path_factory: pytest.TempPathFactory, wheel: Path) -> Path:
    """The programs of an environment with exactly the lower bounds of the core, and nothing else."""
    folder = tmp_path_factory.mktemp("lowest")
    declared = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["dependencies"]
    (folder / "lowest.txt").write_text("\n".join(re.sub(r">=([\d.]+).*", r"==\1", line) for line in declared))
    return install(folder / "venv", wheel=wheel, requirements=folder / "lowest.txt")


@pytest.fixture
def start() -> Iterator[Callable[..., subprocess.Popen[bytes]]]:
    """Start a command of the page in the shop's folder. It ends with the test."""
    started = []

    def run(shop: Shop, command: str, **more: str) -> subprocess.Popen[bytes]:
        with (shop.folder / f"{len(started)}.log").open("wb") as log:
            process = subprocess.Popen(
                command.split(),
                cwd=shop.folder,
                env={**shop.environment, **more},
                stdout=log,
                stderr=subprocess.STDOUT,
                start_new_session=True,
            )
        started.append(process)
        return process

    yield run
    for process in reversed(started):
        servers.end(process, seconds=20)
