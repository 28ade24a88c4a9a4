"""The pages show a job that its application has cancelled as closed, and not as a failure."""

import re
from typing import Any

import pytest
from django.test import Client

from fencewatch import job
from fencewatch.workitems.db.tenancy import add_membership
from fencewatch.workitems.identifiers import full
from fencewatch.workitems.jobs.registration.job_type_table import sync
from fencewatch.workitems.jobs.registration.registry import job_types
from tests.factories.people import add_person, signed_in


@pytest.fixture
def digest(own_job_types: None, tenants: tuple[str, str]) -> str:
    charge = job(owner="billing", name="shop.charge")(lambda work: None)
    sync(job_types())
    enqueued = charge.enqueue(key="1", tenant=tenants[0])
    assert charge.cancel(key="1", tenant=tenants[0])
    return full(enqueued.op_digest)


@pytest.fixture
def client(tenants: tuple[str, str]) -> Client:
    person = add_person("noor", tenants[0])
    add_membership(user_id=person.pk, tenant_id=tenants[0], role="auditor")
    return signed_in(person)


def words(client: Client, address: str) -> str:
    return " ".join(re.sub(r"<[^>]+>", " ", client.get(address).text.partition("<main")[2]).split())


def test_the_item_and_the_audit_log_name_the_application(client: Client, digest: str, superuser: Any) -> None:
    page = words(client, f"/work/{digest}/")
    assert "The application cancelled it" in page
    assert "Cancelled by the application Closed State Queued → Closed" in page
    assert re.search(
        r"the application Cancelled by the application Applied \S+ shop.charge Queued → Closed",
        words(client, "/audit/?verb=cancel"),
    )
    (entry,) = superuser.execute("SELECT entry_id FROM audit_entry WHERE verb = 'cancel'").fetchone()
    assert "Who The application" in words(client, f"/audit/{entry}/")


def test_it_is_listed_as_closed_and_not_as_failed(client: Client, digest: str) -> None:
    assert digest in client.get("/work/?closed=yes").text
    failed = client.get("/work/?state=failed_terminal")
    assert (failed.status_code, digest in failed.text) == (200, False)
