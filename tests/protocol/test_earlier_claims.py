"""The SQL functions that decide whether an item's earlier claim may have had an effect (earlier_claims.sql)."""

import json

import pytest

from tests.factories.items import add_job_type, claim_one, enqueue, guard_off
from tests.factories.people import add_person
from tests.factories.restores import restore


@pytest.fixture
def ask(superuser, tenants):
    """Evaluates SQL on a claimed item `w` and its job type `t`, after changing these of their values."""
    add_job_type(target="C")
    enqueue(tenants[0])
    claim_one()

    def ask(expression, job_type=None, **item):
        ((value,),) = superuser.execute(
            f"SELECT {expression} FROM work_item i, job_type j, jsonb_populate_record(i, %s) w,"
            " jsonb_populate_record(j, %s) t WHERE j.name = i.job_type",
            [json.dumps(item), json.dumps(job_type or {})],
        )
        return value

    return ask


def test_a_foreign_claim_may_have_acted_unless_a_repeat_is_harmless(ask):
    answers = [ask("may_have_acted(w, t, timeline())", {"target": target}, foreign_claimed=True) for target in "CAE"]
    assert answers == [True, False, False]


def test_a_foreign_workers_claim_is_not_known_to_have_shared_its_process(ask):
    assert ask("ran_beside_others(w)", runs_alone=False)
    assert not ask("ran_beside_others(w)", runs_alone=False, stamping_fence=None)


def test_only_a_quarantine_refunds_its_attempt(ask):
    refunds = [ask("unspent(w.state, w.fence, w.stamping_fence)", state=state) for state in ("quarantined", "unknown")]
    assert refunds == [1, 0]


def test_a_clearance_does_not_pass_to_the_next_attempt_after_a_move_to_another_system(ask, superuser):
    cleared = {"cleared_for_attempt": 1, "effect_system": "the old provider"}
    assert ask("still_cleared(w, timeline())", **cleared) == 2
    superuser.execute("UPDATE job_type SET moved_at = clock_timestamp() WHERE name <> 'legacy'")
    assert ask("still_cleared(w, timeline())", **cleared) is None


def test_only_an_enqueue_in_the_resend_period_may_date_from_before_the_restore(superuser):
    superuser.execute("UPDATE epoch SET lost_since = '2030-01-01Z', resend_until = '2030-01-10Z'")
    days = "SELECT extract(day FROM first_enqueued(at) AT TIME ZONE 'UTC') FROM unnest(%s::timestamptz[]) at"
    assert superuser.execute(days, [["2030-01-09Z", "2030-01-11Z"]]).fetchall() == [(1,), (11,)]


def test_only_its_own_claim_makes_an_items_takeover_the_first(superuser, tenants):
    add_job_type()
    enqueue(tenants[0], "op-1")
    fence = claim_one().fence
    enqueue(tenants[0], "op-2")
    enqueue(tenants[1], "op-1")
    with guard_off(superuser):
        superuser.execute(
            "UPDATE work_item SET fence = %(fence)s, stamping_fence = %(fence)s, runs_alone = false", {"fence": fence}
        )
    first = superuser.execute("SELECT tenant_id, operation_id FROM work_item w WHERE is_first_takeover(w)")
    assert first.fetchall() == [(tenants[0], "op-1")]


def test_a_lossless_record_from_before_the_first_epoch_does_not_come_back_with_a_restore(
    superuser, tmp_path, monkeypatch
):
    monkeypatch.setenv("FENCEWATCH_MARK_FILE", str(tmp_path / "fencewatch.mark"))
    ada, ben = (add_person(name, None).pk for name in ("ada", "ben"))
    superuser.execute(
        "INSERT INTO lossless_failover (from_timeline, to_timeline, proposed_by, proposed_at, expires_at, confirmed_by,"
        " confirmed_at) SELECT first_timeline, first_timeline + 1, %s, at, at + interval '1 hour', %s, at"
        " FROM epoch, LATERAL (SELECT started_at - interval '1 day') before (at)",
        [ada, ben],
    )
    restore()
    assert superuser.execute("SELECT * FROM lossless_steps()").fetchall() == []
    superuser.execute("UPDATE epoch SET started_at = started_at - interval '2 days' WHERE number = 1")
    assert superuser.execute("SELECT * FROM lossless_steps()").rowcount == 1
