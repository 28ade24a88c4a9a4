import pytest


@pytest.fixture(autouse=True)
def _own_job_types(own_job_types: None) -> None:
    """Each test here defines its own job types."""
