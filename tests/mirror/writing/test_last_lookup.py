"""On an attached table, a redrive or an approval runs a last lookup before it writes, and a recount afterwards."""

import random
from collections import Counter
from datetime import UTC, datetime, timedelta

import psycopg
import pytest

from fencewatch.dashboard.services import actions
from fencewatch.workitems.features.foreign import runner
from fencewatch.workitems.mirror.writing.transaction import Transaction
from tests.factories import batches
from tests.factories.late_outcomes import doubles
from tests.fixtures.attach_folder import words
from tests.mirror.queues import MAILS
from tests.mirror.refunds import RECIPE, Keeper, add, work

pytestmark = pytest.mark.system
BY_ARGUMENT = RECIPE.replace("{operation_id}", "{args.of}") + '\nunique = ["args.of"]'
STANDS_IN = "a person’s verdict stands in for it"


@pytest.fixture
def start(team, attach, provider, monkeypatch):
    """Adds and attaches the given rows, and runs their first lookups. The keeper then runs whenever an action waits."""
    monkeypatch.setattr(runner, "POLL_SECONDS", 0.02)
    monkeypatch.setattr("django.conf.settings.RECONCILE_EVERY_SECONDS", 0)

    def start(state="unknown", operations=("ch_1",), *, text=RECIPE, hours=1):
        add(team, state, *operations, hours=hours)
        keeper = Keeper(attached := attach(), text)
        keeper.ask()
        monkeypatch.setattr(actions, "_pause", keeper.ask)
        return attached, keeper

    return start


def request(attached, verb, operation="ch_1"):
    assert attached.send(attached.form(operation, verb)).status_code == 303


def last_entry(attached, verb="agree"):
    statement = "SELECT outcome, outcome_reason, subject ->> 'last_lookup' FROM audit_entry WHERE verb = %s"
    return attached.ours.execute(f"{statement} ORDER BY entry_id DESC", [verb]).fetchone()


def state(team):
    return team.run("SELECT state FROM work_item WHERE operation_id = 'ch_1'").fetchone()[0]


def agreed_batch(attached, verb, operations):
    batch = attached.start_batch(verb, list(operations))
    assert attached.ben
    assert batches.decide(attached.people["ben"], "agree_to_batch", batch).outcome == "applied"
    return batch


def finish(batch, attached, keeper, provider):
    for _ in range(60):
        attached.run_batches()
        keeper.ask()
        work(attached.team, provider)
        attached.scan()
        if batches.standing(attached.ours, batch)[0] == "ended":
            return batches.results(attached.ours, batch)
    raise AssertionError(batches.results(attached.ours, batch))


BOTH = pytest.mark.parametrize(("was", "verb"), [("unknown", "redrive"), ("quarantined", "approve")])


@BOTH
@pytest.mark.smoke
def test_a_late_effect_ends_the_item_and_the_approver_is_told(start, team, provider, was, verb):
    attached, _ = start(was)
    request(attached, verb)
    provider.refund("ch_1")
    answer = attached.agree()
    work(team, provider)
    assert (answer.status_code, state(team), provider.effects("ch_1")) == (409, "succeeded", 1)
    assert "it had happened already" in words(answer)
    assert last_entry(attached) == ("changed", "already_happened", "happened")


@BOTH
def test_after_an_outage_the_same_form_repeats_the_lookup_and_runs_the_job_once(start, team, provider, was, verb):
    attached, keeper = start(was)
    request(attached, verb)
    form, provider.is_down = attached.agreement(), True
    assert attached.send(form, attached.ben).status_code == 503
    assert last_entry(attached, verb) == ("busy", "lookup_unclear", "cannot_tell")
    provider.is_down = False
    keeper.ask()
    assert state(team) == was
    assert [attached.send(form, attached.ben).status_code for _ in "12"] == [303, 303]
    assert last_entry(attached, verb) == ("applied", None, "did_not_happen")
    work(team, provider)
    keeper.recount()
    assert provider.effects("ch_1") == 1
    assert "It happened once, as counted at" in attached.text(attached.page("ch_1"))


def test_a_verdict_that_stands_in_for_the_lookup_is_shown_to_the_approver_and_in_the_review(start, team, provider):
    provider.is_down = True
    attached, keeper = start()
    attached.act("ch_1", "reconcile")
    keeper.ask()
    assert STANDS_IN in attached.text(attached.page("ch_1")), "one person may decide alone"
    batch = batches.preview(attached.people["ada"], "verdict", [attached.digest("ch_1")])
    batches.start(attached.people["ada"], batch, verdict="did_not_happen", evidence="not sent", then="redrive")
    assert STANDS_IN in attached.text(f"/batches/{batch}/", attached.ben)
    batches.decide(attached.people["ada"], "cancel_batch", batch)
    attached.send(attached.form("ch_1", "verdict"), verdict="did_not_happen+redrive", worker_exited="yes")
    assert STANDS_IN in attached.text("/requests/", attached.ben)
    assert (attached.agree().status_code, state(team)) == (303, "queued")
    assert "Run again" in attached.text("/audit/?kind=overrides").partition("Reason")[2]


def test_a_lookup_that_answered_needs_no_stand_in(start, team):
    attached, _ = start()
    request(attached, "redrive")
    assert STANDS_IN not in attached.text("/requests/", attached.ben)
    assert attached.agree().status_code == 303
    assert attached.ours.execute("SELECT FROM audit_entry WHERE subject ? 'verdict_stands_in'").rowcount == 0


@pytest.mark.parametrize(("has_happened", "status"), [(False, "queued"), (True, "done")])
def test_run_now_asks_first(team, attach, provider, monkeypatch, has_happened, status):
    retrying = "INSERT INTO mails (id, type, status, attempts, run_at) VALUES (8, 'refund', 'queued', 1, 'tomorrow')"
    known = f'\nknown_success = {{ operation_id = "ch_0", at = {datetime.now(UTC).date() - timedelta(days=30)} }}'
    profile = MAILS.reading("""due_at = "run_at"\noperation_id = "'ch_' || id\"""") + 'run_now = "run_at = now()"'
    attached = MAILS.attached(team, attach, retrying, profile=profile)
    monkeypatch.setattr(actions, "_pause", Keeper(attached, RECIPE.replace('operation_prefix = "ch_"', "") + known).ask)
    attached.let_settle()
    if has_happened:
        provider.refund("ch_8")
    answer = attached.send(attached.form("ch_8", "run_now"))
    row = team.run("SELECT status, run_at <= now() FROM mails WHERE id = 8").fetchone()
    assert (answer.status_code, row) == (409 if has_happened else 303, (status, not has_happened))
    assert last_entry(attached, "run_now")[2] == ("happened" if has_happened else "did_not_happen")


def test_a_lookup_that_answers_too_late_runs_nothing_and_is_not_reused(start, team, provider, monkeypatch):
    attached, keeper = start()
    request(attached, "redrive")
    with monkeypatch.context() as patch:
        passes = "UPDATE reconcile_run SET started_at = started_at - interval '10 s' WHERE purpose = 'last'"
        patch.setattr(actions, "_pause", lambda: attached.ours.execute(passes))
        attached.agree()
    assert last_entry(attached) == ("busy", "lookup_unanswered", "no_answer")
    keeper.ask()
    assert state(team) == "unknown"
    provider.refund("ch_1")
    attached.agree()
    assert last_entry(attached)[1] == "already_happened"


@pytest.mark.parametrize("change", ["fence = fence + 1", "payload_hash = 'other'"])
@pytest.mark.smoke
def test_the_row_is_unlocked_during_the_lookup_and_a_change_voids_the_approval(start, team, provider, change):
    attached, _ = start()
    request(attached, "redrive")
    team.run("SET lock_timeout = '1ms'")
    provider.around = lambda *_: team.run(f"UPDATE work_item SET {change} WHERE operation_id = 'ch_1'")
    assert (attached.agree().status_code, state(team)) == (409, "unknown")


@pytest.mark.smoke
def test_an_approval_waits_for_the_settle_time(start, team):
    attached, _ = start("quarantined", hours=0)
    request(attached, "approve")
    attached.agree()
    assert (last_entry(attached)[:2], state(team)) == (("busy", "not_settled"), "quarantined")
    attached.let_settle()
    assert (attached.agree().status_code, state(team)) == (303, "queued")


@pytest.mark.parametrize(
    ("late", "because", "now"),
    [
        ("", None, "queued"),
        ("succeeded", "already_happened", "succeeded"),
        ("pending", "lookup_found_record", "unknown"),
    ],
)
def test_a_verdict_outweighs_an_unclear_lookup_until_a_record_appears(start, team, provider, late, because, now):
    attached, _ = start(text=RECIPE.replace('"did not happen"', '"cannot tell"'))
    assert 'write not_found = "did not happen"' in attached.text(attached.page("ch_1"))
    attached.deny("ch_1")
    request(attached, "redrive")
    if late:
        provider.refund("ch_1", status=late)
    attached.agree()
    assert (last_entry(attached)[1], state(team), attached.form("ch_1", "redrive")) == (because, now, None)


@pytest.mark.parametrize("before", ["clear", "too early", "reached"])
def test_a_verdict_does_not_override_a_lookup_outage_that_came_after_it(start, team, provider, before):
    text = RECIPE.replace('"did not happen"', '"cannot tell"') if before == "reached" else RECIPE
    attached, _ = start(text=text, hours=0.01 if before == "too early" else 1)
    attached.let_settle()
    attached.deny("ch_1")
    request(attached, "redrive")
    provider.is_down = True
    assert (attached.agree().status_code, state(team)) == (503, "unknown")
    attached.ours.execute("UPDATE second_person_request SET expires_at = now()")
    attached.deny("ch_1")
    attached.act("ch_1", "redrive")
    assert state(team) == "queued"


def test_a_new_refund_without_an_operation_id_stops_the_redrive(start, team, provider):
    attached, _ = start()
    request(attached, "redrive")
    provider.refund("ch_1", by="")
    attached.agree()
    assert (last_entry(attached)[1], state(team)) == ("lookup_found_record", "unknown")


@pytest.mark.parametrize("first", ["empty", "outage", "pending"])
def test_a_new_refund_stops_each_repeat_of_an_approval_until_the_item_is_rejected(start, team, provider, first):
    attached, _ = start("quarantined", hours=0)
    request(attached, "approve")
    provider.is_down = first == "outage"
    provider.refund("ch_1" if first == "pending" else "ch_9", status="pending")
    attached.agree()
    attached.let_settle()
    provider.is_down, provider.refunds[-1]["status"] = False, "failed"
    provider.refund("ch_1", by="")
    for _ in "12":
        attached.agree()
        assert (last_entry(attached)[1], state(team)) == ("lookup_found_record", "quarantined")
    attached.act("ch_1", "reject")
    attached.let_settle()
    attached.deny("ch_1")
    attached.act("ch_1", "approve")
    assert state(team) == "queued"


@pytest.mark.parametrize(
    ("more", "usual", "failure"),
    [
        ("", {"data": []}, (200, {"error": "busy"})),
        ('list_field = "data"', {"data": []}, (200, {"message": "slow down"})),
        ('list_field = "data"', {"data": []}, (200, {"data": [], "errors": [{"message": "backend timeout"}]})),
        ('list_field = "data"', {"object": "list"}, (200, {"error": "busy"})),
        ('list_field = "data"', {"object": "list"}, (404, b"404 page not found")),
    ],
)
def test_a_verdict_does_not_override_a_new_kind_of_lookup_failure(start, team, system, more, usual, failure):
    system.answer_to = lambda *_: (200, usual)
    attached, _ = start(text=RECIPE.replace('"did not happen"', '"cannot tell"') + f"\n{more}")
    attached.deny("ch_1")
    request(attached, "redrive")
    system.answer_to = lambda *_: failure
    assert (attached.agree().status_code, state(team)) == (503, "unknown")


@pytest.mark.parametrize(
    ("seen", "last", "now"),
    [
        (["pending"], ["pending"], "queued"),
        (["pending"], ["failed"], "queued"),
        (["pending"], ["failed", "pending"], "unknown"),
        (["pending", "failed"], ["pending"], "unknown"),
        (["drafted"], ["pending"], "unknown"),
    ],
)
def test_a_verdict_covers_only_the_open_records_that_were_last_seen(start, team, provider, seen, last, now):
    provider.refund("ch_1", status=seen[0])
    attached, keeper = start(text=RECIPE.replace('"365d"', '"10m"'))
    for status in seen[1:]:
        provider.refunds[-1]["status"] = status
        attached.act("ch_1", "reconcile")
        keeper.ask()
    attached.deny("ch_1")
    request(attached, "redrive")
    provider.refunds.pop()
    for status in last:
        provider.refund("ch_1", status=status)
    attached.agree()
    assert state(team) == now


def test_a_failed_record_that_is_pending_again_stops_the_redrive(start, team, provider):
    for status in ("pending", "failed"):
        provider.refund("ch_1", status=status)
    attached, _ = start()
    attached.deny("ch_1")
    request(attached, "redrive")
    provider.refunds[-1]["status"] = "pending"
    attached.agree()
    assert (last_entry(attached)[1], state(team)) == ("lookup_found_record", "unknown")


def test_text_that_looks_like_json_in_another_row_stops_no_lookup(start, team, provider):
    value = """CASE operation_id WHEN 'mail' THEN '[urgent] hello' ELSE '{"of": "' || operation_id || '"}' END"""
    team.run(f"ALTER TABLE work_item ADD args text GENERATED ALWAYS AS ({value}) STORED")
    add(team, "succeeded", "mail")
    provider.refund("ch_1")
    start(text=BY_ARGUMENT)
    assert state(team) == "succeeded"


@pytest.mark.parametrize("column", ["created_at", "first_seen"])
def test_a_row_is_as_old_as_the_earliest_time_in_a_column_of_any_name(start, team, column):
    team.run(f"ALTER TABLE work_item ADD {column} timestamptz DEFAULT now() - interval '400 days'")
    attached, _ = start()
    assert "older than remembers_records" in attached.text(attached.page("ch_1"))


def test_a_found_effect_is_audited_even_if_the_table_refuses_the_success(start, team, provider):
    attached, _ = start("quarantined")
    request(attached, "approve")
    provider.refund("ch_1")
    team.run("ALTER TABLE work_item ADD CHECK (state <> 'succeeded') NOT VALID")
    attached.agree()
    assert (last_entry(attached)[1:], state(team)) == (("lookup_found_record", "found_record"), "quarantined")


def test_the_effects_of_a_row_deleted_when_done_are_recounted_by_its_last_values(start, team, provider):
    team.run("ALTER TABLE work_item ADD args text GENERATED ALWAYS AS ('{\"of\": \"' || operation_id || '\"}') STORED")
    attached, keeper = start(text=BY_ARGUMENT)
    attached.act("ch_1", "redrive")
    provider.refund("ch_1")
    work(team, provider)
    team.run("DELETE FROM work_item")
    keeper.recount()
    assert doubles(attached.ours) == [(2, True)]


def test_a_failed_row_whose_late_effect_is_found_does_not_advise_another_try(start, team, provider):
    attached, keeper = start()
    attached.act("ch_1", "redrive")
    team.run("UPDATE work_item SET state = 'failed_terminal' WHERE state = 'queued'")
    attached.scan()
    assert "To try again" in attached.text(attached.page("ch_1"))
    provider.refund("ch_1")
    keeper.recount()
    page = attached.text(attached.page("ch_1"))
    assert ("A new operation would act a second time" in page, "To try again" in page) == (True, False)


def test_the_effects_of_a_redrive_that_the_keeper_recovers_are_recounted(start, team, provider, monkeypatch):
    attached, keeper = start()
    request(attached, "redrive")
    commit = Transaction.commit

    def lose_answer(transaction):
        commit(transaction)
        raise psycopg.OperationalError("the answer was lost")

    monkeypatch.setattr(Transaction, "commit", lose_answer)
    assert "it may have been applied" in words(attached.agree())
    attached.recover()
    provider.refund("ch_1")
    work(team, provider)
    keeper.recount()
    assert doubles(attached.ours) == [(2, True)]


def test_a_rejected_payload_runs_again_only_by_an_approval(start, team, provider):
    attached, keeper = start("quarantined")
    attached.act("ch_1", "reject")
    team.run("UPDATE work_item SET outcome_code = NULL")
    attached.scan()
    assert attached.form("ch_1", "approve") is None
    attached.let_settle()
    keeper.ask()
    batch = batches.preview(attached.people["ada"], "redrive", [attached.digest("ch_1")])
    assert batches.results(attached.ours, batch) == [("refused", "payload_rejected")]
    assert attached.form("ch_1", "redrive") is None
    attached.act("ch_1", "approve")
    assert (state(team), last_entry(attached, "approve")[2]) == ("queued", "did_not_happen")


@BOTH
def test_a_batch_runs_only_what_its_last_lookup_has_cleared(start, provider, was, verb):
    attached, keeper = start(was, operations := ("ch_1", "ch_2", "ch_3"))
    batch = agreed_batch(attached, verb, operations)
    provider.refund("ch_2")
    provider.refund("ch_3", status="pending")
    unclear = ("refused", "lookup_found_record") if verb == "redrive" else ("failed", "lookup_unclear")
    assert finish(batch, attached, keeper, provider) == [("done", "succeeded"), ("done", "happened"), unclear]
    assert list(map(provider.effects, operations)) == [1, 1, 0]


def test_a_batch_repeats_a_last_lookup_whose_answer_is_too_old(start, provider):
    attached, keeper = start()
    batch = agreed_batch(attached, "redrive", ["ch_1"])
    attached.run_batches()
    keeper.ask()
    attached.ours.execute("UPDATE reconcile_run SET ended_at = ended_at - interval '11 s'")
    provider.refund("ch_1")
    assert finish(batch, attached, keeper, provider) == [("done", "happened")]


def test_a_batch_says_done_once_only_after_a_recount_of_the_effects(start, team, provider):
    attached, keeper = start()
    batch = agreed_batch(attached, "redrive", ["ch_1"])
    while state(team) == "unknown":
        keeper.ask()
        attached.run_batches()
    provider.is_down = True
    finish(batch, attached, keeper, provider)
    keeper.recount()
    page = attached.text(f"/batches/{batch}/")
    assert ("1 Done, not checked for a double" in page, "Done once" in page, "Done twice" in page) == (
        True,
        False,
        False,
    )
    provider.is_down = False
    keeper.recount()
    assert "1 Done once0 Done twice" in attached.text(f"/batches/{batch}/")
    provider.refund("ch_1")  # within the settle time
    attached.let_settle()
    keeper.recount()
    assert "1 Done twice" in attached.text(f"/batches/{batch}/")
    assert "A lookup has found 2 effects" in attached.text(attached.page("ch_1"))
    assert attached.ours.execute("SELECT FROM reconcile_run WHERE recount_at IS NOT NULL").rowcount == 0


@pytest.mark.parametrize("seed", [1, *(pytest.param(seed, marks=pytest.mark.long) for seed in (2, 3, 4))])
@pytest.mark.parametrize("by_batch", [False, True])
def test_a_late_effect_stops_the_redrive_or_is_reported_as_a_double(start, team, provider, monkeypatch, by_batch, seed):
    """The effect arrives before or after one of the provider's four reads, or between two steps of the action."""
    monkeypatch.setattr("fencewatch.workitems.features.foreign.runner._BATCH", 20)
    points = [*range(1, 9), "requested", "answered", "written"]
    random.Random(seed).shuffle(points)
    point_of = {f"ch_{number}": point for number, point in enumerate(points, start=1)}
    readings, arrived = Counter(), set()

    def arrive(operation, point):
        if point_of.get(operation) == point and operation not in arrived:
            arrived.add(operation)
            provider.refund(operation)

    def around(operation, _):
        readings[operation] += 1
        arrive(operation, readings[operation])

    def ask():
        for (operation,) in team.run("SELECT operation_id FROM work_item WHERE state = 'queued'").fetchall():
            arrive(operation, "written")
        Keeper.ask(keeper)
        # On a slow machine, an answer would grow too old and be asked for again.
        attached.ours.execute("UPDATE reconcile_run SET asked_at = now(), ended_at = now() WHERE purpose = 'last'")
        for operation in (one for one in point_of if readings[one] >= 8):
            arrive(operation, "answered")

    provider.around = around
    attached, keeper = start(operations=point_of)
    keeper.ask = ask
    monkeypatch.setattr(actions, "_pause", ask)
    left = [operation for operation in point_of if attached.items()[operation] == "unknown"]
    if by_batch:
        batch = agreed_batch(attached, "redrive", left)
        for operation in left:
            arrive(operation, "requested")
        finish(batch, attached, keeper, provider)
    else:
        for operation in left:
            request(attached, "redrive", operation)
            arrive(operation, "requested")
            attached.agree()
        ask()
        work(team, provider)
    keeper.recount()

    too_late = {8, "answered", "written"}
    assert (arrived, set(attached.items().values())) == (set(point_of), {"succeeded"})
    assert {point: provider.effects(one) for one, point in point_of.items()} == {p: 1 + (p in too_late) for p in points}
    reported = attached.ours.execute("SELECT operation_id FROM double_effect JOIN work_item USING (op_digest)")
    assert ({point_of[one] for (one,) in reported}, doubles(attached.ours)) == (too_late, [(2, True)] * 3)
