from typing import Any

import pytest

from tests.factories.people import add_person


@pytest.fixture
def pia(tenants: tuple[str, str]) -> Any:
    """An approver of the first tenant."""
    return add_person("pia", tenants[0], role="approver")
