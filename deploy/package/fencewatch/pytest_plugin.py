"""The pytest plugin. Its `drill` fixture runs fault injection against a job type in the test database.

pytest loads this module for every project in the environment, so Fencewatch is imported only when a test uses the
fixture.
"""

from collections.abc import Callable
from typing import Any

import pytest


@pytest.fixture
def drill(request: pytest.FixtureRequest) -> Callable[[str], None]:
    """Return a function that drills a job type by name, and fails the test on any problem (docs/guides/drills.md)."""
    if request.config.pluginmanager.hasplugin("django"):
        request.getfixturevalue("transactional_db")  # workers are processes, and see only what is committed
    from fencewatch.testing import drill_in_tests

    return drill_in_tests


def pytest_terminal_summary(terminalreporter: Any) -> None:
    """Show what tests of jobs could not check on SQLite. `run_jobs` prints that, but pytest hides a passed test's output."""
    for report in terminalreporter.stats.get("passed", ()):
        for line in getattr(report, "capstderr", "").splitlines():
            if line.startswith("Fencewatch: on SQLite"):
                terminalreporter.write_line(line)
                return
