from collections.abc import Iterator

import pytest
from django.test import Client, override_settings

from tests.factories.http_producers import Sender, add_sender
from tests.factories.items import add_job_type


@pytest.fixture
def sender(tenants: tuple[str, str]) -> Sender:
    """A producer of the first tenant."""
    add_job_type()
    return add_sender(tenants[0])


@pytest.fixture
def client(database: object) -> Iterator[Client]:
    """A client of the intake over HTTP, which runs inside this process with its own addresses and middleware."""
    with override_settings(
        ROOT_URLCONF="fencewatch.workitems.features.messages.http.urls",
        MIDDLEWARE=[
            "fencewatch.workitems.features.messages.http.views.NeverStored",
            "django.middleware.common.CommonMiddleware",
        ],
        APPEND_SLASH=False,
    ):
        yield Client(raise_request_exception=False)
