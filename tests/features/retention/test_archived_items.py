"""An item in the archive is still there: for people, for a rotation of keys, and until retention removes it."""

from typing import Any
from uuid import uuid4

import pytest
from django.db import connections

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems import protocol
from fencewatch.workitems.features.retention import tasks
from fencewatch.workitems.models import ArchivedItem
from fencewatch.workitems.operations import actions
from fencewatch.workitems.operations.actions import ExpectedState
from fencewatch.workitems.operations.rotation import redigest, retire_tenant_key, rotate_tenant_key, rows_left
from fencewatch.workitems.protocol import Answer
from fencewatch.workitems.states import State
from fencewatch.workitems.verbs import ON_ITEMS
from tests.factories import batches
from tests.factories.actions import act, act_on, reconcile_with
from tests.factories.archive import archive_items, archive_round
from tests.factories.items import claim_one, enqueue, make_item
from tests.factories.people import add_person
from tests.factories.searches import search_as
from tests.factories.tombstones import age_items, days_go_by, hour_goes_by
from tests.features.retention.erasing import BODY, keeper_works, paid_with_traces, preview, read, start
from tests.features.retention.rounds import days_pass, found, hold, keep, lift_holds, pay, run_round

pytestmark = pytest.mark.usefixtures("olga")


def kept(superuser: Any) -> set[tuple[str, str]]:
    return found(superuser, "items()", "operation_id")


def as_shown(superuser: Any, claim: protocol.Claim, reason: str = "the desk asks") -> ExpectedState:
    found_now = superuser.execute("SELECT state, fence FROM archived_item WHERE op_digest = %s", [claim.op_digest])
    state, fence = found_now.fetchone()
    return ExpectedState(state=state, fence=fence, reason=reason, token=uuid4())


def test_people_find_it_only_in_their_own_tenants(ada: Any, tenants: tuple[str, str], superuser: Any) -> None:
    own, foreign = (pay(tenant, "op-1") for tenant in tenants)
    assert archive_items(superuser) == 2
    assert search_as(ada, "op-1").digests == (own.op_digest,)
    with operator_context(ada.pk):
        assert [item.op_digest for item in ArchivedItem.objects.all()] == [own.op_digest]
        assert actions.offers(foreign.op_digest) == ()
    assert act(ada, "reveal", foreign.op_digest, as_shown(superuser, foreign)).because == "no_such_item"


def test_every_action_that_would_change_it_is_refused(ada: Any, tenants: tuple[str, str], superuser: Any) -> None:
    paula = add_person("paula", tenants[0], role="approver")
    paid = pay(tenants[0], "op-1")
    archive_items(superuser)
    answers = {}
    for person in (ada, paula):
        with operator_context(person.pk):
            offers = [offer for offer in actions.offers(paid.op_digest) if offer.because != "not_permitted"]
        for offer in offers:
            answer = act(person, offer.verb, paid.op_digest, as_shown(superuser, paid))
            answers[offer.verb] = (offer.because, answer.outcome, answer.because)
    refused = {verb.code: ("archived", "refused", "archived") for verb in ON_ITEMS}
    assert answers == refused | {"reveal": (None, "applied", None)}
    assert batches.results(superuser, batches.preview(ada, "redrive", [paid.op_digest])) == [("refused", "archived")]


def test_all_of_it_can_be_revealed(ada: Any, tenants: tuple[str, str], superuser: Any) -> None:
    paula = add_person("paula", tenants[0], role="approver")
    paid = paid_with_traces(ada, tenants[0], "grace-1")
    archive_items(superuser)
    shown = {field: as_shown(superuser, paid) for field in ("operation_id", "provider_reference", "error", "payload")}
    for field, seen in shown.items():
        assert act(paula, "reveal", paid.op_digest, seen, field=field).outcome == "applied"
    tokens: list[Any] = [seen.token for seen in shown.values()]
    with operator_context(paula.pk):
        texts = [str(actions.revealed(token)).splitlines()[-1] for token in tokens[:3]]
        payload = actions.revealed_payload(tokens[3])
    assert texts == ["grace-1", "re_grace-1", "no account for grace-1"]
    assert payload
    assert payload.body == BODY
    assert act(ada, "reveal", paid.op_digest, as_shown(superuser, paid), field="payload").because == "not_permitted"
    assert act(ada, "reveal", paid.op_digest, as_shown(superuser, paid, "grace-1")).because == "reason_names_the_item"


def test_a_batch_that_stood_still_for_days_learns_what_became_of_its_items(
    ada: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    fails, happened = (make_item(State.UNKNOWN, tenants[0], name) for name in ("op-1", "op-2"))
    reconcile_with(ada, fails, "did_not_happen")
    first, second = (batches.preview(ada, "redrive", [claim.op_digest]) for claim in (fails, happened))
    batches.start(ada, first)
    batches.run(superuser=superuser)
    batches.start(ada, second)
    protocol.fail(claim_one(), outcome_code="refused")
    act_on(add_person("paula", tenants[0], role="approver"), "replace", fails)
    reconcile_with(ada, happened, "happened")
    assert archive_items(superuser) == 2
    batches.run(2, superuser=superuser)
    assert batches.results(superuser, first) == [("failed", "failed_terminal")]
    assert batches.results(superuser, second) == [("changed", "succeeded")]


def test_it_gets_a_new_digest_and_stays_taken_without_the_old_key(
    ada: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    north, south = tenants
    old, _, foreign = pay(north, "op-1"), pay(north, "op-3"), pay(south, "op-1")
    archive_items(superuser)
    rotate_tenant_key(tenant_id=north)
    pay(north, "op-2")
    too_early = retire_tenant_key(tenant_id=north, version=1)
    assert too_early
    assert too_early.rows_left
    assert rows_left(tenant_id=north)
    assert sum(batch.changed for batch in redigest(tenant_id=north, batch=1)) == 2
    assert list(redigest(tenant_id=north)) == []
    retired = retire_tenant_key(tenant_id=north, version=1)
    assert retired
    assert retired.retired
    again = enqueue(north)
    assert again.outcome == Answer.REPLAY
    assert search_as(ada, "op-1").digests == (again.op_digest,) != (old.op_digest,)
    assert found(superuser, "archived_item", "op_digest") > {(north, again.op_digest), (south, foreign.op_digest)}


def test_its_payload_itself_and_its_history_go_each_at_their_time(
    ada: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    def left_after(days: int) -> set[str]:
        days_go_by(superuser, days)
        run_round(superuser)
        tasks.forget()
        return {table for table in tables if superuser.execute(f"SELECT FROM {table}").rowcount}

    tables = {"archived_item", "item_key", "payload", "work_event", "handler_error", "provider_reference"}
    keep("payload", 30)
    keep("history", 60)
    paid_with_traces(ada, tenants[0], "op-1")
    archive_items(superuser)
    superuser.execute("UPDATE payload SET stored_at = stored_at - interval '100 days'")
    assert left_after(0) == tables
    assert left_after(30) == tables - {"payload"}
    assert left_after(30) == tables - {"payload", "work_event"}
    assert left_after(30) == tables - {"payload", "work_event"}, "it takes two rounds, as in the work table"
    assert left_after(0) == set()
    assert enqueue(tenants[0]).outcome == Answer.REPLAY


@pytest.mark.parametrize("days", [3, 8])
def test_retention_may_be_shorter_than_the_time_in_the_work_table(
    tenants: tuple[str, str], superuser: Any, days: int
) -> None:
    keep("work", 2, state="succeeded")
    pay(tenants[0], "op-1")
    age_items(superuser, days=days)
    pay(tenants[1], "op-1")
    for _ in range(2):
        archive_round(superuser)
        run_round(superuser)
    assert kept(superuser) == found(superuser, "payload", "payload_ref") == {(tenants[1], "op-1")}


def test_a_payload_stays_while_an_archived_item_has_it_too(tenants: tuple[str, str], superuser: Any) -> None:
    for tenant in tenants:
        pay(tenant, "op-1", payload_ref="form")
    age_items(superuser, days=100)
    pay(tenants[0], "op-2", payload_ref="form")
    assert archive_items(superuser) == 3
    run_round(superuser, times=2)
    days_pass(superuser)
    assert kept(superuser) == {(tenants[0], "op-2")}
    assert found(superuser, "payload", "payload_ref") == {(tenants[0], "form")}


def test_retention_counts_both_tables_page_by_page(tenants: tuple[str, str], superuser: Any) -> None:
    for number in range(18):  # a few of these rows fill a page
        pay(tenants[number % 2], f"{number:0800}")
        if number == 12:
            archive_items(superuser)
    for _ in range(2):
        superuser.execute("UPDATE retention_round SET began_at = '-infinity'")
        with connections["keeper"].cursor() as cursor:
            while not cursor.execute("SELECT is_over FROM fencewatch.retire(1, false)").fetchone()[0]:
                pass
        assert superuser.execute("SELECT items FROM retention_count").fetchall() == [(18,)]


def test_a_legal_hold_protects_it_from_retention_and_erasure(
    olga: Any, north: bytes, tenants: tuple[str, str], superuser: Any
) -> None:
    held, _ = (pay(tenant, "op-1") for tenant in tenants)
    archive_items(superuser, days=100)
    hold(olga, superuser, tenants[0], held)
    erasure = preview(olga, north, ["op-1"])
    assert read(olga, erasure).found == {"operations": 1, "held": 1}
    start(olga, erasure)
    keeper_works(superuser)
    run_round(superuser, times=2)
    assert kept(superuser) == found(superuser, "payload", "payload_ref") == {(tenants[0], "op-1")}
    lift_holds(olga)
    run_round(superuser, times=2)
    assert kept(superuser) == set()


def test_an_item_that_moves_during_its_erasure_is_erased_in_the_archive(
    olga: Any, north: bytes, tenants: tuple[str, str], superuser: Any
) -> None:
    for tenant in tenants:
        pay(tenant, "op-1")
    start(olga, preview(olga, north, ["op-1"]))
    tasks.erase()
    hour_goes_by(superuser)
    archive_items(superuser)
    assert found(superuser, "work_item", "operation_id") == set()
    keeper_works(superuser)
    assert kept(superuser) == {(tenants[1], "op-1")}
    assert enqueue(tenants[0], payload_hash=bytes(32)).outcome == Answer.REPLAY
