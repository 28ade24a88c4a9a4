"""The dashboard marks job types that publish outcomes, and warns users of all tenants when the outbox is late."""

from typing import Any

import pytest
from django.test import Client
from django.urls import reverse

from tests.factories.items import add_job_type
from tests.factories.outcomes import complete_items
from tests.factories.people import add_person, signed_in

POLL = {"HX-Request": "true"}


@pytest.fixture
def client(tenants: tuple[str, str]) -> Client:
    add_job_type(publish_outcomes=True)
    return signed_in(add_person("noor", None))


def shown(client: Client) -> str:
    return client.get(reverse("overview")).content.decode()


def pass_minutes(superuser: Any, minutes: int) -> None:
    superuser.execute("UPDATE outbox SET at = at - make_interval(mins => %s)", [minutes])


def test_outcomes_that_wait_for_minutes_are_said_with_count_and_age_and_gone_once_they_are_told(
    client: Client, tenants: tuple[str, str], superuser: Any
) -> None:
    complete_items(tenants[0], 3)
    pass_minutes(superuser, 2)
    assert "not been sent" not in shown(client)

    pass_minutes(superuser, 2)
    body = shown(client)
    assert "<strong>3</strong> outcomes of finished work have not been sent, the oldest since" in body
    (at,) = superuser.execute("SELECT min(at) FROM outbox").fetchone()
    assert at.strftime("%H:%M:%S UTC") in body
    assert "op-00" not in body

    superuser.execute("DELETE FROM outbox WHERE outbox_id > (SELECT min(outbox_id) FROM outbox)")
    assert "<strong>1</strong> outcome of finished work has not been sent" in shown(client)
    superuser.execute("DELETE FROM outbox")
    assert "not been sent" not in shown(client)


@pytest.mark.parametrize("role", ["viewer", "operator", "approver", "auditor"])
def test_people_of_some_tenants_hear_nothing_of_it(
    client: Client, tenants: tuple[str, str], superuser: Any, role: str
) -> None:
    complete_items(tenants[0], 3)
    pass_minutes(superuser, 10)
    of_all_that_are = signed_in(add_person("uma", *tenants, role=role))
    assert "not been sent" not in shown(of_all_that_are)
    assert "not been sent" not in shown(signed_in(add_person("stranger")))
    assert "not been sent" in shown(client)


def test_a_poll_hears_of_it(client: Client, tenants: tuple[str, str], superuser: Any) -> None:
    complete_items(tenants[0], 1)
    tag = client.get(reverse("overview"), headers=POLL)["ETag"]
    pass_minutes(superuser, 10)
    poll = client.get(reverse("overview"), headers=POLL | {"If-None-Match": tag})
    assert poll.status_code == 200
    assert "not been sent" in poll.content.decode()


def test_more_than_ten_thousand_are_said_as_such(client: Client, tenants: tuple[str, str], superuser: Any) -> None:
    complete_items(tenants[0], 1)
    superuser.execute(
        "INSERT INTO outbox (tenant_id, operation_id, op_digest, tenant_digest, job_type, state, fence)"
        " SELECT tenant_id, operation_id, op_digest, tenant_digest, job_type, state, fence FROM outbox, generate_series(1, 10100)"
    )
    pass_minutes(superuser, 10)
    assert "<strong>10,000+</strong> outcomes" in shown(client)


def test_the_page_of_job_types_says_which_of_them_tell_their_outcomes(client: Client) -> None:
    add_job_type("silent.job")
    loud, silent = (client.get(reverse("job-types"), {"type": name}).text for name in ("test.job", "silent.job"))
    assert "sent to other systems" in loud
    assert "sent to other systems" not in silent
