"""A file proves something only about unknown items that its sender may decide about. Doubt leads to no verdict."""

import datetime
from typing import Any
from uuid import UUID

import pytest
from django.db import connections

from fencewatch.dashboard.people.access import TooSlow, operator_context
from fencewatch.workitems.features.reports import comparison
from fencewatch.workitems.features.reports.columns import Columns, guessed, read
from fencewatch.workitems.features.reports.keys import hash_of_key
from fencewatch.workitems.features.reports.lines import Covered
from fencewatch.workitems.features.reports.provider_file import describe
from fencewatch.workitems.features.retention import tasks
from fencewatch.workitems.models import Report
from fencewatch.workitems.states import State
from tests.factories.archive import archive_items
from tests.factories.batches import decide, run, start
from tests.factories.items import guard_off, make_item, row
from tests.factories.people import add_person
from tests.factories.provider_files import (
    AT,
    covering,
    key_of,
    line,
    note_references,
    provider_file,
    succeeded_payments,
    unknown_payments,
)
from tests.factories.provider_files import findings_by_operation as findings

HOUR = datetime.timedelta(hours=1)


@pytest.fixture
def ada(tenants: tuple[str, str]) -> Any:
    return add_person("ada", tenants[0])


def compare(
    person: Any,
    lines: Any,
    *,
    tenant: bytes | None = None,
    covers: Covered | None = None,
    complete: bool = True,
    **columns: Any,
) -> UUID:
    """Send a file as this person, and compare it."""
    file = provider_file(lines)
    described = describe(file)
    with operator_context(person.pk, writes=True):
        report = comparison.keep(file, described, job_type="test.job", tenant=tenant)
        assert report is not None
        found = comparison.description_of(report)
        assert found is not None
        chosen = Columns(**{**guessed(found).stored, **columns})
        read_lines = read(file, described, chosen)
        assert comparison.compare(report, read_lines, chosen, covers, complete=complete)
    return report


def test_each_item_gets_what_its_lines_say_together(ada: Any, superuser: Any, tenants: tuple[str, str]) -> None:
    said = {
        "twice": [line("", "paid"), line("", "paid", hours=1)],
        "happened": [line("", "paid"), line("", "pending")],
        "did_not_happen": [line("", "failed"), line("", "failed")],
        "contradictory": [line("", "paid"), line("", "failed")],
        "refunded": [line("", "paid"), line("", "paid", amount="-12.50")],
        "retried": [line("", "failed"), line("", "pending")],  # the provider tries again by itself
        "negative": [line("", "paid", amount="-12.50")],
        "pending": [line("", "pending")],
        "odd": [line("", "paid"), line("", "under review")],
        "absent": [],
    }
    keys = unknown_payments(superuser, tenants[0], *said)
    lines = [(at, keys[name], amount, status) for name, some in said.items() for at, _, amount, status in some]
    assert findings(superuser, compare(ada, covering(*lines), sign="plus")) == {
        **{name: name for name in ("twice", "happened", "did_not_happen", "contradictory", "negative", "absent")},
        "refunded": "contradictory",
        "retried": "contradictory",
        "pending": "no_meaning",
        "odd": "no_meaning",
    }


def test_a_report_covers_the_items_of_former_names(ada: Any, superuser: Any, tenants: tuple[str, str]) -> None:
    keys = unknown_payments(superuser, tenants[0], "old", "old and absent", job_type="test.former")
    keys |= unknown_payments(superuser, tenants[0], "other", job_type="test.other")
    keys |= unknown_payments(superuser, tenants[0], "new")
    superuser.execute("SELECT fencewatch.remember_job('test.job', '{test.former}', '{}')")
    found = findings(superuser, compare(ada, covering(line(keys["old"]), line(keys["new"]))))
    assert found == {"old": "happened", "old and absent": "absent", "new": "happened"}


def test_items_are_found_by_the_providers_reference_too(ada: Any, superuser: Any, tenants: tuple[str, str]) -> None:
    unknown_payments(superuser, tenants[0], "op-1", "op-2", "op-3")
    superuser.execute(
        "INSERT INTO provider_reference SELECT item_id, CASE operation_id WHEN 'op-1' THEN 're_1' ELSE 're_2' END, 1"
        " FROM work_item"
    )
    found = findings(superuser, compare(ada, covering(line("re_1"), line("re_2"))))
    assert found == {"op-1": "happened", "op-2": "contradictory", "op-3": "contradictory"}  # two share a reference


@pytest.mark.parametrize("has_uuids", [True, False])
def test_keys_and_references_are_found_in_capitals(ada: Any, superuser: Any, tenants: Any, has_uuids: bool) -> None:
    superuser.execute("UPDATE key_namespace SET for_all_types = %s", [has_uuids])
    keys = unknown_payments(superuser, tenants[0], "by key", "by reference")
    assert len(keys["by key"]) == (36 if has_uuids else 64)
    reference = "0F8FAD5B-D9CB-469F-A165-70867728950E"
    superuser.execute(
        "INSERT INTO provider_reference (item_id, fence, reference)"
        " SELECT item_id, fence, %s FROM work_item WHERE operation_id = 'by reference'",
        [reference],
    )
    report = compare(ada, covering(line(keys["by key"].upper()), line(reference)))
    assert findings(superuser, report) == dict.fromkeys(keys, "happened")


def test_a_pending_item_may_be_missing_from_a_file(ada: Any, superuser: Any, tenants: tuple[str, str]) -> None:
    keys = unknown_payments(superuser, tenants[0], "paid", "pending", "lost")
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET pending_since = effect_at WHERE operation_id = 'pending'")
    found = findings(superuser, compare(ada, covering(line(keys["paid"]))))
    assert found == {"paid": "happened", "pending": "not_covered", "lost": "absent"}


def test_a_provider_that_uses_our_key_as_its_reference_has_not_paid_twice(
    ada: Any, superuser: Any, tenants: tuple[str, str]
) -> None:
    keys = unknown_payments(superuser, tenants[0], "op-1")
    superuser.execute("INSERT INTO provider_reference SELECT item_id, %s, 1 FROM work_item", [keys["op-1"]])
    assert findings(superuser, compare(ada, covering(line(keys["op-1"])))) == {"op-1": "happened"}


def test_a_line_about_an_earlier_try_says_nothing_about_the_last_one(
    ada: Any, superuser: Any, tenants: tuple[str, str]
) -> None:
    keys = unknown_payments(superuser, tenants[0], "op-1", "op-2")
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET effect_at = effect_at + interval '8 hours' WHERE operation_id = 'op-1'")
    lines = [
        line("a", "failed", hours=-2),
        *(line(key, "failed") for key in keys.values()),
        line("b", "failed", hours=2),
    ]
    assert findings(superuser, compare(ada, lines)) == {"op-1": "not_covered", "op-2": "did_not_happen"}


def test_other_items_with_the_same_operations_stay_out(ada: Any, superuser: Any, tenants: tuple[str, str]) -> None:
    mine = unknown_payments(superuser, tenants[0], "op-1")
    foreign = unknown_payments(superuser, tenants[1], "op-1", "op-2")
    unknown_payments(superuser, tenants[0], "other", job_type="other.job")
    make_item(State.SUCCEEDED, tenants[0], "ended")
    lines = [line(key) for key in (*mine.values(), *foreign.values(), key_of(superuser, tenants[0], "ended"))]
    report = compare(ada, covering(*lines))
    assert superuser.execute(
        "SELECT tenant_digest, finding FROM report_item WHERE report_id = %s", [report]
    ).fetchall() == [(row(tenants[0])["tenant_digest"], "happened")]
    both = add_person("bo", *tenants)
    south = row(tenants[1])["tenant_digest"]
    assert findings(superuser, compare(both, covering(*lines), tenant=bytes(south))) == dict.fromkeys(
        foreign, "happened"
    )


def test_who_may_record_no_verdict_there_cannot_send_a_file(superuser: Any, tenants: tuple[str, str]) -> None:
    unknown_payments(superuser, tenants[0], "op-1")
    south = bytes(
        superuser.execute("SELECT tenant_digest FROM tenant WHERE tenant_id = %s", [tenants[1]]).fetchone()[0]
    )
    file = provider_file(covering())
    described = describe(file)
    tries = {
        "viewer": (add_person("vera", tenants[0], role="viewer"), "test.job", None),
        "another tenant": (add_person("otto", tenants[0]), "test.job", south),
        "no outside system": (add_person("omar", None), "ledger.job", None),
        "no such type": (add_person("olga", None), "nothing", None),
    }
    superuser.execute(
        'INSERT INTO job_type SELECT (jsonb_populate_record(t, \'{"name": "ledger.job", "target": "A"}\')).* FROM job_type t WHERE name = \'test.job\''
    )
    for name, (person, job_type, tenant) in tries.items():
        with operator_context(person.pk, writes=True):
            assert comparison.keep(file, described, job_type=job_type, tenant=tenant) is None, name


@pytest.mark.parametrize(
    ("changed", "hours"),
    [
        ("first_effect_at = first_effect_at - interval '3 hours'", 2),  # it may have acted before the file begins
        ("updated_at = updated_at + interval '3 hours'", 2),  # a call may have arrived after the file ends
        ("foreign_claimed = true", 12),  # another worker has used another key
        ("effect_system = 'C old.example'", 12),  # it acted at another provider
        ("enqueue_timeline = 0", 12),  # a failover may have lost a claim
        ("fence = fence", 0.2),  # too near to the ends of the file
    ],
)
def test_a_missing_item_is_judged_only_if_the_file_would_name_it(
    changed: str, hours: float, ada: Any, superuser: Any, tenants: tuple[str, str]
) -> None:
    keys = unknown_payments(superuser, tenants[0], "op-1", "op-2", "named")
    with guard_off(superuser):
        superuser.execute(f"UPDATE work_item SET {changed} WHERE operation_id = 'op-1'")
    day = [line("a", "failed", hours=-hours), line(keys["named"]), line("b", "failed", hours=hours)]
    found = findings(superuser, compare(ada, day))
    assert found["op-1"] == "not_covered"
    assert found["op-2"] == ("absent" if hours > 1 else "not_covered")


def test_a_file_without_any_known_key_proves_no_absence(ada: Any, superuser: Any, tenants: tuple[str, str]) -> None:
    """It may be the file of another account, or the wrong column."""
    unknown_payments(superuser, tenants[0], "op-1")
    assert findings(superuser, compare(ada, covering())) == {"op-1": "not_covered"}
    make_item(State.SUCCEEDED, tenants[0], "ended")
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET updated_at = %s WHERE operation_id = 'ended'", [AT])
    assert findings(superuser, compare(ada, covering(line(key_of(superuser, tenants[0], "ended"))))) == {
        "op-1": "absent"
    }


def test_the_key_of_an_archived_item_is_known(ada: Any, superuser: Any, tenants: tuple[str, str]) -> None:
    unknown_payments(superuser, tenants[0], "op-1")
    for tenant in tenants:
        make_item(State.SUCCEEDED, tenant, "ended")
    own, foreign = (key_of(superuser, tenant, "ended") for tenant in tenants)
    archive_items(superuser)
    superuser.execute("ALTER TABLE archived_item DISABLE TRIGGER guard_archived")
    superuser.execute("UPDATE archived_item SET updated_at = %s", [AT])
    assert findings(superuser, compare(ada, covering(line(own)))) == {"op-1": "absent"}
    assert findings(superuser, compare(ada, covering(line(foreign)))) == {"op-1": "not_covered"}


def test_a_person_can_say_which_time_the_file_covers(ada: Any, superuser: Any, tenants: tuple[str, str]) -> None:
    keys = unknown_payments(superuser, tenants[0], "op-1", "op-2")
    lines = [line(keys["op-1"])]
    assert findings(superuser, compare(ada, lines))["op-2"] == "not_covered"
    assert findings(superuser, compare(ada, lines, covers=(AT - HOUR, AT + HOUR)))["op-2"] == "absent"


def test_a_file_knows_nothing_from_after_it_was_sent(ada: Any, superuser: Any, tenants: tuple[str, str]) -> None:
    keys = unknown_payments(superuser, tenants[0], "op-1", "op-2")
    (now,) = superuser.execute("SELECT clock_timestamp()").fetchone()
    report = compare(ada, [line(keys["op-1"])], covers=(AT - HOUR, now + 24 * HOUR))
    with operator_context(ada.pk):
        found = Report.objects.get(report_id=report)
    assert found.covers_until == found.sent_at


def test_absence_counts_only_if_the_person_confirms_the_export(ada: Any, superuser: Any, tenants: Any) -> None:
    keys = unknown_payments(superuser, tenants[0], "named", "lost")
    lines = covering(line(keys["named"]))
    assert findings(superuser, compare(ada, lines)) == {"named": "happened", "lost": "absent"}
    assert findings(superuser, compare(ada, lines, complete=False)) == {"named": "happened", "lost": "not_covered"}


def test_a_failed_try_of_several_rests_on_the_absence_of_the_last(ada: Any, superuser: Any, tenants: Any) -> None:
    keys = unknown_payments(superuser, tenants[0], "named", "again")
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET effect_at = effect_at + interval '1 hour' WHERE operation_id = 'again'")
    lines = covering(line(keys["named"]), line(keys["again"], "failed"))
    assert findings(superuser, compare(ada, lines))["again"] == "absent"
    assert findings(superuser, compare(ada, lines, complete=False))["again"] == "not_covered"


def test_a_column_of_references_names_only_a_try_that_got_one(ada: Any, superuser: Any, tenants: Any) -> None:
    succeeded_payments(superuser, tenants[0], done=1)
    unknown_payments(superuser, tenants[0], "last", "earlier", "never")
    note_references(superuser, {"done": "ch_1", "last": "ch_2", "earlier": "ch_3"})
    superuser.execute("UPDATE provider_reference SET fence = fence - 1 WHERE reference = 'ch_3'")
    found = findings(superuser, compare(ada, covering(line("ch_1", hours=1))))
    assert found == {"last": "absent", "earlier": "not_covered", "never": "not_covered"}


def test_each_item_that_succeeded_in_the_time_has_to_be_there(superuser: Any, tenants: Any) -> None:
    """Also that of another tenant, unless the file is of one tenant's account. At the ends, clocks may differ."""
    north = succeeded_payments(superuser, tenants[0], one=-3, two=3, before=-13, at_start=-11.9, at_end=11.9, began=0)
    south = succeeded_payments(superuser, tenants[1], three=1)
    succeeded_payments(superuser, tenants[0], "other.job", of_another_type=2)
    unknown_payments(superuser, tenants[0], "lost")
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET first_effect_at = %s WHERE operation_id = 'began'", [AT - 20 * HOUR])
    ada, one, two = add_person("ada", *tenants), line(north["one"], hours=-3), line(north["two"], hours=3)
    three = line(south["three"], hours=1)
    assert findings(superuser, compare(ada, covering(one, two, three))) == {"lost": "absent"}
    assert findings(superuser, compare(ada, covering(one, three))) == {"lost": "not_covered"}
    assert findings(superuser, compare(ada, covering(one, two))) == {"lost": "not_covered"}
    account = bytes(row(tenants[0], "lost")["tenant_digest"])
    assert findings(superuser, compare(ada, covering(one, two), tenant=account)) == {"lost": "absent"}


@pytest.mark.parametrize(
    "changed",
    ["updated_at = updated_at + interval '5 days'", "state = 'queued', pending_since = effect_at, max_attempts = 9"],
)
def test_an_item_that_was_pending_in_the_time_has_to_be_there(
    changed: str, ada: Any, superuser: Any, tenants: Any
) -> None:
    keys = succeeded_payments(superuser, tenants[0], done=1, slow=2)
    unknown_payments(superuser, tenants[0], "lost")
    with guard_off(superuser):
        superuser.execute(f"UPDATE work_item SET {changed} WHERE operation_id = 'slow'")
    for status, right in (("pending", "absent"), ("fee", "not_covered")):
        lines = covering(line(keys["done"]), line(keys["slow"], status))
        assert findings(superuser, compare(ada, lines)) == {"lost": right}


def test_a_reference_that_another_item_has_too_proves_nothing(ada: Any, superuser: Any, tenants: Any) -> None:
    succeeded_payments(superuser, tenants[0], done=1)
    unknown_payments(superuser, tenants[0], "lost")
    note_references(superuser, {"done": "batch-7", "lost": "batch-7"})
    assert findings(superuser, compare(ada, covering(line("batch-7")))) == {"lost": "contradictory"}


def test_a_comparison_that_outlasts_its_context_is_cancelled(ada: Any, superuser: Any, tenants: Any) -> None:
    """Otherwise it would see no tenant, and say that no item is unknown."""
    unknown_payments(superuser, tenants[0], "lost")
    report = compare(ada, covering())
    superuser.execute(
        "CREATE FUNCTION public.expire() RETURNS trigger LANGUAGE plpgsql AS"
        " $$ BEGIN PERFORM set_config('fencewatch.context', '', true); RETURN NULL; END $$;"
        " CREATE TRIGGER expire AFTER DELETE ON report_item EXECUTE FUNCTION public.expire()"
    )
    file = provider_file(covering())
    try:
        with pytest.raises(TooSlow), operator_context(ada.pk, writes=True):
            comparison.compare(report, read(file, describe(file), Columns(key=1)), Columns(key=1))
    finally:
        superuser.execute("DROP FUNCTION public.expire() CASCADE")
    assert findings(superuser, report) == {"lost": "not_covered"}


def test_a_line_is_explained_by_any_item_that_the_person_may_see(ada: Any, superuser: Any, tenants: Any) -> None:
    known = succeeded_payments(superuser, tenants[0], done=1, last_month=-700, next_week=170)
    known |= succeeded_payments(superuser, tenants[0], "other.job", other=2)
    known |= unknown_payments(superuser, tenants[0], "other and unknown", job_type="other.job")
    make_item(State.FAILED_TERMINAL, tenants[0], "gave up")
    known["gave up"] = key_of(superuser, tenants[0], "gave up")
    with guard_off(superuser):
        superuser.execute(
            "UPDATE work_item SET first_effect_at = %(at)s, effect_at = %(at)s, effect_fence = fence"
            " WHERE operation_id = 'gave up'",
            {"at": AT},
        )
    foreign = succeeded_payments(superuser, tenants[1], foreign=1)
    unknown_payments(superuser, tenants[0], "lost")
    lines = [line(key, hours=1) for key in known.values()]
    harmless = [line("strange", "failed"), line("", "fee")]
    old = covering(line(known["done"]), line("strange", hours=-24 * 30))
    assert findings(superuser, compare(ada, old)) == {"lost": "not_covered"}  # the column may have another time
    assert findings(superuser, compare(ada, old, covers=(AT - 9 * HOUR, AT + 9 * HOUR))) == {"lost": "absent"}
    assert findings(superuser, compare(ada, covering(*lines, *harmless))) == {"lost": "absent"}
    for more in (
        line(foreign["foreign"]),
        line("strange", "pending"),
        line("strange", "refunded"),
        line("strange", hours=24 * 30),  # it may have been booked late
        ("soon", "strange", "1.00", "paid"),
    ):
        assert findings(superuser, compare(ada, covering(*lines, more))) == {"lost": "not_covered"}, more


def test_pages_of_an_earlier_release_get_no_verdict_from_absence(ada: Any, superuser: Any, tenants: Any) -> None:
    keys = unknown_payments(superuser, tenants[0], "named", "lost")
    report, key = compare(ada, covering(line(keys["named"]))), hash_of_key(keys["named"])
    with operator_context(ada.pk, writes=True), connections["default"].cursor() as cursor:
        cursor.execute("SELECT * FROM fencewatch.key_columns('test.job', NULL, %s, %s)", [[b"x", key], [4, 7]])
        assert cursor.fetchall() == [(7, 1)]
        values = [report, [key], ["happened"], AT - 9 * HOUR, AT + 9 * HOUR]
        cursor.execute("SELECT fencewatch.compare_report(%s, %s, %s, %s, %s, '{\"key\": 1}')", values)
    assert findings(superuser, report) == {"named": "happened", "lost": "not_covered"}


def test_others_see_neither_the_file_nor_its_items(ada: Any, superuser: Any, tenants: tuple[str, str]) -> None:
    keys = unknown_payments(superuser, tenants[0], "op-1")
    report = compare(ada, covering(line(keys["op-1"])))
    with operator_context(add_person("bo", None).pk):
        assert comparison.find(report) is None
        assert comparison.description_of(report) is None
        assert comparison.findings(report) == {}
    with operator_context(ada.pk):
        assert comparison.findings(report) == {"happened": 1}


def test_a_batch_of_the_verdicts_takes_two_persons_and_names_the_file(
    ada: Any, superuser: Any, tenants: tuple[str, str]
) -> None:
    keys = unknown_payments(superuser, tenants[0], "paid", "failed", "absent", "changed", "twice")
    superuser.execute("UPDATE job_type SET reconciles = false, no_reconciler_because = 'none'")
    lines = [line(keys["paid"]), line(keys["failed"], "failed"), line(keys["changed"]), *[line(keys["twice"])] * 2]
    report = compare(ada, covering(*lines))
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET fence = fence + 1")  # as a question to the system does
        superuser.execute("UPDATE work_item SET updated_at = clock_timestamp() WHERE operation_id = 'changed'")
    with operator_context(ada.pk, writes=True):
        found = Report.objects.get(report_id=report)
        batch = comparison.make_batch(found)
    start(ada, batch)
    run(superuser=superuser)
    assert row(tenants[0], "paid")["state"] == "unknown"  # nobody has agreed yet
    assert decide(add_person("bo", tenants[0]), "agree_to_batch", batch).outcome == "applied"
    run(5, superuser=superuser)
    verdicts = superuser.execute(
        "SELECT k.operation_id, r.verdict FROM reconcile_run r JOIN item_key k USING (tenant_id, operation_id)"
    ).fetchall()
    assert dict(verdicts) == {"paid": "happened", "failed": "did_not_happen", "absent": "did_not_happen"}
    assert (row(tenants[0], "paid")["state"], row(tenants[0], "paid")["outcome_code"]) == (
        "succeeded",
        "in_provider_report",
    )
    evidence = dict(
        superuser.execute(
            "SELECT k.operation_id, t.evidence FROM audit_text t JOIN audit_entry e USING (entry_id)"
            " JOIN item_key k USING (op_digest) WHERE e.verb = 'verdict'"
        ).fetchall()
    )
    assert evidence["paid"] == evidence["failed"] == evidence["absent"].removeprefix("This verdict rests on absence. ")
    assert evidence["absent"] != evidence["failed"]
    assert "7 lines, which covers 2026-01-01 00:00 to 2026-01-02 00:00 UTC. It says that 2 of" in evidence["paid"]
    assert "For 1 of these the verdict rests on absence" in evidence["paid"]
    assert bytes(found.sha256).hex() in evidence["paid"].replace(" ", "")


def test_no_batch_is_made_of_items_that_have_all_changed(ada: Any, superuser: Any, tenants: tuple[str, str]) -> None:
    keys = unknown_payments(superuser, tenants[0], "op-1")
    report = compare(ada, covering(line(keys["op-1"])))
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET updated_at = clock_timestamp()")
    with pytest.raises(comparison.NoBatch, match="have changed"), operator_context(ada.pk, writes=True):
        comparison.make_batch(Report.objects.get(report_id=report))
    assert superuser.execute("SELECT count(*) FROM batch").fetchone() == (0,)


def test_a_comparison_that_breaks_off_changes_nothing(ada: Any, superuser: Any, tenants: tuple[str, str]) -> None:
    keys = unknown_payments(superuser, tenants[0], "op-1")
    report = compare(ada, covering(line(keys["op-1"])))
    file = provider_file(covering(line(keys["op-1"], "failed")))
    described = describe(file)
    chosen = guessed(described)
    lines = read(file, described, chosen)

    def break_off() -> None:
        with operator_context(ada.pk, writes=True):
            assert comparison.compare(report, lines, chosen, None)
            raise ConnectionError

    with pytest.raises(ConnectionError):
        break_off()
    assert findings(superuser, report) == {"op-1": "happened"}


def test_files_are_removed_after_a_day_in_small_steps(
    ada: Any, superuser: Any, tenants: tuple[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    keys = unknown_payments(superuser, tenants[0], *(f"op-{number}" for number in range(7)))
    old, new = compare(ada, covering(*map(line, keys.values()))), compare(ada, covering(line(keys["op-1"])))
    superuser.execute("UPDATE report SET expires_at = clock_timestamp() WHERE report_id = %s", [old])
    with operator_context(ada.pk):
        assert comparison.find(old) is None  # hidden at once
    monkeypatch.setattr(tasks, "FORGET_ROWS", 3)
    monkeypatch.setattr(tasks, "FORGET_ROUNDS", 2)
    tasks.forget()
    assert superuser.execute("SELECT count(*) FROM report_item WHERE report_id = %s", [old]).fetchone() == (1,)
    tasks.forget()
    left = [
        {bytes_ for (bytes_,) in superuser.execute(f"SELECT report_id FROM {table}").fetchall()}
        for table in ("report", "report_part", "report_item")
    ]
    assert left == [{new}] * 3
    connections["keeper"].close()


def test_a_person_keeps_five_files_at_most(ada: Any, superuser: Any, tenants: tuple[str, str]) -> None:
    unknown_payments(superuser, tenants[0], "op-1")
    sent = [compare(ada, covering()) for _ in range(7)]
    with operator_context(ada.pk):
        assert set(Report.objects.values_list("report_id", flat=True)) == set(sent[2:])


@pytest.mark.long
def test_a_file_from_before_a_late_outcome_proves_only_that_it_happened(
    ada: Any, superuser: Any, tenants: tuple[str, str]
) -> None:
    keys = unknown_payments(superuser, tenants[0], "failed", "absent", "paid")
    lines = covering(line(keys["failed"], "failed"), line(keys["paid"], "paid"))
    before = compare(ada, lines)
    with connections["worker"].cursor() as cursor:
        cursor.execute(
            "SELECT fencewatch.note_rejected(tenant_id, operation_id, fence, 'host/1/aaaa', 'complete', 'paid')"
            " FROM work_item"
        )
    with pytest.raises(comparison.NoBatch), operator_context(ada.pk, writes=True):
        comparison.make_batch(Report.objects.get(report_id=before))
    assert findings(superuser, compare(ada, lines)) == {
        "failed": "not_covered",
        "absent": "not_covered",
        "paid": "happened",
    }
