"""The SQL function through which people use verbs calls only verbs, and reads from a form only what a form may hold."""

from typing import Any
from uuid import uuid4

import pytest
from django.db import DatabaseError, DataError

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems.operations.actions import submit_action, submit_item_action
from fencewatch.workitems.states import State
from fencewatch.workitems.verbs import ITEM_VERBS
from tests.factories.actions import WHY, audit_entries, seen
from tests.factories.items import HASH, JOB_TYPE, add_job_type, make_item, row
from tests.factories.people import add_person

FUNCTIONS_OF_PRESSES = "SELECT proname::text FROM pg_proc WHERE 'fencewatch.press'::regtype = ANY (proargtypes)"


def test_the_pages_offer_every_action_about_an_item(superuser: Any) -> None:
    on_item = superuser.execute("SELECT verb FROM fencewatch.verbs() WHERE on_item").fetchall()
    assert tuple(verb for (verb,) in on_item) == ITEM_VERBS


def test_no_function_is_called_that_is_not_an_action(ada: Any, tenants: tuple[str, str], superuser: Any) -> None:
    verbs = {verb for (verb,) in superuser.execute("SELECT verb FROM fencewatch.verbs()").fetchall()}
    functions = {name for (name,) in superuser.execute(FUNCTIONS_OF_PRESSES).fetchall()}
    assert verbs < functions
    for name in (*sorted(functions - verbs), "search", "timeline", "Revoke", 'revoke"', "", None):
        with pytest.raises(DatabaseError, match="there is no such verb"), operator_context(ada.pk, writes=True):
            submit_action(name, reason=WHY, token=uuid4(), using="default")  # type: ignore[arg-type]
    assert superuser.execute("SELECT count(*) FROM audit_entry WHERE actor = %s", [ada.pk]).fetchone() == (0,)


def test_an_item_action_without_an_item_is_refused(tenants: tuple[str, str], superuser: Any) -> None:
    eve = add_person("eve", None, role="operator")
    for verb in ITEM_VERBS:
        with operator_context(eve.pk, writes=True):
            answer = submit_action(verb, subject="operation_id", reason=WHY, token=uuid4(), using="default")
        assert (answer.outcome, answer.because) == ("refused", "no_such_item"), verb


def test_input_with_a_nul_is_refused_before_it_reaches_the_server(ada: Any, tenants: tuple[str, str]) -> None:
    with pytest.raises(DataError, match="cannot contain NUL"), operator_context(ada.pk, writes=True):
        submit_action("replace", inputs={"operation": "order-4711\0"}, reason=WHY, token=uuid4(), using="default")


def test_a_form_cannot_name_a_stored_payload(pia: Any, tenants: tuple[str, str], superuser: Any) -> None:
    """Only an agreement may use the payload that was stored with its request."""
    add_job_type()
    item = make_item(State.QUARANTINED, tenants[0])
    kept = {"operation": "new", "ref": row(tenants[0])["payload_ref"], "hash": HASH.hex()}
    with operator_context(pia.pk, writes=True):
        answer = submit_item_action("replace", item.op_digest, seen(tenants[0]), inputs=kept, using="default")
    assert (answer.outcome, answer.because) == ("refused", "payload_unfit")
    assert [entry[2:4] for entry in audit_entries(superuser, "replace")] == [("refused", "payload_unfit")]
    assert superuser.execute("SELECT count(*) FROM work_item").fetchone() == (1,)


def test_an_item_gives_no_right_over_its_whole_job_type(tenants: tuple[str, str], superuser: Any) -> None:
    """A hold stops every tenant's work, so only a role in all tenants allows it."""
    otto = add_person("otto", tenants[0], role="operator")
    add_job_type()
    item = make_item(State.QUEUED, tenants[0])
    for verb, given in (("hold", {"hours": 4}), ("release_hold", {})):
        with operator_context(otto.pk, writes=True):
            answer = submit_action(
                verb, item=item.op_digest, subject=JOB_TYPE, inputs=given, reason=WHY, token=uuid4(), using="default"
            )
        assert (answer.outcome, answer.because) == ("refused", "not_permitted"), verb
    assert superuser.execute("SELECT count(*) FROM job_type WHERE held_until IS NOT NULL").fetchone() == (0,)


def test_an_item_gives_no_right_over_another_teams_refusals(tenants: tuple[str, str], superuser: Any) -> None:
    pia = add_person("pia", tenants[0], role="approver")
    add_job_type()
    add_job_type("other.job", producer_team="others")
    (team,) = superuser.execute("SELECT producer_team FROM job_type WHERE name = %s", [JOB_TYPE]).fetchone()
    superuser.execute("INSERT INTO team_member (user_id, team) VALUES (%s, %s)", [pia.pk, team])
    superuser.execute("INSERT INTO teams_decide DEFAULT VALUES ON CONFLICT DO NOTHING")
    item = make_item(State.QUEUED, tenants[0])
    (tenant,) = superuser.execute(
        "SELECT encode(tenant_digest, 'hex') FROM tenant WHERE tenant_id = %s", [tenants[0]]
    ).fetchone()
    with operator_context(pia.pk, writes=True):
        answer = submit_action(
            "see_to",
            item=item.op_digest,
            subject="other.job",
            inputs={"tenant": tenant},
            reason="about op-1",
            token=uuid4(),
            using="default",
        )
    assert (answer.outcome, answer.because) == ("refused", "not_your_team")
    assert "op-1" not in str(superuser.execute("SELECT reason FROM audit_text").fetchall())
