"""The period that rules give together, what the command says of it, and the three days before a shorter one applies."""

import io
import re
import shlex
from math import inf

import pytest
from django.core.management import CommandError, call_command

from fencewatch.workitems.features.retention import announcements, tasks
from fencewatch.workitems.features.retention.periods import DataClass, period_of, periods
from tests.factories.items import add_job_type
from tests.factories.tombstones import days_go_by, grace_goes_by
from tests.features.retention.rounds import age, found, keep, leftovers, pay, run_round


@pytest.fixture(autouse=True)
def job_type(tenants):
    add_job_type()


def retention(words):
    call_command("retention", *shlex.split(words), "--reason=tax law", stdout=(said := io.StringIO()))
    return said.getvalue()


def days(state):
    known = periods()
    return tuple(period_of(known, DataClass(kind, "test.job", state)).days for kind in ("work", "payload", "history"))


@pytest.mark.parametrize(
    ("commands", "succeeded", "failed"),
    [
        ([], (90, 90, 365), (365, 365, 365)),
        (["work --days=forever"], (inf,) * 3, (inf,) * 3),
        (["work --days=30"], (30, 30, 365), (30, 30, 365)),
        (["work --state=succeeded --days=90", "work --days=3650"], (90, 90, 365), (3650,) * 3),
        (["work --state=succeeded --days=3650", "work --job-type=test.job --days=30"], (30, 30, 365), (30, 30, 365)),
        (["payload --days=30", "history --days=60", "work --days=3650"], (3650, 30, 60), (3650, 30, 3650)),
        (["work --days=30", "payload --job-type=test.job --days=500"], (500,) * 3, (500,) * 3),
        (["history --days=3650"], (90, 90, 3650), (365, 365, 3650)),
    ],
)
def test_the_periods_of_work_payload_and_history(commands, succeeded, failed):
    for words in commands:
        retention(f"set {words}")
    grace_goes_by()
    assert [days(state) for state in ("succeeded", "failed_terminal", "unknown")] == [succeeded, failed, failed]


def test_the_manuals_rule_for_tax_law_keeps_everything_for_ten_years(tenants, superuser):
    def left_after(more_days):
        days_go_by(superuser, more_days)
        run_round(superuser, times=2)
        tasks.forget()
        return [superuser.execute(f"SELECT FROM {one}").rowcount for one in ("work_item", "payload", "work_event")]

    said = retention('set work --job-type test.job --days 3650 --owner "Treasury"')
    assert "payloads of finished work (test.job, succeeded): was 90 days; now 3,650 days\n" in said
    pay(tenants[0], "op-1")
    assert [left_after(3649), left_after(2)] == [[1, 1, 3], [0, 0, 0]]


def test_a_slip_in_the_days_of_reasons_is_counted_waits_and_can_be_undone(superuser):
    def old_reasons():
        tasks.forget()
        return superuser.execute("SELECT FROM audit_text WHERE reason = 'old'").rowcount

    superuser.execute(
        "SELECT enter('redrive', 'applied', why => 'old') FROM generate_series(1, 60);"
        "ALTER TABLE audit_entry DISABLE TRIGGER append_only; UPDATE audit_entry SET at = at - interval '40 days';"
        "ALTER TABLE audit_entry ENABLE ALWAYS TRIGGER append_only"
    )
    said = retention("set reason --days 7")
    assert re.search(r"still 1,095 days, 7 days from .* UTC\n    60 will be deleted then", said)
    superuser.execute("UPDATE former_period SET ends_at = ends_at - interval '71 hours'")
    assert old_reasons() == 60
    retention(re.search("undoes it: fencewatch retention (.*) --reason", said)[1])
    retention("set reason --days 7")
    superuser.execute("UPDATE former_period SET ends_at = ends_at - interval '71 hours'")
    assert old_reasons() == 60, "the second time has three days of its own"
    grace_goes_by()
    assert old_reasons() == 0


@pytest.mark.parametrize(
    ("before", "refused", "cause"),
    [
        ([], "work --job-type=test.jbo --days=3650", "Did you mean test.job"),
        (["payload --days=60"], "work --days=30", "`payload` keeps their payloads 60 days"),
        (["work --state=succeeded --days=5", "work --state=failed_terminal --days=5"], "work --days=9", "come first"),
        ([], "history --state=failed_terminal --days=5", "a failed item keeps its history"),
        ([], "work --job-type=test.job --owner=Ada", "name the period"),
    ],
)
def test_a_rule_that_cannot_take_effect_is_refused(before, refused, cause, superuser):
    for words in before:
        retention(f"set {words}")
    stored = superuser.execute("SELECT * FROM retention_rule ORDER BY 1, 2, 3").fetchall()
    with pytest.raises(CommandError, match=cause):
        retention(f"set {refused}")
    assert superuser.execute("SELECT * FROM retention_rule ORDER BY 1, 2, 3").fetchall() == stored


def test_the_command_changes_only_what_it_names():
    retention("set work --days=500 --owner=Treasury")
    assert "Owner: Treasury" in retention("set work --days=600")
    assert "Owner: Privacy" in retention("set payload --owner=Privacy")
    assert days("succeeded") == (600, 600, 600)


def test_a_longer_rule_saves_an_item_and_an_object_whose_removal_has_begun(tenants, superuser):
    age(superuser, [pay(tenants[0], "op-1")], days=500)
    run_round(superuser, in_bucket=True)
    assert superuser.execute("UPDATE payload_leftover SET due_at = due_at - interval '2 days'").rowcount == 1
    retention("set work --days=3650")
    run_round(superuser, times=2, in_bucket=True)
    assert (found(superuser, "items()", "operation_id"), leftovers()) == ({(tenants[0], "op-1")}, set())


def test_a_providers_file_follows_the_period_and_stays_on_legal_hold(superuser):
    def is_kept():
        tasks.forget()
        return superuser.execute("SELECT FROM report").rowcount == 1

    superuser.execute(
        "INSERT INTO report (person, job_type, sha256, lines, headings, sent_at, expires_at)"
        " VALUES (1, 'test.job', sha256(''), 1, sha256(''), now() - interval '5 days', now() - interval '4 days')"
    )
    keep("report", 30)
    assert is_kept()
    keep("report", 2)
    superuser.execute("INSERT INTO legal_hold (tenant_digest, placed_by, why) SELECT tenant_digest, 1, '' FROM tenant")
    assert is_kept()
    superuser.execute("DELETE FROM legal_hold")
    assert not is_kept()


def test_set_up_names_the_periods_in_force():
    assert "deletes succeeded items after 90 days, failed ones after 365 days" in announcements.of_defaults()
    keep("work", None)
    assert "deletes the reasons in the audit log after 1,095 days." in announcements.of_defaults()


def test_a_long_rule_for_work_names_the_rules_that_still_delete_its_payloads():
    keep("payload", 60)
    assert "(test.job): stays only 60 days, by the rule `payload`" in retention(
        "set work --job-type=test.job --days=3650"
    )


def test_each_undo_takes_back_one_shortening_with_its_owner():
    for words in ("set work --days=3650 --owner=Treasury", "set work --days=500 --owner=Ada", "drop work"):
        retention(words)
    assert [retention("undo work").splitlines()[-1] for _ in range(2)] == ["Owner: Ada", "Owner: Treasury"]
    grace_goes_by()
    assert days("succeeded") == (3650,) * 3
    with pytest.raises(CommandError, match="is about to shorten"):
        retention("undo work")


def test_a_rename_waits_with_the_items_of_a_name_that_is_not_registered(superuser):
    keep("work", 5, job_type="test.job")
    superuser.execute("SELECT remember_job('new.job', '{test.job}', '{}')")
    period = periods()[DataClass("work", "new.job", "succeeded")]
    assert (period.days, period.final_days) == (90, 5)


def test_an_undo_discards_neither_a_later_correction_nor_the_rule_of_another_name(superuser):
    add_job_type("new.job")
    keep("work", 200, job_type="test.job")
    for words in ("reason --days=10", "reason --days=3650", "work --job-type=new.job --days=5"):
        retention(f"set {words}")
    with pytest.raises(CommandError, match="is about to shorten"):
        retention("undo reason")
    superuser.execute("SELECT remember_job('new.job', '{test.job}', '{}')")
    retention("undo work --job-type=new.job")
    grace_goes_by()
    assert days("succeeded") == (200, 200, 365)
