"""The page of an item that existed before its adoption."""

import re

import psycopg
import pytest
from django.conf import settings
from django.urls import reverse

from fencewatch.workitems.db.tenancy import install_context_key
from fencewatch.workitems.features import adoption
from fencewatch.workitems.states import State
from tests.factories.old_database import CLAIM, MakeOld, Old
from tests.factories.page_forms import text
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
    assert "May have acted: a worker of another program had it" in claimed_twice

    assert "gone" in page("op-7")  # the worker whose claim a sweep ended before the adoption

    with psycopg.connect(adopted.address, autocommit=True) as worker:
        worker.execute(
            "INSERT INTO work_item (tenant_id, operation_id, payload_hash, payload_ref)"
            " VALUES ('tenant-0', 'live-1', 'x', 'x')"
        )
        assert "Has not acted" in page("live-1")
        assert worker.execute(CLAIM, {"worker": "old-1"}).fetchone() is not None
    fresh = page("live-1")
    assert "or earlier" not in fresh
    assert "The earlier history is not there" not in fresh
    assert "old-1" in fresh


def test_the_history_shows_only_the_changes_of_state_that_the_adoption_made(make_old: MakeOld) -> None:
    old = make_old(20)
    states = "SELECT operation_id, state FROM public.work_item"
    with psycopg.connect(old.address, autocommit=True) as worker:
        for number, state in enumerate(State):  # each with the lease that its last worker left behind
            worker.execute(
                "UPDATE work_item SET state = %s, lease_owner = 'gone', lease_expires_at = now()"
                " WHERE operation_id = %s",
                [state.value, f"op-{14 + number}"],
            )
        worker.execute("UPDATE work_item SET updated_at = now() - interval '1 hour'")  # so that Reconcile is offered
        before = dict(worker.execute(states).fetchall())
        old.run_printed_scripts()
        adoption.adopt(workers=[old.role], say=lambda line: None)
        after = dict(worker.execute(states).fetchall())
    install_context_key(key=settings.CONTEXT_KEY)
    person = signed_in(add_person("ada", None))

    pages = {name: person.get(reverse("item", args=[digest_of("tenant-0", name)])) for name in before}
    shown = {name: re.findall(r"(\w+) → (\w+)", text(page).lower()) for name, page in pages.items()}
    changed = {name: [(before[name], after[name])] for name in before if before[name] != after[name]}
    assert {name: arrows for name, arrows in shown.items() if arrows} == changed
    assert sorted(changed) == ["op-3", "op-6"]
    assert "The last one was gone" in text(pages["op-7"])


def test_a_claim_from_before_the_adoption_is_not_denied_when_it_ends_in_quarantine(adopted: Old) -> None:
    with psycopg.connect(adopted.address, autocommit=True) as worker:
        worker.execute("UPDATE work_item SET state = 'quarantined' WHERE operation_id = 'op-5'")
    page = text(signed_in(add_person("ada", None)).get(reverse("item", args=[digest_of("tenant-0", "op-5")])))
    assert "Has not acted" not in page
    assert "not there: 5 attempts." in page
