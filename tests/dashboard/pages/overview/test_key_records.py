"""The overview and the pages of waiting items name key records that are about to expire or have expired."""

from typing import Any

import pytest

from tests.factories.items import add_job_type, claim_one, enqueue, let_leases_run_out
from tests.factories.jobs import expire_key_records
from tests.factories.people import add_person, digest_of, signed_in


@pytest.fixture
def north(tenants: tuple[str, str]) -> Any:
    add_job_type()
    add_job_type("test.note", target="A")
    for tenant in tenants:
        enqueue(tenant)
    return signed_in(add_person("ada", tenants[0]))


def overview(client: Any) -> str:
    return " ".join(client.get("/").content.decode().split())


def test_the_overview_says_from_thirty_days_before_what_then_happens_and_who_renews(north: Any, superuser: Any) -> None:
    expire_key_records(superuser, days_ago=-31)
    assert "key record" not in overview(north)
    expire_key_records(superuser, days_ago=-30)
    said = overview(north)
    assert "<strong>test.job</strong>: its key record expires on " in said
    assert "After that, no worker claims its items. Its owner, billing, must renew the record." in said
    assert "set <code>verified_on</code> and <code>expires_on</code>" in said
    assert "test.note" not in said


def test_the_overview_says_afterwards_that_it_is_not_claimed_and_how_many_of_the_readers_items_wait(
    north: Any, superuser: Any
) -> None:
    expire_key_records(superuser)
    said = overview(north)
    assert "<strong>test.job</strong>: its key record expired on " in said
    assert '<a href="/work/?type=test.job&amp;state=queued">1 item</a> waits.' in said


def test_an_items_page_says_why_no_worker_takes_it_and_whose_turn_it_is(
    north: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    runs_by_itself = "A worker will claim it automatically"
    assert runs_by_itself in north.get(f"/work/{digest_of(tenants[0])}/").content.decode()
    expire_key_records(superuser)
    page = north.get(f"/work/{digest_of(tenants[0])}/").content.decode()
    assert "No worker claims it: the key record of its job type expired on " in page
    assert "billing (service owner)" in page
    assert runs_by_itself not in page


def test_a_lapsed_claim_says_why_nobody_takes_it_over(north: Any, tenants: tuple[str, str], superuser: Any) -> None:
    claim_one()
    claim_one()
    let_leases_run_out(superuser)
    expire_key_records(superuser)
    page = north.get(f"/work/{digest_of(tenants[0])}/").content.decode()
    assert "No worker takes it over: the key record of its job type expired on " in page
