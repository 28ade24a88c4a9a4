"""The page of an item that existed before its adoption."""

import psycopg
import pytest
from django.conf import settings
from django.urls import reverse

from fencewatch.workitems.db.tenancy import install_context_key
from fencewatch.workitems.onboarding import adoption
from tests.factories.old_database import CLAIM, MakeOld, Old
from tests.factories.people import add_person, digest_of, signed_in


@pytest.fixture
def adopted(make_old: MakeOld) -> Old:
    old = make_old(40)
    old.run_printed_scripts()
    adoption.adopt(workers=[old.role], say=lambda line: None)
    install_context_key(key=settings.CONTEXT_KEY)
    return old


def test_the_page_says_that_the_history_before_the_adoption_is_not_on_record(adopted: Old) -> None:
    person = signed_in(add_person("ada", None))

    def page(operation_id: str) -> str:
        return person.get(reverse("item", args=[digest_of("tenant-0", operation_id)])).content.decode()

    never_claimed, claimed_twice = page("op-1"), page("op-2")
    assert "or earlier" in never_claimed
    assert "The earlier history is not there. The item comes from an adopted table" in never_claimed
    assert "not there: 2 attempts." in claimed_twice
    assert "No worker has claimed this item" not in claimed_twice
    assert "May have acted: a worker of another program had it" in claimed_twice

    assert "gone" in page("op-7")  # the worker whose claim a sweep ended before the adoption

    with psycopg.connect(adopted.address, autocommit=True) as worker:
        worker.execute(
            "INSERT INTO work_item (tenant_id, operation_id, payload_hash, payload_ref)"
            " VALUES ('tenant-0', 'live-1', 'x', 'x')"
        )
        assert "No worker has claimed this item" in page("live-1")
        assert worker.execute(CLAIM, {"worker": "old-1"}).fetchone() is not None
    fresh = page("live-1")
    assert "or earlier" not in fresh
    assert "The earlier history is not there" not in fresh
    assert "old-1" in fresh
