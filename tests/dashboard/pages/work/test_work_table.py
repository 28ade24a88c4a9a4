"""The list of work as a table."""

import re
from typing import Any

import pytest

from fencewatch.dashboard.pages.work.table import WorkTable, _column
from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems.db.statements import fetch_all
from fencewatch.workitems.db.tenancy import label_tenant
from fencewatch.workitems.queries.common.scope import Filters
from fencewatch.workitems.queries.work.lists import read_items
from fencewatch.workitems.states import State
from tests.factories.actions import act_on
from tests.factories.items import JOB_TYPE, add_job_type, enqueue, guard_off, make_item
from tests.factories.people import add_person, signed_in
from tests.factories.work_list import alike_on, rows_on


class WithStoredColumns(WorkTable):
    """The table with two more columns, each of which takes one line."""

    max_attempts = _column("Most attempts")
    claimed_at = _column("Claimed")


def test_a_column_of_the_work_table_needs_one_line_in_the_list(tenants: tuple[str, str]) -> None:
    add_job_type(max_attempts=7, attempts_ceiling=7)
    enqueue(tenants[0])
    with operator_context(add_person("ada", tenants[0]).pk) as person:
        page = read_items(person.scope, Filters())
        table = WithStoredColumns(page, many_tenants=False)
    assert '<td class="c-max_attempts">7</td><td class="c-claimed_at">–</td>' in table.body()


def test_every_cell_escapes_the_texts_of_other_programs(tenants: tuple[str, str], superuser: Any) -> None:
    hostile = '"><i>'
    add_job_type(owner=hostile, producer_team=hostile, system_owner=hostile)
    label_tenant(tenant_id=tenants[0], label=hostile)
    for state in sorted(State, key=lambda state: state is State.QUEUED):
        make_item(state, tenants[0], state)
    enqueue(tenants[0], "unregistered")
    superuser.execute("UPDATE job_type SET held_until = now() + '1 hour', held_reason = %s", [hostile])
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET outcome_code = %s, fault = %s", [hostile, hostile])
        superuser.execute("UPDATE work_item SET job_type = %s WHERE operation_id = 'unregistered'", [hostile])
    page = signed_in(add_person("ada", None)).get("/work/", {"state": list(State)}).text
    assert page.count("<tr id=") == len(State) + 1
    assert "&quot;&gt;&lt;i&gt;" in page
    assert "<i>" not in page


def headers(page: str) -> set[str]:
    return set(re.findall(r'<th scope="col" class="c-(\w+)"', page))


def suggested(page: str) -> str:
    """The value of the option that a browser chooses for a batch."""
    options = re.findall(r'<option value="(\w*)"( selected)?>', page.partition('id="many-verb"')[2])
    return str(max(options, key=lambda option: option[1])[0])


def test_what_all_rows_share_is_said_once_and_still_sorts(tenants: tuple[str, str]) -> None:
    add_job_type()
    client = signed_in(add_person("ada", None))
    for number in range(3):
        make_item(State.UNKNOWN, tenants[number % 2], f"op-{number}")
    few = client.get("/work/").text
    assert (alike_on(few), {"type", "step"} <= headers(few)) == ({}, True)

    make_item(State.UNKNOWN, tenants[0], "op-3")
    page = client.get("/work/").text
    assert headers(page) - {"began"} == {"pick", "state", "item", "tenant", "age"}
    assert set(alike_on(page)) >= {"type", "situation", "effect", "step", "worker", "attempts"}
    assert ("All 4 shown" in page, page.count(alike_on(page)["effect"]), "On-call" in page) == (True, 1, False)
    assert [row["type"].partition(" <")[0] for row in rows_on(page)] == [JOB_TYPE] * 4
    assert page.count('data-step="reconcile"') == 4
    assert 'id="sort-type" href="?sort=type"' in page

    by_type = client.get("/work/?sort=-type").text
    assert ("type" in headers(by_type), "type" in alike_on(by_type)) == (True, False)


def test_a_poll_brings_a_new_step_and_the_batch_follows_the_steps(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type()
    claim, ada = make_item(State.UNKNOWN, tenants[0]), add_person("ada", None)
    assert act_on(ada, "reconcile", claim).outcome == "applied"
    client = signed_in(ada)
    before = client.get("/work/")
    assert [row["step"] for row in rows_on(before.text)] == ['<span class="quiet">Wait for the lookup</span>']
    assert suggested(before.text) == ""
    superuser.execute("UPDATE reconcile_run SET expires_at = now()")  # the item itself stays as it is
    after = client.get("/work/", headers={"HX-Request": "true", "If-None-Match": before["ETag"]}).text
    assert [row["step"] for row in rows_on(after)] == ['<span class="to-do">Reconcile</span>']
    assert suggested(after) == "reconcile"


def test_a_list_whose_steps_take_too_long_shows_its_items_and_says_so(
    tenants: tuple[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    add_job_type()
    make_item(State.UNKNOWN, tenants[0])
    slow = "SET LOCAL statement_timeout = 1; SELECT pg_sleep(60)"
    monkeypatch.setattr(
        "fencewatch.dashboard.pages.work.listing.next_steps", lambda _: fetch_all(slow, using="default")
    )
    page = signed_in(add_person("ada", None)).get("/work/").text
    assert "does not show <strong>the next steps</strong>" in page
    assert [("step" in row, "item" in row) for row in rows_on(page)] == [(False, True)]
