"""Actions on items through the HTTP API, compared with the same actions on the pages."""

import html
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from django.db import connections

from fencewatch.dashboard.pages.common.action_forms import token_for
from fencewatch.workitems.db.tenancy import add_membership
from fencewatch.workitems.states import State
from fencewatch.workitems.verbs import ITEM_VERBS, VERBS
from tests.factories.actions import WHY
from tests.factories.api_client import Api, api_of, problem
from tests.factories.api_items import body_for, ready_for
from tests.factories.items import add_job_type, make_item, row
from tests.factories.page_forms import press
from tests.factories.people import add_person, signed_in

OF_OWN_QUEUE = [verb for verb in ITEM_VERBS if not VERBS[verb].needs_mirror]
_ENTRIES = """
SELECT e.actor, e.verb, e.outcome, e.outcome_reason, e.state_before, e.state_after, e.fence_before, e.fence_after,
       ARRAY(SELECT jsonb_object_keys(e.subject - 'by_token')), t.reason, t.evidence
  FROM audit_entry e LEFT JOIN audit_text t USING (entry_id) WHERE e.op_digest = %s ORDER BY entry_id
"""


@pytest.fixture
def olga(tenants: tuple[str, str]) -> Any:
    """A user who may do everything to the items of the first tenant."""
    add_job_type(settle_seconds=0)
    user = add_person("olga", tenants[0])
    add_membership(user_id=user.pk, tenant_id=tenants[0], role="approver")
    return user


@pytest.mark.parametrize("verb", OF_OWN_QUEUE)
def test_the_api_and_the_page_answer_and_audit_alike(
    verb: str, olga: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    viewer = add_person("vera", tenants[0], role="viewer")
    on_page, by_api = (ready_for(verb, olga, tenants[0], operation) for operation in ("op-1", "op-2"))
    trials = [
        (viewer, {}, (403, "not_permitted")),
        (olga, {"reason": " "}, (422, "reason_missing")),
        (olga, {"reason": "x" * 2001}, (422, "reason_missing")),
        *([] if verb == "reveal" else [(olga, {"fence": "7"}, (409, "changed_meanwhile"))]),
        *([(olga, {"verdict": "perhaps"}, (422, "no_such_verdict"))] if verb == "verdict" else []),
        *([(olga, {"payload": "{"}, (422, "payload_unfit"))] if verb == "replace" else []),
        *([(olga, {"field": "password"}, (422, "no_such_field"))] if verb == "reveal" else []),
        (olga, {}, None),
    ]
    for user, changes, refusal in trials:
        api = api_of(user)
        form = api.seen(on_page) | changes
        form["token"] = token_for(user.pk, verb, on_page, form["state"], int(form["fence"]))
        page = press(signed_in(user), on_page, verb, form, **changes)
        answer = api.post(f"items/{by_api}/{verb.replace('_', '-')}", body_for(verb, api, by_api, **changes))
        if refusal is None:
            assert (answer.status_code, page.status_code) == (200, 200 if verb == "reveal" else 303), answer.content
            continue
        assert problem(answer) == refusal
        assert page.status_code == answer.status_code
        said = answer.json()["detail"]
        if refusal[1] == "payload_unfit":  # the editor lists the faults below the text, without the frame around them
            said = said.removeprefix("Invalid payload. ").removesuffix(". Correct it and send it again.")
        assert refusal[0] == 409 or said in html.unescape(page.content.decode())
    entries = [superuser.execute(_ENTRIES, [bytes.fromhex(digest)]).fetchall() for digest in (on_page, by_api)]
    assert entries[0] == entries[1]
    assert len([entry for entry in entries[1] if entry[1] == verb]) >= len(trials)
    rows = [row(tenants[0], operation) for operation in ("op-1", "op-2")]
    assert len({(one["state"], one["fence"], one["outcome_code"], one["max_attempts"]) for one in rows}) == 1


@pytest.mark.parametrize("verb", [verb for verb in OF_OWN_QUEUE if verb != "reveal"])
def test_a_repeat_does_not_act_again(verb: str, olga: Any, tenants: tuple[str, str], superuser: Any) -> None:
    api, digest = api_of(olga), ready_for(verb, olga, tenants[0], "op-1")
    path, body = f"items/{digest}/{verb.replace('_', '-')}", body_for(verb, api, digest)
    first = api.post(path, body, key="first").json()
    after = row(tenants[0])
    assert first == {"outcome": "applied", "state": after["state"], "fence": str(after["fence"]), "repeated": False}
    assert api.post(path, body, key="first").json() == first | {"repeated": True}
    assert problem(api.post(path, body | {"reason": "another"}, key="first")) == (409, "token_reused")
    for again in (api.post(path, body), api.post(path, body, key="second")):
        assert problem(again) == ((422, "check_runs") if verb == "check" else (409, "changed_meanwhile"))
        assert (again.json()["state"], again.json()["fence"]) == (first["state"], first["fence"])
    assert row(tenants[0]) == after
    applied = "SELECT count(*) FROM audit_entry WHERE verb = %s AND outcome = 'applied' AND op_digest = %s"
    assert superuser.execute(applied, [verb, bytes.fromhex(digest)]).fetchone() == (1,)


def test_a_key_belongs_to_its_user_and_keeps_a_refusal(olga: Any, tenants: tuple[str, str]) -> None:
    digest = ready_for("revoke", olga, tenants[0], "op-1")
    api, other, path = api_of(olga), api_of(add_person("otto", tenants[0])), f"items/{digest}/revoke"
    refused = [api.post(path, api.seen(digest, reason=""), key="1") for _ in range(2)]
    assert [(one.json()["code"], one.json()["repeated"]) for one in refused] == [
        ("reason_missing", False),
        ("reason_missing", True),
    ]
    assert problem(api.post(path, api.seen(digest), key="x" * 256)) == (422, "invalid_request")
    assert other.post(path, api.seen(digest), key="1").json()["outcome"] == "applied"


def test_concurrent_repeats_act_once(olga: Any, tenants: tuple[str, str]) -> None:
    api, digest = api_of(olga), ready_for("revoke", olga, tenants[0], "op-1")
    body = api.seen(digest)

    def send(_: int) -> bool:
        try:
            return bool(Api(api.token).post(f"items/{digest}/revoke", body, key="once").json()["repeated"])
        finally:
            connections.close_all()

    with ThreadPoolExecutor(3) as pool:
        assert sorted(pool.map(send, range(3))) == [False, True, True]


def test_foreign_and_absent_items_answer_alike(olga: Any, tenants: tuple[str, str]) -> None:
    api, own = api_of(olga), ready_for("revoke", olga, tenants[0], "op-1")
    foreign = make_item(State.CLAIMED, tenants[1]).op_digest.hex()
    bodies = {verb.replace("_", "-"): body_for(verb, api, own) for verb in ITEM_VERBS} | {
        "close-double": api.seen(own) | {"effects": 2}
    }
    for verb, body in bodies.items():
        one, other = (api.post(f"items/{digest}/{verb}", body) for digest in (foreign, "0" * 64))
        assert problem(one) == (404, "no_such_item")
        assert (one.content, dict(one.headers)) == (other.content, dict(other.headers))


def test_reveal_gives_the_real_id_and_the_whole_payload(olga: Any, tenants: tuple[str, str], superuser: Any) -> None:
    api, digest = api_of(olga), ready_for("replace", olga, tenants[0], "op-1")
    payload = '{"note": "' + "é" * 60_000 + '"}'
    body = api.seen(digest) | {"payload": payload, "operation": "order-4711"}
    assert api.post(f"items/{digest}/replace", body).status_code == 200
    new = api.get(f"items/{digest}").json()["replaced_by"]
    for field, value in {"operation_id": "order-4711", "payload": payload}.items():
        assert api.post(f"items/{new}/reveal", {"field": field, "reason": WHY}).json() == {
            "field": field,
            "value": value,
        }
    assert superuser.execute("SELECT count(*) FROM audit_entry WHERE verb = 'reveal'").fetchone() == (2,)


def test_a_double_effect_is_closed_only_as_it_was_seen(olga: Any, tenants: tuple[str, str], superuser: Any) -> None:
    api, digest = api_of(olga), make_item(State.SUCCEEDED, tenants[0]).op_digest.hex()
    superuser.execute(
        "INSERT INTO double_effect (op_digest, tenant_digest, job_type, effects)"
        " SELECT op_digest, tenant_digest, job_type, 3 FROM work_item"
    )
    path, effects = f"items/{digest}/close-double", api.get(f"items/{digest}").json()["effects"]
    assert problem(api.post(path, api.seen(digest) | {"effects": effects - 1})) == (409, "more_effects")
    assert api.post(path, api.seen(digest) | {"effects": effects}).status_code == 200
    assert api.get(f"items/{digest}").json()["double_effect_is_open"] is False


def test_a_locked_item_can_be_tried_again_with_the_same_key(
    olga: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    api, digest = api_of(olga), ready_for("revoke", olga, tenants[0], "op-1")
    path, body = f"items/{digest}/revoke", api.seen(digest)
    superuser.execute("ALTER FUNCTION fencewatch.act SET lock_timeout = '10ms'")
    with superuser.transaction():
        superuser.execute("SELECT FROM work_item FOR UPDATE")
        busy = api.post(path, body, key="1")
    assert (*problem(busy), busy["Retry-After"]) == (503, "locked", "2")
    assert api.post(path, body, key="1").json()["repeated"] is False


def test_an_action_wakes_those_who_follow_up(
    olga: Any, tenants: tuple[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    woken: list[str] = []
    monkeypatch.setattr("fencewatch.dashboard.services.actions.ask_on_commit", lambda: woken.append("reconcilers"))
    api, digest = api_of(olga), ready_for("reconcile", olga, tenants[0], "op-1")
    api.post(f"items/{digest}/reconcile", api.seen(digest, reason=""))
    assert woken == []
    api.post(f"items/{digest}/reconcile", api.seen(digest))
    assert woken == ["reconcilers"]


_WITH_A_NEW_VERB = """
import json, django
from fencewatch.workitems import verbs
from fencewatch.workitems.verbs.row import Choice, Option, Verb
speed = Choice(name="speed", label="Speed", required=True, options=(Option(value="fast", text="Fast"),))
verbs.ON_ITEMS += (Verb(code="hurry_up", button="Hurry", does="runs it sooner", done="Hurried", inputs=(speed,)),)
django.setup()
from django.urls import reverse
print(reverse("api-item-hurry-up", args=["0" * 64]))
from fencewatch.dashboard.api.openapi import document
print(json.dumps(document()["components"]["schemas"]["HurryUp"], sort_keys=True))
"""


@pytest.mark.programs
def test_a_new_action_gets_its_endpoint_and_schema(database: Any) -> None:
    environment = database.environment | {"DJANGO_SETTINGS_MODULE": "fencewatch.dashboard.settings"}
    ran = subprocess.run(
        [sys.executable, "-c", _WITH_A_NEW_VERB], env=environment, capture_output=True, text=True, check=False
    )
    assert ran.returncode == 0, ran.stderr
    path, schema = ran.stdout.splitlines()[-2:]
    assert path == f"/api/v1/items/{'0' * 64}/hurry-up"
    assert '"required": ["state", "fence", "reason", "speed"]' in schema
    assert '"enum": ["fast"]' in schema
