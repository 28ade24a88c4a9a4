"""The database checks a webhook token, and then settles as `Job.settle` does."""

import io
import json

import pytest
from django.core.management import CommandError, call_command
from django.db import ProgrammingError

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_row
from fencewatch.workitems.jobs.http import webhook_tokens
from tests.factories.items import JOB_TYPE, add_job_type
from tests.factories.payment_provider import act_and_hang_up, answer
from tests.factories.people import add_person
from tests.factories.releases import Release

PENDING = answer(200, {"id": "re_1", "status": "pending"})
BY_TOKEN = "SELECT because FROM fencewatch.settle_by_token(%s, %s, 'shop.pay', '1', NULL, 'succeeded', 'paid')"


def token_for(*tenants, job_types=("shop.pay",)):
    return webhook_tokens.add(tenant_ids=tenants, job_types=job_types, label="gateway", days=1)


def settle(token, result="succeeded", *, job_type="shop.pay", key=None, reference=None, tenant=None):
    return webhook_tokens.settle(token.secret, job_type, result, key=key, reference=reference, tenant=tenant, code=None)


def entries(superuser):
    sql = "SELECT outcome, outcome_reason, subject, actor FROM audit_entry WHERE verb = 'webhook' ORDER BY entry_id"
    return superuser.execute(sql).fetchall()


def command(*words):
    call_command("webhook_token", *words, stdout=(output := io.StringIO()))
    return output.getvalue()


@pytest.mark.parametrize("is_suspended", [False, True])
def test_the_results_and_entries_are_those_of_the_python_function_and_name_the_token(shop, superuser, is_suspended):
    shop.define()
    shop.run(act_and_hang_up)
    shop.enqueue("2")
    shop.run(act_and_hang_up, key="2")
    shop.enqueue("unsent")
    token = token_for(shop.tenant)
    if is_suspended:
        superuser.execute("SELECT fencewatch.suspend('by_hand')")

    def reports(key):
        names = [{"key": key}] * 3 + [{"key": "absent"}, {"key": "unsent"}, {"reference": f"early {key}"}]
        return zip(["failed", "failed", *["succeeded"] * 4], names, strict=True)

    in_python = [shop.job.settle(result, tenant=shop.tenant, **names) for result, names in reports("1")]
    expected = entries(superuser)
    assert [settle(token, result, **names) for result, names in reports("2")] == in_python
    assert [one.because or one.outcome for one in in_python] == [
        *("applied", "replay", "contradicts", "no_such_item", "not_sent", "kept")
    ]
    assert entries(superuser)[len(expected) :] == [
        (outcome, because, subject | {"token": token.token_id}, None) for outcome, because, subject, _ in expected
    ]
    assert shop.stands("2") == shop.stands("1")


@pytest.mark.parametrize("is_revoked", [False, True])
def test_an_early_report_names_its_token_and_ends_with_its_revocation(shop, superuser, is_revoked):
    shop.define()
    token = token_for(shop.tenant)
    assert settle(token, reference="re_1").outcome == "kept"
    if is_revoked:
        webhook_tokens.revoke(token.token_id)
    assert shop.run(PENDING)[0] == ("queued" if is_revoked else "succeeded")
    assert [subject["token"] for _, _, subject, _ in entries(superuser)] == ([] if is_revoked else [token.token_id])


def test_a_foreign_tenant_or_job_type_answers_like_an_absent_one(shop, superuser, tenants):
    shop.define()
    shop.run(PENDING)
    add_job_type()
    elsewhere, other_job, both = (
        token_for(tenants[1]),
        token_for(shop.tenant, job_types=[JOB_TYPE]),
        token_for(*tenants),
    )
    refused = [
        settle(elsewhere, key="1", tenant=shop.tenant),
        settle(elsewhere, key="1", tenant="absent"),
        settle(other_job, key="1"),
        settle(other_job, key="1", job_type="absent"),
        settle(both, key="1"),
    ]
    assert {(one.outcome, one.because, one.state) for one in refused} == {("refused", "not_permitted", None)}
    assert [because for _, because, _, _ in entries(superuser)] == ["not_permitted"] * 5
    assert settle(elsewhere, key="1").because == "no_such_item"
    assert settle(both, key="1", tenant=shop.tenant).outcome == "applied"


@pytest.mark.parametrize("ended", ["revoked_at", "expires_at"])
def test_an_ended_token_settles_nothing(shop, superuser, ended):
    shop.define()
    shop.run(PENDING)
    token = token_for(shop.tenant)
    assert webhook_tokens.id_of(token.secret) == token.token_id
    superuser.execute(f"UPDATE webhook_token SET {ended} = clock_timestamp()")
    assert (webhook_tokens.id_of(token.secret), settle(token, key="1").because) == (None, "no_such_token")
    assert shop.stands()[0] == "queued"


def test_the_dashboards_role_settles_nothing_without_the_secret(shop, superuser):
    shop.define()
    shop.run(PENDING)
    token_for(shop.tenant)
    (stored,) = superuser.execute("SELECT token_hash FROM webhook_token").fetchone()
    with operator_context(add_person("ada", None).pk, writes=True):
        for secret in (None, "", stored.hex(), f"\\x{stored.hex()}"):
            assert fetch_row(BY_TOKEN, [secret, shop.tenant], using=DASHBOARD) == ("no_such_token",)
    for sql in (
        "SELECT token_hash FROM fencewatch.webhook_token",
        "SELECT fencewatch.add_webhook_token('{}', '{}', 'own', '', 1)",
        "SELECT fencewatch.settle_as(1, NULL, 'shop.pay', '1', NULL, 'succeeded', 'paid', NULL)",
        "SELECT fencewatch.settle_job(NULL, 'shop.pay', '1', NULL, 'succeeded', 'paid', NULL)",
    ):
        with pytest.raises(ProgrammingError, match="permission denied"):
            fetch_row(sql, using=DASHBOARD)
    assert shop.stands()[0] == "queued"


def test_a_token_follows_its_job_types_new_name(tenants):
    def pay(work, cents=5):
        pass

    Release(tenants[0], pay, "shop.old").start_workers().enqueue("7")
    token = token_for(tenants[0], job_types=["shop.old"])
    assert settle(token, job_type="shop.new", key="7").because == "not_permitted"
    Release(tenants[0], pay, "shop.new", former_names=["shop.old"]).start_workers()
    assert {settle(token, job_type=name, key="7").because for name in ("shop.old", "shop.new")} == {"not_sent"}


def test_the_command_adds_lists_and_revokes_with_an_entry_for_each_tenant(tenants, superuser):
    add_job_type()
    whose = ("--tenant", tenants[0], "--tenant", tenants[1], "--job-type", JOB_TYPE)
    made = json.loads(command("add", *whose, "--label", "gateway", "--days", "9", "--reason", "goes live", "--json"))
    assert webhook_tokens.id_of(made["token"]) == made["id"]
    for said in ("revoked", "it was already revoked"):
        assert command("revoke", str(made["id"]), "--reason", "leaked") == f"{said}\n{command('list')}"
    (listed,) = json.loads(command("list", "--json"))
    assert (listed["status"], listed["job_types"], len(listed["tenants"])) == ("revoked", [JOB_TYPE], 2)
    sql = (
        "SELECT verb, reason, count(DISTINCT tenant_digest), string_agg(subject::text, '') FROM audit_entry"
        " JOIN audit_text USING (entry_id) WHERE verb LIKE 'webhook_token%' GROUP BY 1, 2 ORDER BY 1"
    )
    rows = superuser.execute(sql).fetchall()
    assert [row[:3] for row in rows] == [("webhook_token_add", "goes live", 2), ("webhook_token_revoke", "leaked", 2)]
    shown = command("list") + str(rows)
    assert [text for text in (made["token"], "token_hash", *tenants) if text in shown] == []


def test_the_command_says_what_is_wrong(tenants):
    add_job_type()
    right = {"--tenant": tenants[0], "--job-type": JOB_TYPE, "--label": "gateway", "--days": "9"}
    for wrong, says in (
        ({"--tenant": "absent"}, "no such tenant"),
        ({"--job-type": "absent"}, "no such job type"),
        ({"--days": "367"}, "1 to 366 days"),
        ({"--label": ""}, "a label is one line"),
    ):
        with pytest.raises(CommandError, match=says):
            command("add", *(word for pair in (right | wrong).items() for word in pair))
    with pytest.raises(CommandError, match="no such token"):
        command("revoke", "1")
    assert command("list") == "there are no webhook tokens\n"
