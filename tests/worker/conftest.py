from collections.abc import Callable

import pytest
from django.db import connections
from django.test.utils import CaptureQueriesContext

from tests.factories.api_jobs import Shop


@pytest.fixture(autouse=True)
def _own_job_types(own_job_types: None) -> None:
    """Each test here defines its own job types."""


@pytest.fixture
def statements_of() -> Callable[[Callable[[], object]], list[str]]:
    """The statements that a call sends on the worker's connection."""

    def count(call: Callable[[], object]) -> list[str]:
        with CaptureQueriesContext(connections["worker"]) as captured:
            call()
        return [query["sql"] for query in captured.captured_queries]

    return count


@pytest.fixture
def shop(bank, superuser, tenants):
    return Shop(bank, superuser, tenants[0])
