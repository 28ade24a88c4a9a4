"""The pytest plugin: `drill` in the arguments of a test drills a job type in the test database.

pytest loads this module in every project of the environment, so it imports nothing of Fencewatch before a test asks.
"""

from collections.abc import Callable

import pytest


@pytest.fixture
def drill(request: pytest.FixtureRequest) -> Callable[[str], None]:
    """`drill("billing.pay_back")`: try all faults, and fail with what was found. See docs/guides/drills.md."""
    if request.config.pluginmanager.hasplugin("django"):
        request.getfixturevalue("transactional_db")  # workers are processes, and see only what is committed
    from fencewatch.testing import drill_in_tests

    return drill_in_tests
