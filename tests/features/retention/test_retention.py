"""Retention: what is due goes, with its payload, and everything else stays."""

from typing import Any

import pytest
from django.core.management import CommandError, call_command
from django.db import connections

from fencewatch.workitems import protocol
from fencewatch.workitems.features.audit import seals
from fencewatch.workitems.features.retention import payloads, tasks
from fencewatch.workitems.features.retention.rules import BadRule, Rule, set_rule
from fencewatch.workitems.jobs.s3_payloads import S3Payloads
from fencewatch.workitems.jobs.stores import PostgresPayloads
from fencewatch.workitems.states import State
from tests.factories.actions import audit_entries
from tests.factories.items import add_job_type, claim_one, enqueue, guard_off, make_item
from tests.factories.tombstones import age_items, days_go_by, hour_goes_by, retire
from tests.features.retention.rounds import keep


@pytest.fixture(autouse=True)
def job_types(tenants: tuple[str, str]) -> None:
    add_job_type()
    add_job_type("test.other")


def run_round(superuser: Any) -> tuple[int, int]:
    """One whole round of the keeper: how many tombstones it wrote, and how many items it removed."""
    superuser.execute("UPDATE retention_round SET began_at = '-infinity'")
    with connections["keeper"].cursor() as cursor:
        cursor.execute("SELECT tombstones, removed FROM fencewatch.retire(1000000, %s)", [payloads.are_in_bucket()])
        buried, removed = cursor.fetchone()
    return buried, removed


def left(superuser: Any, table: str = "work_item", column: str = "operation_id") -> set[str]:
    return {name for (name,) in superuser.execute(f"SELECT {column} FROM {table}")}


def end(
    tenant: str, operation: str, state: State = State.SUCCEEDED, *, job_type: str = "test.job", **more: Any
) -> None:
    enqueue(tenant, operation, job_type=job_type, **more)
    claim = claim_one(job_type=job_type)
    with connections["worker"].cursor() as cursor:
        cursor.execute(
            "UPDATE work_item SET state = %s, outcome_code = 'x' WHERE tenant_id = %s AND operation_id = %s AND fence = %s",
            [state, claim.tenant_id, claim.operation_id, claim.fence],
        )


def test_the_rule_of_a_job_type_and_of_a_state_comes_before_the_general_one(
    tenants: tuple[str, str], superuser: Any
) -> None:
    keep("work", 100, state="succeeded")
    keep("work", 10, job_type="test.job", state="failed_terminal")
    keep("work", None, job_type="test.other")
    for job_type in ("test.job", "test.other"):
        for state in (State.SUCCEEDED, State.FAILED_TERMINAL):
            end(tenants[0], f"{job_type} {state}", state, job_type=job_type)
    age_items(superuser, days=40)
    assert run_round(superuser) == (1, 0)
    age_items(superuser, days=80)
    hour_goes_by(superuser)
    assert run_round(superuser) == (1, 1)
    hour_goes_by(superuser)
    assert run_round(superuser) == (0, 1)
    assert left(superuser) == {"test.other succeeded", "test.other failed_terminal"}


def test_a_payload_goes_with_the_last_item_that_has_it(tenants: tuple[str, str], superuser: Any) -> None:
    keep("payload", 30)
    keep("work", 100, state="succeeded")
    for tenant in tenants:
        for reference in ("shared", "own-1", "new"):
            PostgresPayloads().put(tenant_id=tenant, payload_ref=reference, body=b"{}")
    end(tenants[0], "own-1", payload_ref="own-1")
    end(tenants[0], "a", payload_ref="shared")
    days_go_by(superuser, 90)
    end(tenants[0], "b", payload_ref="shared")
    end(tenants[0], "c", payload_ref="new")
    run_round(superuser)
    mine = "SELECT payload_ref FROM payload WHERE tenant_id = %s"
    assert {name for (name,) in superuser.execute(mine, [tenants[0]])} == {"shared", "new"}
    days_go_by(superuser, 90)
    for _ in range(2):
        run_round(superuser)
        hour_goes_by(superuser)
    assert left(superuser) == {"b", "c"}
    assert {name for (name,) in superuser.execute(mine, [tenants[0]])} == {"shared"}
    days_go_by(superuser, 90)
    for _ in range(2):
        run_round(superuser)
        hour_goes_by(superuser)
    assert superuser.execute(mine, [tenants[0]]).fetchall() == []
    assert superuser.execute("SELECT count(*) FROM payload").fetchone() == (3,), "the other tenant has the same names"


def test_payloads_in_a_bucket_are_deleted_after_their_items(
    payloads_in_bucket: S3Payloads, tenants: tuple[str, str], superuser: Any
) -> None:
    bucket = payloads_in_bucket
    for tenant in tenants:
        bucket.put(tenant_id=tenant, payload_ref="a", body=b"{}")
    end(tenants[0], "a", payload_ref="a")
    age_items(superuser, days=400)
    run_round(superuser)
    assert left(superuser, "payload_leftover", "payload_ref") == {"a"}
    assert payloads.delete_leftovers() == 0, "a producer may be about to enqueue it"
    superuser.execute("UPDATE payload_leftover SET due_at = due_at - interval '25 hours'")
    assert (payloads.delete_leftovers(), payloads.delete_leftovers()) == (1, 0)
    assert [bucket.exists(tenant_id=tenant, payload_ref="a") for tenant in tenants] == [False, True]
    assert (payloads.delete_tenant(tenants[1]), bucket.exists(tenant_id=tenants[1], payload_ref="a")) == (1, False)


def test_a_round_rests_for_an_hour_and_begins_at_once_when_a_rule_changes(
    tenants: tuple[str, str], superuser: Any
) -> None:
    end(tenants[0], "a")
    age_items(superuser, days=40)
    tasks.retain()
    assert left(superuser, "tombstone", "job_type") == set()
    assert keep("work", 30, state="succeeded")
    assert not keep("work", 30, state="succeeded")
    tasks.retain()
    assert left(superuser, "tombstone", "job_type") == {"test.job"}
    hour_goes_by(superuser)
    tasks.retain()
    assert left(superuser) == {"a"}, "the round began a moment ago"
    superuser.execute("UPDATE retention_round SET began_at = began_at - interval '61 minutes'")
    tasks.retain()
    assert left(superuser) == set()


def test_a_round_in_small_steps_reaches_every_page(tenants: tuple[str, str], superuser: Any) -> None:
    with guard_off(superuser):
        superuser.execute(
            "INSERT INTO work_item (tenant_id, operation_id, payload_hash, payload_ref, state, op_digest, tenant_digest,"
            " digest_key_version, job_type) SELECT tenant_id, n::text, '1', repeat('x', 900), 'succeeded',"
            " sha256((tenant_id || n)::bytea), tenant_digest, 1, 'test.job' FROM tenant, generate_series(1, 60) n"
        )
    age_items(superuser, days=400)
    keep("work", 100, state="succeeded")
    steps = 0
    with connections["keeper"].cursor() as cursor:
        for _ in range(2):
            is_over = False
            while not is_over:
                cursor.execute("SELECT is_over FROM fencewatch.retire(1, false)")
                (is_over,) = cursor.fetchone()
                steps += 1
            hour_goes_by(superuser)
            superuser.execute("UPDATE retention_round SET began_at = '-infinity'")
    assert steps > 20
    assert left(superuser) == set()


def test_the_counts_say_what_is_kept_and_what_is_due(tenants: tuple[str, str], superuser: Any) -> None:
    end(tenants[0], "a")
    age_items(superuser, days=400)
    end(tenants[1], "b")
    run_round(superuser)
    counts = superuser.execute("SELECT under_way, job_type, state, items, due FROM retention_count").fetchall()
    assert counts == [(False, "test.job", "succeeded", 2, 1)]


def test_history_stays_after_its_item_until_its_own_time_is_over(tenants: tuple[str, str], superuser: Any) -> None:
    for tenant in tenants:
        make_item(State.SUCCEEDED, tenant)
    keep("history", 100)
    age_items(superuser, days=90)
    retire()
    hour_goes_by(superuser)
    superuser.execute("UPDATE tombstone SET ended_at = ended_at - interval '20 days'")
    tasks.forget()
    assert len(left(superuser, "work_event", "item_id")) == 2, "the items are still there"
    retire()
    superuser.execute(
        "UPDATE tombstone SET ended_at = ended_at + interval '20 days'"
        " WHERE tenant_digest = (SELECT tenant_digest FROM tenant ORDER BY tenant_id LIMIT 1)"
    )
    tasks.forget()
    assert len(left(superuser, "work_event", "item_id")) == 1
    assert superuser.execute("SELECT array_agg(has_history ORDER BY has_history) FROM tombstone").fetchone() == (
        [False, True],
    )


def test_messages_and_conflicts_stay_until_somebody_has_seen_to_them(tenants: tuple[str, str], superuser: Any) -> None:
    end(tenants[0], "a")
    for number in range(3):
        enqueue(tenants[0], "a", payload_hash=bytes([number]) * 32)
        protocol.reject_intake(source="queue", reason="unparseable", body=bytes([number]))
    hashes = {"enqueue_conflict": "offered_hash", "intake_rejected": "body_hash"}
    for table, column in hashes.items():
        superuser.execute(
            f"UPDATE {table} SET last_at = '2001-01-01', seen_to_at = CASE"
            f" WHEN {column} = (SELECT min({column}) FROM {table}) THEN clock_timestamp() - interval '91 days'"
            f" WHEN {column} = (SELECT max({column}) FROM {table}) THEN clock_timestamp() - interval '89 days' END"
        )
    tasks.forget()
    assert {table: len(left(superuser, table, column)) for table, column in hashes.items()} == dict.fromkeys(hashes, 2)


def test_texts_of_the_audit_log_go_after_their_time_and_the_log_stays_whole(
    tenants: tuple[str, str], superuser: Any
) -> None:
    keep("work", 99)
    superuser.execute("ALTER TABLE audit_entry DISABLE TRIGGER append_only")
    superuser.execute("UPDATE audit_entry SET at = at - interval '4 years'")
    superuser.execute("ALTER TABLE audit_entry ENABLE ALWAYS TRIGGER append_only")
    keep("work", 100)
    tasks.forget()
    texts = superuser.execute(
        "SELECT count(*), min(e.at) > now() - interval '1 day' FROM audit_text JOIN audit_entry e USING (entry_id)"
    )
    assert texts.fetchone() == (1, True)
    seals.seal()
    assert seals.verify().is_whole


def test_a_rule_that_makes_no_sense_is_refused_with_the_next_step(database: Any) -> None:
    for wrong, text in (
        ({"kind": "work", "keep_days": 0}, "from 1 to 36,500"),
        ({"kind": "form", "job_type": "test.job", "keep_days": 1}, "belong to no job type"),
        ({"kind": "reason", "state": "succeeded", "keep_days": 1}, "have no state"),
        ({"kind": "work", "keep_days": 1, "owner": "x" * 201}, "at most 200"),
        ({"kind": "everything", "keep_days": 1}, "Choose one of work"),
    ):
        with pytest.raises(BadRule, match=text):
            set_rule(Rule(**wrong), reason="test")  # type: ignore[arg-type]


def test_the_command_lists_sets_and_drops_rules_on_record(
    database: Any, superuser: Any, capsys: pytest.CaptureFixture[str]
) -> None:
    about = ("work", "--job-type", "test.job", "--reason", "the contract says so")
    call_command("retention", "set", *about, "--days", "forever", "--owner", "Grace")
    call_command("retention", "list")
    listed = capsys.readouterr().out
    for kind, kept, owner in (
        ("work test.job", "forever", "Grace"),
        ("outcome", "until sent", ""),
        ("report", "1 day", ""),
        ("session", "until their end", ""),
    ):
        assert f"{kind:<44} {kept:<15} {owner}" in listed
    call_command("retention", "drop", *about)
    with pytest.raises(CommandError, match="there is no such rule"):
        call_command("retention", "drop", *about)
    with pytest.raises(CommandError, match="there is no such rule"):
        call_command("retention", "drop", *about, "--job-type", "")
    with pytest.raises(CommandError, match="must be a number"):
        call_command("retention", "set", *about, "--days", "soon")
    assert [entry[0] for entry in audit_entries(superuser, "retention_set")] != []
    assert [entry[0] for entry in audit_entries(superuser, "retention_drop")] != []


@pytest.mark.usefixtures("database")
def test_retention_works_for_a_tenth_of_the_time_unless_it_is_given_more(monkeypatch: pytest.MonkeyPatch) -> None:
    given: list[float] = []
    monkeypatch.setattr(tasks, "retire", lambda *, seconds: given.append(seconds))
    tasks.retain()
    monkeypatch.setattr("django.conf.settings.RETAIN_PERCENT", 50)
    tasks.retain()
    assert given == [0.2, 1.0]
