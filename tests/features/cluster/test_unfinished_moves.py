"""Erasures and legal holds reach what a tenant has left in another database."""

from typing import Any

import pytest
from django.conf import settings
from django.db import DatabaseError, connections, transaction

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.cluster.moving import unfinished
from fencewatch.workitems.features.cluster.sharding.tasks import carry
from fencewatch.workitems.features.retention import erasures, record, tasks
from fencewatch.workitems.features.retention.id_list import ids_in
from fencewatch.workitems.models import Erasure
from tests.factories import batches
from tests.factories.actions import reconcile_with
from tests.factories.items import add_job_type, row
from tests.factories.people import add_person
from tests.factories.tombstones import hour_goes_by
from tests.features.cluster.moving import NORTH, SOUTH, move, rotate, unknown
from tests.fixtures.several import Three

HOLDS_END = "UPDATE legal_hold SET ends_at = ends_at - grace_period(); SELECT end_lifted_holds()"


def with_reasons(superuser: Any) -> set[bytes]:
    found = superuser.execute(
        "SELECT op_digest FROM audit_text JOIN audit_entry USING (entry_id) WHERE verb = 'reconcile'"
    )
    return {digest for (digest,) in found}


def keeper_carries(name: str = "east") -> None:
    with shards.on_shard(name):
        carry()


def call(alias: str, function: str, given: Any) -> Any:
    with connections[alias].cursor() as cursor:
        cursor.execute(f"SELECT fencewatch.{function}(%s)", [given])
        return cursor.fetchone()[0]


def record_of(erasure: Any, person: Any) -> str:
    with shards.on_shard("east"), operator_context(person.pk):
        return record.text_of(Erasure.objects.get(pk=erasure), {})


def test_an_erasure_reaches_the_reasons_that_stayed_behind_and_no_others(three: Three) -> None:
    main, east, _ = three.superusers.values()
    add_job_type(settle_seconds=0)
    ada, olga, otto = add_person("ada", None), *(add_person(name, None, role="auditor") for name in ("olga", "otto"))
    claims = [unknown(NORTH, "grace-1"), unknown(NORTH, "other-1"), unknown(SOUTH, "grace-1")]
    for claim in claims:
        batches.preview(ada, "reconcile", [claim.op_digest])
        reconcile_with(ada, claim, "happened")
    north = row(NORTH, "grace-1")["tenant_digest"]
    move()
    with operator_context(olga.pk, writes=True):
        assert erasures.preview(north, None, key=settings.CONTEXT_KEY).because == "lives_elsewhere"
    for ids, left in ((ids_in("grace-1"), claims[1:]), (None, claims[2:])):
        with shards.on_shard("east"):
            rotate(NORTH)
            with operator_context(olga.pk, writes=True):
                erasure = erasures.preview(north, ids, key=settings.CONTEXT_KEY).erasure_id
                erasures.start(erasure, reason="request 17")
            if ids is None:
                with operator_context(otto.pk, writes=True):
                    erasures.agree(erasure, reason="checked")
            for _ in range(3):
                tasks.erase()
                hour_goes_by(east)
                east.execute("UPDATE tenant SET erased_since = erased_since - interval '61 minutes'")
                east.execute(
                    "UPDATE erasure SET due_at = now() WHERE due_at IS NOT NULL; UPDATE erasure_item SET looked_at = NULL"
                )
        parcel = call("keeper@east", "pack_traces", "main")
        for alias, function, given in (
            ("keeper", "take_traces", parcel[:-1] + bytes([parcel[-1] ^ 1])),
            ("keeper@west", "take_traces", parcel),
            ("keeper@east", "take_receipt", parcel),
        ):
            with pytest.raises(DatabaseError, match="This parcel is"):
                call(alias, function, given)
        text = record_of(erasure, olga)
        assert "waits for another database" in text
        assert record.OWED.format(name="main") in text
        keeper_carries()
        text = record_of(erasure, olga)
        assert "State         ended" in text
        assert record.CONFIRMED.format(name="main") in text
        assert east.execute("SELECT FROM owed_erasure").rowcount == 0
        assert with_reasons(main) == {claim.op_digest for claim in left}
        assert main.execute("SELECT FROM batch WHERE chosen_by <> '{}'").rowcount == len(left)


def test_a_legal_hold_keeps_the_reasons_that_stayed_behind_until_it_is_lifted(three: Three) -> None:
    main, east, west = three.superusers.values()
    add_job_type(settle_seconds=0)
    olga, claim = add_person("olga", None, role="auditor"), unknown(NORTH, "op-1")
    reconcile_with(add_person("ada", None), claim, "happened")
    north = row(NORTH)["tenant_digest"]
    with operator_context(olga.pk, writes=True):
        erasures.place_hold(north, reason="a court")
    move()
    with operator_context(olga.pk, writes=True):
        assert erasures.place_hold(north, reason="another court").because == "lives_elsewhere"
    main.execute("ALTER TABLE audit_entry DISABLE TRIGGER append_only; UPDATE audit_entry SET at = '2001-01-01'")
    tasks.forget()
    assert with_reasons(main) == {claim.op_digest}
    with shards.on_shard("east"), operator_context(olga.pk, writes=True):
        erasures.lift_hold(east.execute("SELECT hold_id FROM legal_hold").fetchall()[0][0], reason="decided")
    east.execute(HOLDS_END)
    without_hold = call("keeper@east", "pack_traces", "main")
    keeper_carries()
    move(to="west")
    before_hold = call("keeper@west", "pack_traces", "main")
    with shards.on_shard("west"), operator_context(olga.pk, writes=True):
        erasures.place_hold(north, reason="a higher court")
    keeper_carries("west")
    for old in (without_hold, before_hold):
        call("keeper", "take_traces", old)
    tasks.forget()
    assert with_reasons(main) == {claim.op_digest}

    with shards.on_shard("west"), operator_context(olga.pk, writes=True):
        erasures.lift_hold(west.execute("SELECT max(hold_id) FROM legal_hold").fetchall()[0][0], reason="decided")
    west.execute(HOLDS_END)
    keeper_carries("west")
    main.execute("UPDATE tenant SET hold_told_at = hold_told_at - interval '6 minutes'")  # silence may hide a hold
    tasks.forget()
    assert with_reasons(main) == {claim.op_digest}
    assert ["main hears nothing" in sentence for sentence, _ in unfinished.problems()] == [True]
    with transaction.atomic("keeper@west"), connections["keeper@west"].cursor() as cursor:
        cursor.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
        with pytest.raises(DatabaseError, match="old news"):
            call("keeper@west", "pack_traces", "main")
    keeper_carries("west")
    assert list(unfinished.problems()) == []
    tasks.forget()
    assert with_reasons(main) == set()


def test_a_large_erasure_goes_in_several_parcels_and_waits_for_a_hold_also_after_a_move_back(three: Three) -> None:
    main, east, _ = three.superusers.values()
    add_job_type(settle_seconds=0)
    ada, olga, claim = add_person("ada", None), add_person("olga", None, role="auditor"), unknown(NORTH, "op-1")
    north = row(NORTH)["tenant_digest"]
    batches.preview(ada, "reconcile", [claim.op_digest])
    move()
    with shards.on_shard("east"):
        reconcile_with(ada, claim, "happened")
    move(to="main")
    with operator_context(olga.pk, writes=True):
        erasure = erasures.preview(north, ids_in("op-1"), key=settings.CONTEXT_KEY).erasure_id
        erasures.start(erasure, reason="request 17")
    tasks.erase()
    main.execute("SELECT owe_erasure(%s, ARRAY(SELECT int4send(generate_series(1, 1500))))", [erasure])
    before_hold = call("keeper", "pack_traces", "east")
    with operator_context(olga.pk, writes=True):
        erasures.place_hold(north, reason="a court")
    carry()
    assert call("keeper@east", "take_traces", before_hold) is None
    assert with_reasons(east) == {claim.op_digest}
    with operator_context(olga.pk, writes=True):
        erasures.lift_hold(main.execute("SELECT hold_id FROM legal_hold").fetchall()[0][0], reason="decided")
    main.execute(HOLDS_END)
    for is_done in (False, True):
        carry()
        assert main.execute("SELECT elsewhere FROM erasure").fetchall() == [({"main": is_done, "east": is_done},)]
    assert with_reasons(east) == set()
    assert main.execute("SELECT FROM batch WHERE chosen_by <> '{}'").rowcount == 0
