import os

import pytest

from tests.fixtures.warm import run_python

pytestmark = pytest.mark.programs

CASES = [
    ("worker", "FENCEWATCH_BROKER_URL"),
    ("worker", "FENCEWATCH_WORKER_DATABASE_URL"),
    ("worker", "FENCEWATCH_RECONCILER_DATABASE_URL"),
    ("worker", "FENCEWATCH_KEEPER_DATABASE_URL"),
    ("beat", "FENCEWATCH_BROKER_URL"),
]


@pytest.mark.parametrize(("command", "variable"), CASES)
@pytest.mark.parametrize("bad", [False, True])
def test_celery_does_not_start_without_what_it_needs_and_names_it_in_one_sentence(
    command: str, variable: str, bad: bool
) -> None:
    environment = {**os.environ, "FENCEWATCH_BROKER_URL": "redis://127.0.0.1:1/0", variable: "nonsense" if bad else ""}
    ended = run_python("-m", "celery", "-A", "fencewatch.dashboard", command, environment=environment)
    assert ended.returncode != 0
    last = ended.stderr.strip().splitlines()[-1]
    fault = "must " if bad else "is missing: "
    assert last.startswith(f"Fencewatch cannot start: {variable} {fault}"), ended.stderr
    assert "Traceback" not in ended.stderr
