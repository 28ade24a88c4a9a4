"""Only a webhook token settles items over HTTP, and it can do nothing else."""

import logging
import re
from uuid import uuid4

import pytest
from django.core.management import CommandError, call_command
from django.db import connections
from django.test import Client

from fencewatch.dashboard.api import webhooks
from fencewatch.workitems import protocol
from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.tenancy import ROLES, add_membership
from fencewatch.workitems.jobs.http import webhook_tokens
from fencewatch.workitems.protocol import Verb, Write
from tests.factories.api_client import Api, api_of, problem
from tests.factories.api_jobs import Shop
from tests.factories.page_forms import text
from tests.factories.payment_provider import act_and_hang_up
from tests.factories.people import add_person, signed_in

SETTLE = "webhooks/settle"
PAID = {"job_type": "shop.pay", "result": "succeeded", "key": "1"}


@pytest.fixture
def shop(own_job_types, bank, superuser, tenants):
    """A job whose item with the key `1` is unknown."""
    made = Shop(bank, superuser, tenants[0])
    made.define()
    made.run(act_and_hang_up)
    return made


def gateway_of(*tenants):
    return Api(webhook_tokens.add(tenant_ids=tenants, job_types=["shop.pay"], label="gateway", days=1).secret)


def test_each_result_has_its_status_and_the_entry_names_the_token(shop, superuser):
    gateway = gateway_of(shop.tenant)
    shop.enqueue("unsent")
    assert [gateway.post(SETTLE, PAID | {"code": "paid"}).json() for _ in range(2)] == [
        {"outcome": "applied", "state": "succeeded"},
        {"outcome": "replay", "state": "succeeded"},
    ]
    assert shop.stands() == ("succeeded", "paid")
    assert gateway.post(SETTLE, PAID | {"key": None, "reference": "re_2"}).json() == {"outcome": "kept", "state": None}
    assert problem(gateway.post(SETTLE, PAID | {"result": "failed"})) == (409, "contradicts")
    assert problem(gateway.post(SETTLE, PAID | {"key": "unsent"})) == (409, "not_sent")
    assert problem(gateway.post(SETTLE, PAID | {"key": "absent"})) == (404, "no_such_item")
    for wrong in (
        {"key": None},
        {"key": "x" * 5000},
        {"reference": "a\nb"},
        {"tenant": "x" * 5000},
        {"result": "queued"},
    ):
        assert problem(gateway.post(SETTLE, PAID | wrong)) == (422, "invalid_request")
    sql = "SELECT entry_id, request_id, software_version FROM audit_entry WHERE verb = 'webhook' ORDER BY 1"
    entry, *details = superuser.execute(sql).fetchone()
    assert all(details)
    assert "webhook token 1" in text(signed_in(add_person("aud", None, role="auditor")).get(f"/audit/{entry}/"))


def test_a_report_stops_the_job_during_its_call_and_waits_for_it_afterwards(shop, superuser):
    gateway = gateway_of(shop.tenant)
    for key in "23":
        shop.enqueue(key)
    calling, running = sorted(
        protocol.claim(job_type="shop.pay", worker="w", limit=2), key=lambda one: one.operation_id
    )
    for claim in (calling, running):
        protocol.begin(claim)
    protocol.write(Write(Verb.PROCEED, running))
    assert [gateway.post(SETTLE, PAID | {"key": key, "result": "failed"}).json() for key in "23"] == [
        {"outcome": "applied", "state": "failed_terminal"},
        {"outcome": "kept", "state": "claimed"},
    ]
    assert protocol.send([Write(Verb.PROCEED, calling)], using="worker") == [None]
    protocol.complete(running, outcome_code="done")
    asked = "SELECT subject FROM audit_entry WHERE outcome_reason = 'contradicts'"
    assert superuser.execute(asked).fetchall() == [({"of": "shop.pay", "token": 1, "webhook": "failed_terminal"},)]


def test_foreign_and_absent_answer_alike(shop, tenants):
    gateway = gateway_of(tenants[1])
    others = ({"tenant": shop.tenant}, {"tenant": "absent"}, {"job_type": "legacy"}, {"job_type": "absent"})
    answers = [gateway.post(SETTLE, PAID | other) for other in others]
    assert {problem(answer) for answer in answers} == {(403, "not_permitted")}
    assert len({answer.content for answer in answers}) == 1
    assert shop.stands()[0] == "unknown"


def test_no_person_settles(shop):
    user = add_person("ada")
    for role in ROLES:
        add_membership(user_id=user.pk, tenant_id=None, role=role)
    assert problem(api_of(user).post(SETTLE, PAID | {"tenant": shop.tenant})) == (401, "invalid_token")
    by_session = signed_in(user).post(f"/api/v1/{SETTLE}", PAID, content_type="application/json")
    assert problem(by_session) == (401, "token_required")
    assert shop.stands()[0] == "unknown"


def test_a_webhook_token_opens_nothing_else(shop, monkeypatch):
    gateway, statuses = gateway_of(shop.tenant), {}
    parts = {"digest": shop.row()["op_digest"].hex(), "batch_id": str(uuid4()), "request_id": str(uuid4())}
    for template, methods in Client().get("/api/v1/openapi.json").json()["paths"].items():
        path = re.sub(r"{(\w+)}", lambda name: parts.get(name[1], "1"), template[1:])
        for method in methods:
            shop.superuser.execute("DELETE FROM sign_in_limit")
            statuses[method, path] = (gateway.get(path) if method == "get" else gateway.post(path, PAID)).status_code
    assert statuses.pop(("post", SETTLE)) == 200
    assert set(statuses.values()) == {401}
    monkeypatch.setenv("FENCEWATCH_TOKEN", gateway.token)
    with pytest.raises(CommandError, match="no longer valid"):
        call_command("work", "list")


def test_a_revoked_token_is_refused_and_each_token_has_its_own_limit(shop, monkeypatch):
    monkeypatch.setattr(webhooks, "PER_MINUTE", 1)
    busy, revoked, calm = (gateway_of(shop.tenant) for _ in range(3))
    webhook_tokens.revoke(webhook_tokens.id_of(revoked.token))
    assert problem(revoked.post(SETTLE, PAID)) == (401, "invalid_token")
    assert [one.post(SETTLE, PAID).status_code for one in (busy, busy, calm)] == [200, 429, 200]


def test_secrets_and_raw_ids_reach_no_statement_log_or_response(shop, superuser, caplog):
    gateway, sent = gateway_of(shop.tenant), []
    shop.enqueue("canary-key")
    shop.run(act_and_hang_up, key="canary-key")
    named = PAID | {"key": "canary-key", "reference": "canary-reference", "tenant": shop.tenant}

    def watch(execute, *statement):
        result = execute(*statement)
        sent.extend(superuser.execute("SELECT query FROM pg_stat_activity WHERE usename = 'fencewatch_web'"))
        return result

    with caplog.at_level(logging.INFO), connections[DASHBOARD].execute_wrapper(watch):
        wrongs = ({}, {"result": "failed"}, {"key": "canary-absent"}, {"job_type": "canary"}, {"reference": "canary\n"})
        answers = [gateway.post(SETTLE, named | wrong) for wrong in wrongs]
    assert [answer.status_code for answer in answers] == [200, 409, 404, 403, 422]
    entries = superuser.execute("SELECT subject FROM audit_entry").fetchall()
    seen = f"{sent} {[answer.content for answer in answers]} {caplog.text} {entries}"
    assert "settle_by_token" in seen
    assert [secret for secret in ("canary", shop.tenant, gateway.token) if secret in seen] == []
