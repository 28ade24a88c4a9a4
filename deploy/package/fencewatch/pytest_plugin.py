"""The pytest plugin. Its `drill` fixture runs fault injection against a job type in the test database.

pytest loads this module for every project in the environment, so Fencewatch is imported only when a test uses the
fixture.
"""

import sys
from collections.abc import Callable
from typing import Any

import pytest


def pytest_configure(config: pytest.Config) -> None:
    """Let `drill` depend on pytest-django's `transactional_db`, if that plugin is active."""
    if config.pluginmanager.hasplugin("django"):
        config.pluginmanager.register(_WithDjango())


@pytest.fixture
def _fencewatch_database() -> None:
    """Leave the test database to the project."""


class _WithDjango:
    @pytest.fixture
    def _fencewatch_database(self, transactional_db: None) -> None:
        """Commit the test's rows for the drill's workers. pytest-django must see this dependency at collection."""

    def pytest_collection_finish(self, session: pytest.Session) -> None:
        """Tell the app `fencewatch`, if Django has loaded it, which tests commit. They get the real schema up front."""
        if app := sys.modules.get("fencewatch.workitems.features.project.between_tests"):
            app.tests_that_commit.extend(filter(_commits, session.items))


def _commits(item: pytest.Item) -> bool:
    fixtures = {"transactional_db", "live_server", "django_db_reset_sequences"}
    return bool(fixtures & set(getattr(item, "fixturenames", ()))) or any(
        any(mark.args[:2]) or mark.kwargs.get("transaction") or mark.kwargs.get("reset_sequences")
        for mark in item.iter_markers("django_db")
    )


@pytest.fixture
def drill(request: pytest.FixtureRequest, _fencewatch_database: None) -> Callable[[str], None]:
    """Return a function that drills a job type by name, and fails the test on any problem (docs/guides/drills.md)."""
    from fencewatch.testing import drill_in_tests

    return drill_in_tests


def pytest_terminal_summary(terminalreporter: Any) -> None:
    """Show what tests of jobs could not check on SQLite. `run_jobs` prints that, but pytest hides a passed test's output."""
    for report in terminalreporter.stats.get("passed", ()):
        for line in getattr(report, "capstderr", "").splitlines():
            if line.startswith("Fencewatch: on SQLite"):
                terminalreporter.write_line(line)
                return
