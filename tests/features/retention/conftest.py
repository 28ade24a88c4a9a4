"""People who decide about retention and erasure."""

from collections.abc import Iterator
from typing import Any

import pytest
from django.test import override_settings

from fencewatch.workitems.jobs.s3_payloads import S3Payloads
from tests.factories.items import add_job_type
from tests.factories.people import add_person
from tests.features.retention.erasing import digest
from tests.fixtures.aws import ACCESS


@pytest.fixture
def ada(tenants: tuple[str, str]) -> Any:
    """An operator of the first tenant."""
    return add_person("ada", tenants[0])


@pytest.fixture
def olga(tenants: tuple[str, str]) -> Any:
    """An auditor of both tenants. There is a job type."""
    add_job_type(settle_seconds=0)
    return add_person("olga", *tenants, role="auditor")


@pytest.fixture
def otto(tenants: tuple[str, str]) -> Any:
    """Another auditor of both tenants."""
    return add_person("otto", *tenants, role="auditor")


@pytest.fixture
def north(tenants: tuple[str, str], superuser: Any) -> bytes:
    """The digest of the first tenant."""
    return digest(superuser, tenants[0])


@pytest.fixture
def south(tenants: tuple[str, str], superuser: Any) -> bytes:
    """The digest of the second tenant."""
    return digest(superuser, tenants[1])


@pytest.fixture
def payloads_in_bucket(bucket: S3Payloads, aws_url: str, monkeypatch: pytest.MonkeyPatch) -> Iterator[S3Payloads]:
    """Payloads are in this bucket, and not in PostgreSQL."""
    for name, value in ACCESS.items():
        monkeypatch.setenv({"region_name": "AWS_DEFAULT_REGION"}.get(name, name.upper()), value)
    with override_settings(PAYLOADS=f"s3://{bucket.bucket}/{bucket.prefix}", PAYLOADS_ENDPOINT=aws_url):
        yield bucket
