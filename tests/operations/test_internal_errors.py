"""An action that fails for no known reason says that this is Fencewatch's fault, and logs an error."""

import logging

import pytest

from fencewatch.workitems import protocol
from fencewatch.workitems.states import State
from tests.factories import batches, second_person
from tests.factories.actions import act_on
from tests.factories.items import JOB_TYPE, add_job_type, make_item, row
from tests.factories.pauses import pause
from tests.factories.people import add_person

RAISES = "RAISE EXCEPTION 'a planted rule' USING ERRCODE = 'FW002'"


@pytest.fixture
def plant(superuser):
    """Plants a trigger that stops each update of a table, and for which there is no refusal code."""

    def plant(table, body=RAISES):
        superuser.execute(f"CREATE FUNCTION planted() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN {body}; END $$")
        superuser.execute(f"CREATE TRIGGER planted BEFORE UPDATE ON {table} FOR EACH ROW EXECUTE FUNCTION planted()")

    yield plant
    superuser.execute("DROP FUNCTION IF EXISTS planted CASCADE")


def errors(caplog):
    return [record.getMessage() for record in caplog.records if record.levelno == logging.ERROR]


@pytest.mark.parametrize("verb", ["revoke", "abandon"])
@pytest.mark.parametrize(("body", "cause"), [(RAISES, "a planted rule"), ("RETURN NULL", "it changed no row")])
def test_an_action_on_an_unchanged_item_is_not_called_stale(ada, tenants, superuser, plant, caplog, verb, body, cause):
    add_job_type()
    protocol.begin(make_item(State.CLAIMED, tenants[0], "bystander"))
    claim = make_item(State.CLAIMED, tenants[0])
    plant("work_item", body)
    result = act_on(ada, verb, claim)
    assert (result.outcome, result.because, row(tenants[0])["state"]) == ("refused", "action_failed", "claimed")
    assert errors(caplog) == [f"the action {verb} failed for no known reason: {cause}"]
    entries = superuser.execute("SELECT outcome, outcome_reason FROM audit_entry WHERE verb = %s", [verb])
    assert entries.fetchall() == [("refused", "action_failed")]


def test_a_refusal_with_a_reason_is_no_error(ada, tenants, caplog):
    add_job_type()
    result = act_on(ada, "revoke", make_item(State.QUEUED, tenants[0]))
    assert (result.outcome, errors(caplog)) == ("refused", [])


def test_an_action_on_a_job_type_reports_a_broken_rule(tenants, plant, caplog):
    add_job_type()
    plant("job_type")
    assert pause(add_person("olga", None), None, JOB_TYPE).because == "action_failed"
    assert errors(caplog) == ["the action hold failed for no known reason: a planted rule"]


def test_a_request_stays_open_after_an_internal_error(ada, tenants, superuser, plant, caplog):
    add_job_type(second_person=["revoke"])
    make_item(State.CLAIMED, tenants[0])
    request, ben = second_person.request_verb(ada, "revoke", tenants[0]), add_person("ben", tenants[0])
    plant("work_item")
    assert second_person.decide(ben, request).because == "action_failed"
    assert len(errors(caplog)) == 1
    superuser.execute("DROP FUNCTION planted CASCADE")
    assert second_person.decide(ben, request).outcome == "applied"


def test_the_keeper_logs_an_internal_error_of_a_batch(ada, tenants, superuser, plant, caplog):
    add_job_type()
    batch = batches.preview(ada, "revoke", [make_item(State.CLAIMED, tenants[0]).op_digest])
    batches.start(ada, batch)
    plant("work_item")
    batches.run(superuser=superuser)
    assert batches.results(superuser, batch) == [("refused", "action_failed")]
    assert errors(caplog) == ["the action revoke failed for no known reason: a planted rule"]
