"""Each declared filter selects the same items on the page, in the API and on the command line, also for a batch."""

import io
import json
import re
from typing import Any
from urllib.parse import urlencode

import pytest
from django.core.management import call_command
from django.http import QueryDict

from fencewatch.dashboard.services.filters import filters_in
from fencewatch.workitems import protocol
from fencewatch.workitems.queries.common.filter_row import Filter
from fencewatch.workitems.queries.common.scope import FILTERS
from fencewatch.workitems.states import State
from tests.factories.api_client import api_of
from tests.factories.items import add_job_type, claim_one, enqueue, guard_off, make_item, quarantine
from tests.factories.people import add_person, signed_in

OPEN = {"lapsed", "idle", "begun", "quarantined", "old", "pending", "retrying"}
# For each filter: a value, and the items that it selects. Values in braces are read from the database.
CASES: dict[str, tuple[str, set[str]]] = {
    "state": ("unknown", {"begun", "old"}),
    "stalled": ("yes", {"lapsed", "idle"}),
    "without_progress": ("yes", {"idle"}),
    "pending": ("yes", {"pending"}),
    "retrying": ("yes", {"retrying"}),
    "dead": ("yes", {"old"}),
    "closed": ("yes", {"closed"}),
    "begun": ("no", OPEN - {"begun"}),
    "type": ("other.job", {"old"}),
    "because": ("reset", {"begun"}),
    "fault": ("{fault}", {"quarantined"}),
    "target": ("B", {"old"}),
    "tenant": ("{tenant}", {"old"}),
    "hours": ("24", {"done"}),
    "worker": ("web-2/1/bbbb", {"begun"}),
    "since": ("2021-01-01T00:00:00Z", OPEN - {"old"} | {"closed", "done"}),
    "until": ("2021-01-01T00:00:00Z", {"old"}),
    "event": ("quarantine", {"quarantined"}),
    "error": ("RESET", {"begun"}),
    "attempts": ("2", {"old"}),
}
CHANGES = {
    "lapsed": "lease_expires_at = now() - interval '1 minute'",
    "idle": "progress_at = now() - interval '30 days', lease_expires_at = now() + interval '1 day'",
    "closed": "closed = true",
    "done": "updated_at = now() - interval '2 hours'",
    "old": "attempts = 2, enqueued_at = '2020-01-01', claimed_at = '2020-01-01', updated_at = '2020-01-02',"
    " outcome_code = 'gave_up'",
    "retrying": "failing_since = now(), failed_with = '-'",
    "pending": "pending_since = now()",
}


@pytest.fixture
def names(people: tuple[str, str], superuser: Any) -> dict[str, str]:
    """Items that each filter divides in its own way. Returns their operation ids by the first 20 digits of the digest."""
    for name, state in (("lapsed", State.CLAIMED), ("idle", State.CLAIMED), ("closed", State.UNKNOWN)):
        make_item(state, people[0], name)
    make_item(State.SUCCEEDED, people[0], "done")
    make_item(State.UNKNOWN, people[1], "old", job_type=add_job_type("other.job", target="B"))
    quarantine(people[0], "quarantined")
    enqueue(people[0], "begun")
    protocol.begin(claim := claim_one("web-2/1/bbbb"))
    protocol.park(claim, outcome_code="reset")
    enqueue(people[0], "pending")
    enqueue(people[0], "retrying")
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET lease_expires_at = now() + interval '1 day' WHERE state = 'claimed'")
        for name, change in CHANGES.items():
            superuser.execute(f"UPDATE work_item SET {change} WHERE operation_id = %s", [name])
    return dict(superuser.execute("SELECT left(encode(op_digest, 'hex'), 20), operation_id FROM work_item"))


@pytest.mark.parametrize("one", FILTERS.values(), ids=lambda one: one.name)
def test_every_front_end_selects_the_same_items(
    one: Filter, names: dict[str, str], people: tuple[str, str], superuser: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    text, expected = CASES[one.name]
    fault, tenant = superuser.execute(
        "SELECT max(fault), max(encode(tenant_digest, 'hex')) FILTER (WHERE operation_id = 'old') FROM work_item"
    ).fetchone()
    text = text.format(fault=fault, tenant=tenant)
    state = {"state": ["succeeded"]} if one.name == "hours" else {}  # it affects no other state
    query = state | {one.name: [text]}
    is_number = one.kind == "count" or one.convert is int
    value = text == "yes" if one.kind in ("switch", "yes_no") else int(text) if is_number else text
    members = state | {one.name: [value] if one.several else value}
    flags = [one.flag.split()[0], *([] if one.kind == "switch" else [text])] if one.flag else []
    user = add_person("olga", *people)
    browser, api = signed_in(user), api_of(user)
    monkeypatch.setenv("FENCEWATCH_TOKEN", api.token)

    def run(*arguments: str) -> Any:
        call_command(*arguments, *flags, "--json", stdout=(out := io.StringIO()))
        return json.loads(out.getvalue())

    page = browser.get("/work/", query).text
    assert {names[start] for start in re.findall(r'<tr id="w-(\w+)"', page)} == expected
    assert (f'id="id_{one.name}"' in page) == bool(one.label)
    for listed in (api.get("items", **members).json(), *([run("work", "list")] if flags else [])):
        assert {names[item["digest"][:20]] for item in listed["items"]} == expected
        assert listed["count"] == len(expected)

    assert browser.post("/batches/new/", query | {"verb": "redrive"}).status_code == 303
    assert api.post("batches", {"verb": "redrive", "filter": members}).status_code == 200
    by_command = bool(flags) and one.name not in ("pending", "closed")
    if by_command:
        run("batch", "new", "redrive")
    batches = superuser.execute(
        "SELECT chosen_by ->> 'query', array_agg(operation_id) FROM batch JOIN batch_item USING (batch_id)"
        " JOIN work_item USING (op_digest) GROUP BY batch_id, 1"
    )
    stored = (urlencode(query, doseq=True), expected)
    assert [(chosen, set(items)) for chosen, items in batches] == [stored] * (2 + by_command)


@pytest.mark.parametrize(
    ("query", "name"), [("", "a7f8c04c81f56adc"), ("state=unknown&worker=a&sort=type", "b5226c2678d9b01f")]
)
def test_a_new_filter_leaves_the_cursors_of_old_links_valid(query: str, name: str) -> None:
    assert filters_in(QueryDict(query)).name == name
