"""A project may use any shard of its installation, and no database of another. Here, west is another installation."""

from pathlib import Path

import pytest

from fencewatch.workitems.features.project.pairing import NOT_OF_INSTALLATION
from tests.fixtures.several import Three
from tests.fixtures.warm import run_python

pytestmark = pytest.mark.programs

SETTINGS = """
from tests.features.cluster.project import *
main, east = DATABASES["default"], DATABASES["default@east"]
west = {**east, "PORT": %d}
DATABASES = %s
"""
CONNECT = """
from django.db import OperationalError, connections
from fencewatch.workitems.features.project import host, pairing
host.join("project")
pairing.require("worker")
for alias in ("default", "default@east"):
    try:
        connections[alias].ensure_connection()
        print(alias, "connected")
    except OperationalError as error:
        print(alias, error)
"""


def run(three: Three, folder: Path, aliases: str, *words: str) -> str:
    (folder / "project.py").write_text(SETTINGS % (three.servers["west"].port, aliases))
    (folder / "tests").symlink_to(Path(__file__).parents[2])
    environment = three.environment | {
        "FENCEWATCH_OTHER_DATABASES": three.environment["FENCEWATCH_OTHER_DATABASES"].split()[0],
        "FENCEWATCH_PROJECT": "project",
        "FENCEWATCH_JOB_MODULES": "tests.factories.notes",
    }
    done = run_python(*words, environment=environment, folder=folder)
    return done.stdout + done.stderr


def test_the_default_alias_may_be_another_shard_than_main(three: Three, tmp_path: Path) -> None:
    assert "added: notes.write" in run(three, tmp_path, '{"default": east}', "-m", "fencewatch", "sync_job_types")


def test_a_command_takes_the_alias_of_another_shard(three: Three, tmp_path: Path) -> None:
    command = ("-m", "fencewatch", "sync_job_types", "--check", "--database", "owner@east")
    said = run(three, tmp_path, '{"default": main}', *command)
    assert "notes.write" in said
    assert "Traceback" not in said


@pytest.mark.parametrize("aliases", ['{"default": main, "default@east": west}', '{"default": west}'])
def test_the_worker_of_a_shard_refuses_another_installation(three: Three, tmp_path: Path, aliases: str) -> None:
    assert NOT_OF_INSTALLATION in run(
        three, tmp_path, aliases, "-m", "fencewatch", "--in", "east", "worker", "--overdue"
    )


def test_the_alias_of_another_shard_is_compared_when_it_first_connects(three: Three, tmp_path: Path) -> None:
    said = run(three, tmp_path, '{"default": main, "default@east": west}', "-c", CONNECT)
    assert "default connected" in said
    assert f"default@east {NOT_OF_INSTALLATION}" in said
