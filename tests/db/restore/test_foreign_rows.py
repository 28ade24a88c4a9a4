"""Foreign workers ask no system before they act. After a restore, their rows wait for a person."""

from typing import Any

import pytest
from django.db import DatabaseError, connections, transaction

from fencewatch.workitems import protocol
from tests.factories.actions import act, age_items, rule_out, seen
from tests.factories.items import HASH, guard_off, let_leases_run_out, row
from tests.factories.page_forms import text
from tests.factories.people import add_person, digest_of, signed_in
from tests.factories.plain_worker import CLAIM, COMPLETE, INSERT, MINE, claimed_by, declare, quarantined_by
from tests.factories.restores import restore, suspend
from tests.factories.second_person import decide, request_verb

RELEASE = f"UPDATE work_item SET state = 'queued' {MINE}"


@pytest.fixture
def north(tenants: tuple[str, str]) -> str:
    return tenants[0]


def insert(foreign: Any, tenant: str, operation: str = "op-1") -> None:
    foreign.execute(INSERT, {"tenant": tenant, "operation": operation, "hash": HASH})


def claim(foreign: Any) -> str | None:
    """The operation that a plain claim gets."""
    found = foreign.execute(CLAIM, {"worker": "node-2"}).fetchone()
    return found and str(found[1])


def lose(superuser: Any) -> None:
    suspend(superuser)
    restore()


def parked(limit: int = 100) -> int:
    return protocol.sweep(limit=limit, using="keeper").unknown


def test_open_rows_and_those_of_the_resend_period_become_unknown(foreign: Any, superuser: Any, north: str) -> None:
    claimed_by(foreign, north, "claimed")
    let_leases_run_out(superuser)
    insert(foreign, north, "queued")
    suspend(superuser)
    insert(foreign, north, "while suspended")
    assert (claim(foreign), parked()) == (None, 0)
    restore()
    insert(foreign, north, "sent again")
    superuser.execute("UPDATE epoch SET resend_until = started_at WHERE resend_until IS NOT NULL")
    insert(foreign, north, "new")
    assert [claim(foreign), claim(foreign)] == ["new", None]  # also without a keeper
    assert [parked(2), parked(2), parked(2)] == [3, 1, 0]
    found = superuser.execute("SELECT state, outcome_code, count(*) FROM work_item GROUP BY 1, 2 ORDER BY 1")
    assert found.fetchall() == [("claimed", None, 1), ("unknown", "restored", 4)]


def test_a_worker_with_a_running_lease_may_finish_but_not_hand_back(foreign: Any, superuser: Any, north: str) -> None:
    finishes, releases = claimed_by(foreign, north, "finishes"), claimed_by(foreign, north, "releases")
    lose(superuser)
    assert parked() == 0
    assert [foreign.execute(COMPLETE, finishes).rowcount, foreign.execute(RELEASE, releases).rowcount] == [1, 1]
    assert (claim(foreign), parked()) == (None, 1)


def test_people_read_why_and_their_decision_lets_it_run(foreign: Any, superuser: Any, north: str) -> None:
    ada, bob = add_person("ada", north), add_person("bob", north)
    insert(foreign, north)
    lose(superuser)
    parked()
    assert "a failover or a restore may have lost" in text(signed_in(ada).get(f"/work/{digest_of(north)}/"))
    assert "may have run before the database was restored" in text(signed_in(ada).get("/"))
    age_items(superuser, seconds=600)
    assert act(ada, "verdict", row(north)["op_digest"], seen(north), verdict="did_not_happen").outcome == "applied"
    assert decide(bob, request_verb(ada, "redrive", north)).outcome == "applied"
    assert (parked(), claim(foreign)) == (0, "op-1")
    let_leases_run_out(superuser)
    assert (parked(), claim(foreign)) == (0, "op-1")  # from now on as any other row
    let_leases_run_out(superuser)
    lose(superuser)
    assert (claim(foreign), parked()) == (None, 1)


def test_an_approval_does_not_say_that_a_row_has_not_run(foreign: Any, superuser: Any, north: str) -> None:
    pia, paul = (add_person(name, north, role="approver") for name in ("pia", "paul"))
    quarantined_by(foreign, north)
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET cleared_for_attempt = 1")  # somebody had let it run again
    rule_out(superuser, pia, north)
    lose(superuser)
    assert act(pia, "approve", row(north)["op_digest"], seen(north)).because == "verdict_needed"
    rule_out(superuser, pia, north)
    assert decide(paul, request_verb(pia, "approve", north)).outcome == "applied"
    assert (claim(foreign), parked()) == (None, 1)


@pytest.mark.parametrize("target", ["A", "E"])
def test_rows_that_may_repeat_go_on(target: str, foreign: Any, superuser: Any, north: str) -> None:
    declare({"target": target, "side_effect": "reversible"})
    insert(foreign, north)
    lose(superuser)
    assert (parked(), claim(foreign)) == (0, "op-1")


def test_rows_go_on_after_a_mere_failover_also_after_an_earlier_restore(
    foreign: Any, superuser: Any, north: str
) -> None:
    lose(superuser)
    superuser.execute("UPDATE epoch SET resend_until = started_at WHERE resend_until IS NOT NULL")
    insert(foreign, north)
    with guard_off(superuser):  # as if the restore had been one timeline earlier
        superuser.execute("UPDATE work_item SET enqueue_timeline = enqueue_timeline - 1")
        superuser.execute(
            "UPDATE epoch SET from_timeline = from_timeline - 1, first_timeline = first_timeline - 1"
            " WHERE kind = 'lossy'"
        )
    assert (parked(), claim(foreign)) == (0, "op-1")


def test_the_guard_lets_the_sweep_make_only_such_rows_unknown(foreign: Any, superuser: Any, north: str) -> None:
    def refuses(change: str) -> None:
        with pytest.raises(DatabaseError, match="a sweep moves the fence only"), transaction.atomic(using="owner"):
            connections["owner"].cursor().execute(
                f"UPDATE work_item SET {change}, fence = fence + 1 WHERE set_config('fencewatch.action', %s, true) <> ''",
                ['{"verb": "sweep"}'],
            )

    insert(foreign, north)
    refuses("state = 'unknown'")
    lose(superuser)
    refuses("state = 'succeeded'")
    refuses("state = 'unknown', max_attempts = 9")
    assert parked() == 1
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET state = 'quarantined'")
    refuses("state = 'unknown'")
