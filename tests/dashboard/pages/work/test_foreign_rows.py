"""The dashboard and the doctor, for job types that only foreign workers run."""

import json
import re
from types import SimpleNamespace
from uuid import UUID

import pytest
from django.urls import reverse

from fencewatch.workitems.features.alerting.notifications.health import common_problems
from fencewatch.workitems.features.foreign.runner import Runner
from fencewatch.workitems.features.readiness.doctor.workers import workers
from tests.factories import batches
from tests.factories.actions import act, age_items, answer_check, answer_waiting_run, check_payload_now, rule_out, seen
from tests.factories.items import HASH, add_job_type, guard_off, let_leases_run_out, row
from tests.factories.page_forms import form_on, group_form, group_page, press, start_batch, text
from tests.factories.people import add_person, digest_of, signed_in
from tests.factories.plain_worker import COMPLETE, INSERT, claimed_by, declare, quarantined_by, swept
from tests.factories.second_person import decide, request_verb
from tests.factories.worker_reports import pass_minutes, report_work

FROZEN = "may only be frozen"
UNREAD = "Fencewatch has not checked the payload"
LOOK_IT_UP = "It may have acted before it was quarantined"


@pytest.fixture
def tenant(tenants):
    return tenants[0]


@pytest.fixture
def ada(tenant):
    return add_person("ada", tenant)


@pytest.fixture
def pia(tenant):
    return add_person("pia", tenant, role="approver")


@pytest.fixture
def adopted(superuser):
    superuser.execute("INSERT INTO adoption (workers, most_attempts) VALUES ('{}', 5)")


def item_page(person, tenant):
    return signed_in(person).get(f"/work/{digest_of(tenant)}/")


def test_without_a_lookup_a_verdict_is_recorded_and_both_persons_are_warned_of_a_frozen_worker(
    foreign, superuser, tenant, ada
):
    swept(foreign, superuser, tenant)
    page = item_page(ada, tenant)
    assert "Make sure that the earlier worker has ended, then look it up in the other system yourself" in text(page)
    assert 'id="act-reconcile"' not in page.text
    assert text(page).count("nothing stops its call") == 1
    assert "Began to act not recorded" in text(page)
    for untrue in ("cannot ask its system", "Reconcile first", "with on-call"):
        assert untrue not in text(page)
    assert press(signed_in(ada), digest_of(tenant), "verdict", verdict="did_not_happen").status_code == 303
    shown = text(item_page(ada, tenant))
    assert "Run it again, if the earlier worker had ended before that answer" in shown
    assert "The worker node-1 has not reported back" in shown
    assert "This is attempt 6." in shown
    assert "operators can allow one more at a time" in shown
    request_verb(ada, "redrive", tenant)
    assert FROZEN in text(signed_in(add_person("bob", tenant)).get(reverse("requests")))


def test_a_look_up_is_offered_and_its_early_answer_is_explained(foreign, superuser, tenant, ada):
    declare({"reconciles": True})
    swept(foreign, superuser, tenant, seconds_ago=0)
    assert press(signed_in(ada), digest_of(tenant), "reconcile").status_code == 303
    assert "Waiting for fencewatch keeper --job-types" in text(item_page(ada, tenant))
    answer_waiting_run("did_not_happen", job_type="payouts")
    assert "Nothing so far, but a call may still arrive" in text(item_page(ada, tenant))


def test_an_answer_is_shown_as_valid_only_while_the_database_takes_it(foreign, superuser, tenant, ada):
    declared = {"reconciles": True, "target": "C", "key_window_seconds": 86400}
    declare(declared)
    digest = swept(foreign, superuser, tenant)
    act(ada, "reconcile", digest, seen(tenant))
    answer_waiting_run("did_not_happen", job_type="payouts")
    shown = text(item_page(ada, tenant))
    assert "Run it again" in shown
    assert "The provider drops repeats for 24 h, as the file of job types says" in shown
    assert FROZEN not in shown
    declare(declared | {"settle_seconds": 5})
    assert "No longer valid" in text(item_page(ada, tenant))


def test_both_persons_and_the_audit_log_learn_that_the_payload_was_not_read(foreign, superuser, tenant, pia):
    quarantined_by(foreign, tenant)
    paul = add_person("paul", tenant, role="approver")
    rule_out(superuser, pia, tenant)
    page = item_page(pia, tenant)
    assert UNREAD in text(page)
    assert HASH.hex()[:16] in text(page)
    assert form_on(page.content.decode(), "check") is None
    request = request_verb(pia, "approve", tenant)
    assert UNREAD in text(signed_in(paul).get(reverse("requests")))
    assert decide(paul, request).outcome == "applied"
    (subject,) = superuser.execute("SELECT subject FROM audit_entry WHERE verb = 'approve'").fetchone()
    assert subject == {"payload": "not read by Fencewatch"}


def test_two_persons_approve_a_whole_group_of_unread_payloads(foreign, superuser, tenant, pia):
    for operation in ("op-1", "op-2"):
        quarantined_by(foreign, tenant, operation)
    age_items(superuser, seconds=3600)
    client, person = signed_in(pia), add_person("paul", tenant, role="approver")
    group = group_page(client)
    assert 'value="check"' not in group
    preview = client.post("/batches/new/", group_form(group, verb="approve"))
    address = start_batch(client, preview, verdict="did_not_happen")["Location"]
    assert UNREAD in text(signed_in(person).get(address))
    assert row(tenant)["state"] == "quarantined"
    batches.decide(person, "agree_to_batch", UUID(address.split("/")[2]))
    batches.run(4, superuser=superuser)
    assert superuser.execute("SELECT state FROM work_item").fetchall() == [("queued",), ("queued",)]


def test_an_invalid_payload_gets_a_next_step_that_is_offered(foreign, tenant, pia):
    declare({"reads_payloads": True})
    act(pia, "check", quarantined_by(foreign, tenant), seen(tenant))
    answer_check(job_type="payouts", reason="schema_invalid")
    shown = text(item_page(pia, tenant))
    assert "The payload is invalid. Correct the file of job types" in shown
    assert "Check the payload first" not in shown


def test_an_approval_warns_of_an_earlier_attempt(foreign, superuser, tenant, pia):
    claimed_by(foreign, tenant)
    let_leases_run_out(superuser)
    quarantined_by(foreign, tenant)
    age_items(superuser, seconds=3600)
    assert LOOK_IT_UP in text(item_page(pia, tenant))


@pytest.mark.parametrize(
    ("definition", "change", "may_have_acted"),
    [
        ({}, "attempts = 1", True),
        ({}, "attempts = 0", True),
        ({"target": "A"}, "attempts = 1", True),
        ({"target": "B"}, "attempts = 1", True),
        ({"target": "C", "key_window_seconds": 86400}, "attempts = 1", True),
        ({}, "foreign_claimed = false, enqueue_timeline = enqueue_timeline - 1", True),
        ({}, "foreign_claimed = false, attempts = 0, fence = 0", False),
    ],
)
def test_an_approval_takes_two_persons_exactly_if_the_page_says_may_have_acted(
    foreign, superuser, tenant, pia, definition, change, may_have_acted
):
    declare({"reads_payloads": True} | definition)
    digest = quarantined_by(foreign, tenant)
    with guard_off(superuser):
        superuser.execute(f"UPDATE work_item SET {change}")
    assert superuser.execute("SELECT FROM adoption").rowcount == 0
    check_payload_now(pia, digest, tenant, job_type="payouts")
    age_items(superuser, seconds=3600)
    page = text(item_page(pia, tenant))
    assert ("May have acted" in page) == may_have_acted
    needs_verdict = may_have_acted and definition.get("target") != "A"
    assert (LOOK_IT_UP in page) == needs_verdict
    if needs_verdict:
        rule_out(superuser, pia, tenant)
    assert act(pia, "approve", digest, seen(tenant)).because == ("second_person_needed" if may_have_acted else None)
    if may_have_acted:
        paul = add_person("paul", tenant, role="approver")
        assert decide(paul, request_verb(pia, "approve", tenant)).outcome == "applied"
    assert row(tenant)["state"] == "queued"


def test_overview_and_doctor_say_when_no_keeper_runs_the_file(superuser, ada):
    declare({"reconciles": True}, {"name": "by hand", "operation_prefix": "x"})
    pass_minutes(superuser, 3, "job_type_presence", "seen_at")
    assert "No keeper reports the file of job types" in text(signed_in(ada).get(reverse("overview")))
    assert [one.mark for one in workers()] == ["note", "WRONG"]
    fingerprint = json.dumps({"reconciles": True})
    Runner([SimpleNamespace(name="payouts", row={"fingerprint": fingerprint}, look_up=None, payloads=None)]).step()
    assert [one.mark for one in workers()] == ["note"]


def test_replace_says_what_the_workers_need_or_is_not_offered(foreign, superuser, tenant, pia):
    digest = quarantined_by(foreign, tenant)
    rule_out(superuser, pia, tenant)
    assert "SELECT body FROM fencewatch.payload WHERE tenant_id = $1 AND" in text(item_page(pia, tenant))
    declare({})
    page = item_page(pia, tenant)
    assert form_on(page.content.decode(), "replace") is None
    assert "Let your producer enqueue a new operation instead" in text(page)
    declare()
    request = request_verb(pia, "replace", tenant, body=b'{"cents": 5}')
    assert decide(add_person("paul", tenant, role="approver"), request).outcome == "applied"
    reference = row(tenant, "order-4711")["payload_ref"]
    read = "SELECT body FROM fencewatch.payload WHERE tenant_id = %s AND payload_ref = %s"
    assert foreign.execute(read, [tenant, reference]).fetchone() == (b'{"cents": 5}',)
    assert row(tenant)["op_digest"] == digest


def test_the_page_of_job_types_says_which_rows_each_one_has(tenant, ada):
    declare({"operation_prefix": "<b>pay-"}, {"name": "mails", "payload_ref_prefix": "mail/", "attempts_ceiling": 9})
    names = re.findall(r'id="t-([^"]+)"', signed_in(ada).get(reverse("job-types")).text)
    shown = " ".join(text(signed_in(ada).get(reverse("job-types"), {"type": name})) for name in names)
    for words in ("operation id &lt;b&gt;pay-…", "payload reference mail/…", "operators can allow up to 9"):
        assert words in shown
    assert "2147483647" not in shown


def test_nobody_is_told_to_start_a_worker_of_ours_for_an_adopted_table(adopted, foreign, tenant, ada):
    client = signed_in(ada)
    assert [(one.mark, one.run) for one in workers()] == [("note", "")]
    assert "No claim of the last 15 minutes" in text(client.get(reverse("workers")))
    foreign.execute(COMPLETE, claimed_by(foreign, tenant))
    assert [one.says[:43] for one in workers()] == ["1 of other programs seen by their claims, t"]
    assert "node-1" in text(client.get(reverse("workers")))
    assert "All clear" in text(client.get(reverse("overview")))
    assert client.get("/health/").status_code == 200
    add_job_type()
    assert [one.kind for one in common_problems()] == ["no_worker"]


def test_a_worker_that_claimed_before_the_history_began_is_seen_with_what_it_holds(foreign, superuser, tenant, ada):
    claimed_by(foreign, tenant)
    superuser.execute("ALTER TABLE work_event DISABLE TRIGGER append_only; DELETE FROM work_event")
    superuser.execute("ALTER TABLE work_event ENABLE ALWAYS TRIGGER append_only")
    assert re.search(r"node-1 \d+\ss ago 1 legacy", text(signed_in(ada).get(reverse("workers"))))


@pytest.mark.parametrize("ours", ["none", "missing", "running"])
def test_late_work_of_foreign_workers_names_them(adopted, foreign, superuser, tenant, ours):
    if ours != "none":
        add_job_type()
    if ours == "running":
        report_work()
    foreign.execute(INSERT, {"tenant": tenant, "operation": "waits", "hash": HASH})
    superuser.execute("UPDATE work_item SET available_at = now() - interval '1 hour'")

    def said():
        return next(one.says for one in workers() if "legacy" in one.says)

    assert said().startswith("Your workers do not claim legacy since")
    superuser.execute("UPDATE work_item SET updated_at = now() + interval '1 hour'")
    claimed_by(foreign, tenant)
    assert said().startswith("Work of legacy waits too long")


def test_an_unsealed_audit_log_is_named_although_no_worker_of_ours_runs(adopted, superuser, ada):
    superuser.execute("ALTER TABLE audit_entry DISABLE TRIGGER USER")
    pass_minutes(superuser, 6, "audit_entry", "at")
    superuser.execute("ALTER TABLE audit_entry ENABLE TRIGGER USER")
    assert [one.kind for one in common_problems()] == ["no_seal"]
