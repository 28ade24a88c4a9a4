"""The counts beside the work list's states."""

import re
from typing import Any

import pytest

from fencewatch.dashboard.pages.work.filters import CONDITIONS
from fencewatch.workitems.queries.work import state_counts
from fencewatch.workitems.states import State
from tests.factories.items import add_job_type, enqueue, guard_off, make_item
from tests.factories.people import add_person, signed_in
from tests.factories.random_fates import fill
from tests.factories.work_list import counts_on

COUNTED = {
    *("stalled", "without_progress", "pending", "retrying"),
    *("unknown", "quarantined", "failed_terminal", "claimed", "queued"),
}
PEND = """
UPDATE work_item SET pending_since = now()
 WHERE operation_id = 'waits-1' OR item_id = (SELECT min(item_id) FROM work_item WHERE state = 'claimed');
UPDATE work_item SET failing_since = now(), failed_with = '-' WHERE operation_id = 'waits-2'
"""


def test_each_count_is_that_of_the_list_with_only_its_state(tenants: tuple[str, str], superuser: Any) -> None:
    omar = add_person("omar", None)
    fill(1, tenants, superuser, omar)
    with guard_off(superuser):
        superuser.execute(PEND)
    (south,) = superuser.execute("SELECT tenant_digest FROM tenant WHERE tenant_id = %s", [tenants[1]]).fetchone()
    everybody, north = signed_in(omar), signed_in(add_person("ada", tenants[0]))
    cases: list[tuple[Any, dict[str, str]]] = [
        *((everybody, kept) for kept in ({}, {"tenant": south.hex()}, {"target": "?"})),
        *((north, kept) for kept in ({"type": "payout.send"}, {"tenant": south.hex()})),
    ]
    for client, kept in cases:
        counts = counts_on(client.get("/work/", kept | {"state": "unknown", "because": "x", "sort": "type"}).text)
        assert set(counts) == COUNTED
        for key, count in counts.items():
            page = client.get("/work/", kept | ({key: "yes"} if key in CONDITIONS else {"state": key})).text
            assert re.findall(r'id="work-title"><span class="figures">(\d+)<', page) == [count], (kept, key)
            assert kept or count != "0", key


def test_a_count_that_stops_says_so_and_a_search_has_none(
    tenants: tuple[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(state_counts, "CAP", 2)
    add_job_type()
    for number in range(3):
        make_item(State.UNKNOWN, tenants[0], f"unknown-{number}")
    for number in range(4):
        enqueue(tenants[0], f"queued-{number}", job_type="a.job" if number < 3 else "z.job")
    client = signed_in(add_person("ada", None))
    assert counts_on(client.get("/work/").text).items() >= {"queued": "2+", "unknown": "3", "claimed": "0"}.items()
    assert set(counts_on(client.get("/work/?type=z.job").text)) == COUNTED - {"queued"}, "its scan ended before them"
    for query in ("worker=w", "error=e", "attempts=1", "begun=yes", "since=2020-01-01"):
        page = client.get(f"/work/?{query}").text
        assert ('id="chip-unknown"' in page, counts_on(page)) == (True, {}), query


def test_a_poll_brings_the_count_of_a_state_that_is_not_listed(tenants: tuple[str, str]) -> None:
    add_job_type()
    client = signed_in(add_person("ada", tenants[0]))
    poll = {"HX-Request": "true", "If-None-Match": client.get("/work/?state=unknown")["ETag"]}
    enqueue(tenants[0])
    assert counts_on(client.get("/work/?state=unknown", headers=poll).text)["queued"] == "1"
