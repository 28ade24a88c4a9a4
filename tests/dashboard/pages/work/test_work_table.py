"""The list of work as a table."""

from typing import Any

from fencewatch.dashboard.pages.work.table import WorkTable, _column
from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems.db.tenancy import label_tenant
from fencewatch.workitems.queries.common.scope import Filters
from fencewatch.workitems.queries.work.lists import read_items
from fencewatch.workitems.states import State
from tests.factories.items import add_job_type, enqueue, guard_off, make_item
from tests.factories.people import add_person, signed_in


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
