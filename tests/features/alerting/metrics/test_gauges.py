"""The numbers that Prometheus reads are those of the database, for all tenants together."""

import re
from typing import Any

import pytest
from django.db import connections

from fencewatch.workitems import protocol
from fencewatch.workitems.features.alerting.metrics.exposition import exposition
from fencewatch.workitems.features.alerting.metrics.tasks import count
from fencewatch.workitems.jobs.registration.job_type_table import hold
from fencewatch.workitems.states import State
from tests.factories.items import add_job_type, claim_one, enqueue, guard_off, make_item
from tests.factories.many_items import fill
from tests.factories.plain_worker import CLAIM, INSERT
from tests.factories.query_plans import count_scans
from tests.factories.worker_reports import pass_minutes, report, report_work, wait_minutes

SAMPLE = re.compile(r'fencewatch_(\w+)(?:\{((?:\w+="(?:[^"\\\n]|\\[\\"n])*",?)*)\})? (\+Inf|[0-9.e+-]+)')


def numbers() -> dict[str, float]:
    """Each sample by its name and labels, as in `queued_items{job_type="test.job"}`, without the prefix."""
    found: dict[str, float] = {}
    for line in exposition().splitlines():
        if not line.startswith("#"):
            sample = SAMPLE.fullmatch(line)
            assert sample, line
            name = f"{sample[1]}{{{sample[2]}}}" if sample[2] else sample[1]
            assert name not in found
            found[name] = float(sample[3])
    return found


def of_job(name: str, job_type: str = "test.job", **labels: str) -> str:
    more = "".join(f',{label}="{value}"' for label, value in labels.items())
    return f'{name}{{job_type="{job_type}"{more}}}'


def minutes(seconds: float) -> float:
    return seconds // 60


def test_queued_items_count_when_they_are_due(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type()
    assert numbers()[of_job("queued_items")] == 0
    for tenant in tenants:
        enqueue(tenant)
        enqueue(tenant, "strange", job_type="strange.job")
    wait_minutes(superuser, 10)
    with guard_off(superuser):
        superuser.execute(
            "UPDATE work_item SET available_at = available_at + interval '1 day'"
            " WHERE tenant_id = %s AND job_type = 'test.job'",
            [tenants[0]],
        )
    found = numbers()
    assert (found[of_job("queued_items")], minutes(found[of_job("queue_age_seconds")])) == (1, 10)
    assert found[of_job("queued_items", "unregistered")] == 2


def test_claimed_items_are_stalled_without_a_lease_or_without_progress(
    tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type(max_attempts=1)
    for operation in ("lapsed", "silent", "busy"):
        for tenant in tenants:
            enqueue(tenant, operation)
            claim_one()
    with guard_off(superuser):
        for operation, column, past in (("lapsed", "lease_expires_at", 63), ("silent", "progress_at", 34)):
            superuser.execute(
                f"UPDATE work_item SET {column} = clock_timestamp() - interval '{past} minutes'"
                " WHERE operation_id = %s",
                [operation],
            )
    found = numbers()
    assert found[of_job("claimed_items")] == 6
    assert [found[of_job("stalled_items", why=why)] for why in ("lease_over", "no_progress")] == [2, 2]
    assert [minutes(found[of_job("stalled_age_seconds", why=why)]) for why in ("lease_over", "no_progress")] == [63, 32]
    assert minutes(found["sweep_lag_seconds"]) == 63
    with guard_off(superuser):  # a worker takes over what ran beside others, so the sweep has nothing to do
        superuser.execute("UPDATE work_item SET runs_alone = false")
    assert numbers()["sweep_lag_seconds"] == 0


@pytest.mark.parametrize("state", [State.UNKNOWN, State.QUARANTINED])
def test_open_items_count_until_a_person_closes_them(state: State, tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type()
    for tenant in tenants:
        make_item(state, tenant)
        make_item(state, tenant, "closed")
    with guard_off(superuser):
        pass_minutes(superuser, 7, "work_item", "updated_at")
        if state is State.UNKNOWN:
            superuser.execute("UPDATE work_item SET closed = true WHERE operation_id = 'closed'")
    found = numbers()
    assert found[of_job(f"{state}_items")] == (2 if state is State.UNKNOWN else 4)
    assert minutes(found[of_job(f"{state}_age_seconds")]) == 7


def test_what_waits_for_people_and_what_they_hold(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type("first.job", approve_first_run=True)
    add_job_type()
    (until,) = superuser.execute("SELECT clock_timestamp() + interval '1 hour'").fetchone()
    hold("test.job", until=until, reason="the bank is moving")
    for tenant in tenants:
        enqueue(tenant, job_type="first.job")
    found = numbers()
    assert found['waiting_for_people{kind="first_run"}'] == 2
    assert found['waiting_for_people{kind="second_person"}'] == 0
    assert (found[of_job("held")], found[of_job("held", "first.job")]) == (1, 0)


def test_workers_and_what_is_wrong_with_them(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type()
    found = numbers()
    assert (found['trouble{kind="no_worker"}'], found['trouble{kind="no_beat"}']) == (1, 0)
    enqueue(tenants[0])
    enqueue(tenants[1], job_type="strange.job")
    wait_minutes(superuser, 6)
    report_work("host/1", slots=10)
    report_work("host/2", slots=20)
    superuser.execute("UPDATE worker_presence SET seen_at = seen_at - interval '30 seconds' WHERE worker = 'host/2'")
    superuser.execute("UPDATE worker_presence SET held = 3")
    found = numbers()
    assert (found['workers{condition="running"}'], found['workers{condition="silent"}']) == (1, 1)
    assert (found["worker_slots"], found["worker_slots_held"]) == (10, 3)
    assert found['trouble{kind="no_worker"}'] == 0
    assert found[of_job("job_trouble", kind="late")] == 1
    assert found[of_job("job_trouble", "unregistered", kind="unregistered")] == 1
    report("host/1", types={})
    report("host/2", types={})
    found = numbers()
    assert [found[of_job("job_trouble", kind=kind)] for kind in ("late", "no_code", "differs")] == [0, 1, 0]


def test_no_worker_is_missed_where_other_programs_do_all_the_work(
    tenants: tuple[str, str], foreign: Any, superuser: Any
) -> None:
    """Their workers report nothing."""
    key = {"tenant": tenants[0], "operation": "op-1", "hash": b"\x01", "worker": "old"}
    foreign.execute(INSERT, key)
    count()
    assert numbers()['trouble{kind="no_worker"}'] == 1
    assert foreign.execute(CLAIM, key).fetchone() is not None
    count()
    assert numbers()['trouble{kind="no_worker"}'] == 0
    add_job_type()
    assert numbers()['trouble{kind="no_worker"}'] == 1


def test_the_lag_of_seals_publications_outcomes_and_notices(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type(publish_outcomes=True)
    for tenant in tenants:
        make_item(State.SUCCEEDED, tenant)
    pass_minutes(superuser, 9, "outbox", "at")
    superuser.execute(
        "INSERT INTO notice_channel (channel, failing_since, failure, tried_at)"
        " VALUES ('on-call', clock_timestamp() - interval '4 minutes', 'Timeout', clock_timestamp()),"
        "        ('no-news', clock_timestamp() - interval '2 days', 'Timeout', clock_timestamp() - interval '2 days'),"
        "        ('mail', NULL, NULL, NULL)"
    )
    found = numbers()
    assert (found["outbox_items"], minutes(found["outbox_age_seconds"])) == (2, 9)
    assert minutes(found['notices_failing_seconds{channel="on-call"}']) == 4
    assert [found[f'notices_failing_seconds{{channel="{name}"}}'] for name in ("mail", "no-news")] == [0, 0]
    assert found["seal_lag_seconds"] > 0  # the registration of the job type is on record
    assert "publication_lag_seconds" not in found
    with connections["keeper"].cursor() as keeper:
        keeper.execute("SELECT fencewatch.seal(1000), fencewatch.keep_publication(0, 'a note')")
    found = numbers()
    assert (found["seal_lag_seconds"], found["publication_lag_seconds"] > 0) == (0, True)


def test_counters_and_histograms_are_those_of_the_last_count(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type()
    assert "counted_until_timestamp_seconds" not in numbers()
    for tenant in tenants:
        make_item(State.SUCCEEDED, tenant)
    count()
    found = numbers()
    assert [found[of_job("events_total", verb=verb)] for verb in ("enqueue", "complete", "takeover")] == [2, 2, 0]
    assert found[of_job("waited_seconds_bucket", le="86400.0")] == 2
    assert found[of_job("waited_seconds_bucket", le="+Inf")] == found[of_job("waited_seconds_count")] == 2
    assert 0 < found[of_job("ran_seconds_sum")] < 60
    (clock,) = superuser.execute("SELECT extract(epoch FROM clock_timestamp())").fetchone()
    assert 0 <= float(clock) - found["counted_until_timestamp_seconds"] < 60


def test_no_text_from_outside_is_shown(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type()
    add_job_type('odd"\\\nname')
    for tenant in tenants:
        enqueue(tenant, "canary-operation", payload_ref="canary-payload")
        protocol.park(claim_one("canary-host/1/x"), outcome_code="canary-code")
        enqueue(tenant, "canary-operation-2", job_type="canary.job")
    count()
    report_work("canary-worker")
    text = exposition()
    assert "canary" not in text
    assert not any(tenant in text for tenant in tenants)
    digests = superuser.execute("SELECT encode(op_digest, 'hex'), encode(tenant_digest, 'hex') FROM work_item")
    assert not any(digest[:8] in text for row in digests.fetchall() for digest in row)
    assert numbers()[of_job("held", r"odd\"\\\nname")] == 0


def test_the_numbers_of_many_items_are_read_along_indexes(tenants: tuple[str, str], superuser: Any) -> None:
    """Also where the statistics say that the table is empty."""
    add_job_type()
    fill(superuser, rows=40_000)
    of_items = "SELECT oid FROM pg_class WHERE relname ~ '^work_item'"
    superuser.execute(f"DELETE FROM pg_statistic WHERE starelid IN ({of_items})")
    superuser.execute(f"UPDATE pg_class SET reltuples = 0, relpages = 1 WHERE oid IN ({of_items}) AND relkind <> 'S'")
    before = count_scans(superuser)
    found = numbers()
    assert count_scans(superuser) == before
    for state in (State.UNKNOWN, State.QUARANTINED):
        items = superuser.execute("SELECT count(*) FROM work_item WHERE state = %s", [state]).fetchone()
        assert (found[of_job(f"{state}_items")],) == items


def test_the_hold_by_a_failed_check_is_a_trouble_and_silences_no_alert(superuser: Any) -> None:
    add_job_type()
    superuser.execute(
        "INSERT INTO control_check (job_type, code, passed, says, since)"
        " VALUES ('test.job', 'reconciler_answers', false, 'It lies.', now() - interval '1 minute')"
    )
    superuser.execute("SELECT hold_by_checks('test.job', true)")
    found = numbers()
    assert (found[of_job("held")], found[of_job("job_trouble", kind="check_failed")]) == (0, 1)
