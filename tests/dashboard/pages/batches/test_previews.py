"""A preview does not fail for its size on a slow server, and one that fails for another cause keeps its selection."""

import re
from collections import defaultdict

import pytest

from fencewatch.dashboard.people import access
from fencewatch.dashboard.services import batches as service
from fencewatch.workitems.db.statements import execute, fetch_value
from fencewatch.workitems.operations import batches as operations
from fencewatch.workitems.states import State
from tests.factories.batches import preview, run
from tests.factories.items import add_job_type, make_item
from tests.factories.people import add_person, signed_in

SLOW_FORECAST = """
CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_sleep(1); RETURN NEW; END $$;
CREATE TRIGGER slow BEFORE UPDATE ON batch_item FOR EACH ROW WHEN (NEW.place = 1) EXECUTE FUNCTION slow()
"""
SIZES = "SELECT b.items, count(i.forecast) FROM batch b JOIN batch_item i USING (batch_id) GROUP BY b.batch_id"


@pytest.fixture
def ada(tenants):
    return add_person("ada", tenants[0])


@pytest.fixture
def digests(tenants):
    add_job_type(settle_seconds=0)
    return [make_item(State.UNKNOWN, tenants[0], f"op-{number}").op_digest for number in range(5)]


def test_a_slow_server_leaves_the_rest_of_the_forecast_to_the_keeper(ada, digests, superuser):
    superuser.execute(SLOW_FORECAST)
    try:
        preview(ada, "redrive", digests)
    finally:
        superuser.execute("DROP FUNCTION slow CASCADE")
    assert superuser.execute(SIZES).fetchall() == [(5, 1)]
    run(superuser=superuser)
    assert superuser.execute(SIZES).fetchall() == [(5, 5)]


def test_a_selection_that_outlasts_the_signed_context_is_added_whole(ada, digests, superuser, monkeypatch):
    def run_and_expire(statement, *given, **more):
        result = fetch_value(statement, *given, **more)
        if "add_to_batch" in statement:
            execute("SET LOCAL fencewatch.context = ''", using="default")
        return result

    monkeypatch.setattr(operations, "STEP", 3)
    monkeypatch.setattr(operations, "ADDED_AT_ONCE", 2)
    monkeypatch.setattr(operations, "fetch_value", run_and_expire)
    assert signed_in(ada).post("/batches/new/", {"verb": "redrive", "state": "unknown"}).status_code == 303
    assert superuser.execute(SIZES).fetchall() == [(5, 5)]


@pytest.mark.parametrize("error", [access.TooSlow, access.Busy])
def test_try_again_sends_the_same_selection(ada, digests, superuser, monkeypatch, error):
    def fail(*_):
        raise error

    client, ticked = signed_in(ada), [digest.hex() for digest in digests[:2]]
    with monkeypatch.context() as patch:
        patch.setattr(service, "create", fail)
        answer = client.post("/batches/new/", {"verb": "redrive", "state": "unknown", "item": ticked})
    assert answer.status_code == 503
    assert client.post("/batches/new/", fields_of(answer.text)).status_code == 303
    assert {bytes(one).hex() for (one,) in superuser.execute("SELECT op_digest FROM batch_item")} == set(ticked)


def fields_of(page):
    form = re.search(r'<form method="post" action="/batches/new/"(.*?)>Try again</button>', page)[1]
    fields = defaultdict(list)
    for name, value in re.findall(r'name="(\w+)" value="([^"]*)"', form):
        fields[name].append(value)
    return fields
