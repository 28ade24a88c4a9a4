"""
Loads the fixtures of all tests. `fixtures` holds what tests share, `factories` the functions that make their data.
"""

import pytest
from hypothesis import settings

pytest.register_assert_rewrite("tests.factories")
FIXTURES = (  # in this order: `cluster` sets Django up
    *("skips", "runners", "cluster", "people", "job_types", "poolers", "brokers", "aws", "processes", "standby"),
    *("several", "threads", "chromium", "stripe_mock", "oidc", "host", "mounted"),
)
pytest_plugins = ["pytester", *(f"tests.fixtures.{name}" for name in FIXTURES)]

collect_ignore = ["host_project"]  # somebody else's project, with tests of its own

# No deadline for a single example: a busy machine may be slow for a moment, and each test has its own time limit.
settings.register_profile("shared machine", deadline=None)
settings.load_profile("shared machine")
