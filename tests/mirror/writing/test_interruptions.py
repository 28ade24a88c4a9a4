"""The audit log stays true if Fencewatch is killed, or a connection is cut, at any round trip of an action or batch."""

import itertools
import json
import subprocess
import sys
from collections import Counter
from collections.abc import Callable, Iterator

import pytest

from fencewatch.workitems.mirror.writing.transaction import Transaction
from fencewatch.workitems.mirror.writing.writes import Unconfirmed
from tests.factories import batches
from tests.fixtures.cluster import Database
from tests.fixtures.processes import ROOT, wait_until
from tests.mirror.attached import Attached
from tests.mirror.batch_runs import allow_slow_groups, started
from tests.mirror.ledger import GRAVEYARD, GRAVEYARD_PROFILE
from tests.mirror.own_servers import OwnServers
from tests.mirror.queues import RUNS
from tests.mirror.team import Team

FAULTS = ("killed", "theirs cut", "ours cut", "the intent's cut", "reply lost")
# Under PROFILE, workers retry a quarantined row, so a rejection must park it.
# The table has no fence, so a trigger counts the writes.
WITHOUT_COUNTER = """
ALTER TABLE work_item DROP fence, DROP attempts, DROP max_attempts, DROP updated_at;
CREATE TABLE written (operation_id text);
CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS
    $$ BEGIN INSERT INTO written VALUES (NEW.operation_id); RETURN NULL; END $$;
CREATE TRIGGER note AFTER UPDATE ON work_item FOR EACH ROW EXECUTE FUNCTION note()
"""
PROFILE = """
table = "work_item"
key = ["tenant_id", "operation_id"]
read = { state = "state", claimable = "state IN ('queued', 'quarantined')", operation_id = "operation_id" }
write = { park = "state = 'dead'" }
"""
DENIAL = {"verdict": "did_not_happen", "evidence": "not on the statement"}


@pytest.fixture
def interrupt(team: Team, database: Database) -> Iterator[Callable[..., str]]:
    environment = database.environment | {"FENCEWATCH_ATTACHED_DATABASE_URL": team.url, "FENCEWATCH_POOL_SIZE": "1"}
    command = [sys.executable, "-m", "tests.mirror.interrupted"]
    with subprocess.Popen(
        command, cwd=ROOT, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as program:

        def interrupt(**order: object) -> str:
            print(json.dumps(order), file=program.stdin, flush=True)
            return program.stdout.readline().strip()

        yield interrupt


def with_rows(team: Team, attach, rows: int, *, has_fence: bool) -> Attached:
    team.add("quarantined", rows, name="op")
    if has_fence:
        return attach()
    team.run(WITHOUT_COUNTER)
    return attach(profile=PROFILE)


both_tables = pytest.mark.parametrize("has_fence", [True, False], ids=["with a fence", "without a counter"])


def open_intents(attached: Attached) -> int:
    return attached.ours.execute("SELECT FROM intent").rowcount


def settle(attached: Attached) -> None:
    """Wait until the interrupted process's transactions have ended, and let the keeper settle its open intents."""
    sessions = (
        "SELECT FROM pg_stat_activity WHERE state <> 'idle' AND backend_type = 'client backend'"
        " AND datname IN (current_database(), %s) AND pid <> pg_backend_pid()"
    )
    wait_until(lambda: not attached.ours.execute(sessions, [attached.team.role]).rowcount, what="its sessions end")
    if open_intents(attached):
        attached.recover()
    assert not open_intents(attached)


def check(attached: Attached, operation: str) -> int:
    """Check that the audit entries and the mirror match the row, and return how often the row was changed."""
    counted = "fence FROM work_item" if attached.table.mapped else "1 + count(*) FROM written"
    ((fence,),) = attached.team.run(f"SELECT {counted} WHERE operation_id = '{operation}'")
    outcomes = Counter(outcome for _, outcome in attached.entries(operation))
    assert (operation, outcomes["applied"], outcomes["undecidable"]) == (operation, fence - 1, 0)
    mirrored = attached.ours.execute("SELECT fence FROM work_item WHERE operation_id = %s", [operation]).fetchall()
    assert mirrored == [(fence,)]
    return fence - 1


def recovered(attached: Attached) -> set[str]:
    return {one for (one,) in attached.ours.execute("SELECT outcome FROM audit_entry WHERE subject ? 'sent_at'")}


@pytest.mark.programs
@pytest.mark.parametrize("fault", [pytest.param(one, marks=[pytest.mark.long] * (one != "killed")) for one in FAULTS])
@both_tables
def test_the_audit_log_matches_the_row_wherever_an_action_is_interrupted(
    team: Team, attach, interrupt, fault: str, has_fence: bool
) -> None:
    attached = with_rows(team, attach, 100, has_fence=has_fence)
    assert attached.ada
    for step in itertools.count():
        operation = f"op-{step + 1}"
        answer = interrupt(
            fault=fault, step=step, user=attached.people["ada"].pk, item=attached.digest(operation).hex()
        )
        settle(attached)
        changes = check(attached, operation)
        if answer.startswith(("applied", "busy", "refused")) and "unconfirmed" not in answer:
            assert changes == answer.startswith("applied"), "what the user was told is true"
        if answer.endswith("done"):
            break
    assert (step > 15, changes) == (True, 1)
    expected = {"theirs cut": {"busy"}, "ours cut": {"applied"}, "the intent's cut": set()}
    assert recovered(attached) == expected.get(fault, {"applied", "busy"})


@pytest.mark.programs
@pytest.mark.parametrize(
    ("fault", "has_fence", "place"),
    [
        pytest.param(*one, marks=[] if one == ("killed", True, 2) else [pytest.mark.long])
        for one in itertools.product(FAULTS, [True, False], [1, 2])
    ],
)
def test_a_batch_changes_each_row_once_wherever_a_group_is_interrupted(
    team: Team, attach, interrupt, monkeypatch, fault, has_fence, place: int
) -> None:
    """The first group has two rows. The second reuses its connections, and has three, of which the table refuses one."""
    allow_slow_groups(team, monkeypatch)
    team.run("ALTER TABLE work_item ADD CHECK (state = 'quarantined' OR operation_id !~ '[49]$')")
    attached = with_rows(team, attach, 250, has_fence=has_fence)
    assert attached.ada
    for step in itertools.count():
        operations = [f"op-{5 * step + n}" for n in range(1, 6)]
        batch = batches.preview(attached.people["ada"], "reject", [attached.digest(one) for one in operations])
        batches.start(attached.people["ada"], batch, first=2, speed=10_000)
        answer = interrupt(fault=fault, step=step, place=place)
        settle(attached)
        changes = [check(attached, operation) for operation in operations]
        assert changes in ([0, 0, 0, 0, 0], [1, 1, 0, 0, 0], [1, 1, 1, 0, 1]), "a group commits as a whole"
        for _ in range(6):
            if batches.standing(attached.ours, batch)[0] != "ended":
                attached.run_batches()
        assert [check(attached, operation) for operation in operations] == [1, 1, 1, 0, 1]
        assert [result for result, _ in batches.results(attached.ours, batch)] == [*["done"] * 3, "refused", "done"]
        assert attached.entries(operations[3]) == [("reject", "refused")]
        if answer == "done":
            break
    assert step > 20
    assert recovered(attached) or fault == "the intent's cut"


@pytest.mark.programs
@pytest.mark.parametrize(
    ("fault", "size"),
    [
        pytest.param(*one, marks=[] if one == ("killed", 1) else [pytest.mark.long])
        for one in itertools.product(FAULTS, [1, 2])
    ],
)
def test_a_list_that_removes_its_row_moves_it_once_wherever_it_is_interrupted(team, attach, interrupt, fault, size):
    """A size of 2 is a batch."""
    team.run(f"{GRAVEYARD}; INSERT INTO buried (name) SELECT generate_series(1, 150)")
    attached = attach(profile=GRAVEYARD_PROFILE.replace("'dead'", "'quarantined'"))
    attached.loosen("", "one")
    ada = attached.people["ada"]
    for step in itertools.count():
        jobs = [str(size * step + n + 1) for n in range(size)]
        attached.rule_out(*jobs)
        if size == 1:
            answer = interrupt(fault=fault, step=step, user=ada.pk, item=attached.digest(jobs[0]).hex(), verb="approve")
        else:
            batch = started(attached, "approve", [attached.digest(job) for job in jobs])
            answer = interrupt(fault=fault, step=step, place=1, seconds=0)
        settle(attached)
        for _ in range(6):
            if size > 1 and batches.standing(attached.ours, batch)[0] != "ended":
                attached.scan()
                attached.run_batches()
        for job in jobs:
            places = [team.run(f"SELECT FROM {table} WHERE name = '{job}'").rowcount for table in ("live", "buried")]
            applied = attached.entries(job).count(("approve", "applied"))
            state = ("gone" if size > 1 else "queued") if applied else "quarantined"  # a batch waits for a scan
            assert (places, attached.items()[job]) == ([applied, 1 - applied], state)
            assert applied or size == 1
        if answer.endswith("done"):
            break
    attached.scan()
    assert (step > 15, applied, attached.items()[job], attached.alarms()) == (True, 1, "gone", {})
    assert "applied" in recovered(attached) or fault in ("theirs cut", "the intent's cut")


@pytest.fixture
def lose_answer(monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[..., None]]:
    """Sends a form whose COMMIT gets no answer. The team's transaction commits if `commits`, or else stays open."""
    open_ones: list[Transaction] = []

    def lose_answer(attached: Attached, form, *, commits: bool, client=None, **given: str) -> None:
        commit = Transaction.commit

        def unanswered(theirs: Transaction) -> None:
            if commits:
                commit(theirs)
            open_ones.append(theirs)
            raise Unconfirmed

        with monkeypatch.context() as patched:
            patched.setattr(Transaction, "commit", unanswered)
            for ending in ("roll_back", "close"):
                patched.setattr(Transaction, ending, lambda _: None)
            assert attached.send(form, client, **given).status_code == 503

    lose_answer.transactions = open_ones
    yield lose_answer
    for one in open_ones:
        one.close()


def test_an_open_intent_blocks_its_item_until_the_teams_transaction_ends(team: Team, attach, lose_answer) -> None:
    team.add("quarantined")
    attached = attach()
    form = attached.form("quarantined-1", "reject")
    lose_answer(attached, form, commits=False)
    attached.recover()
    assert (open_intents(attached), attached.entries("quarantined-1")) == (1, [])
    lose_answer.transactions[0].commit()
    attached.scan()
    assert (attached.items(), attached.form("quarantined-1", "reject")) == ({"quarantined-1": "quarantined"}, None)
    assert attached.send(form).status_code == 503
    attached.recover()
    assert attached.send(form).status_code == 409
    assert [outcome for _, outcome in attached.entries("quarantined-1")] == ["busy", "applied", "changed"]
    assert check(attached, "quarantined-1") == 1


def test_a_recovered_action_keeps_its_users_evidence_and_effect(team: Team, attach, lose_answer) -> None:
    team.add("unknown")
    team.run("UPDATE work_item SET updated_at = now() - interval '1 hour'")
    attached = attach()
    lose_answer(attached, attached.form("unknown-1", "verdict"), commits=True, **DENIAL)
    attached.recover()
    attached.scan()
    assert attached.send(attached.form("unknown-1", "redrive")).status_code == 303, "the verdict counts"
    lose_answer(attached, attached.agreement(), commits=True, client=attached.ben)
    team.run("UPDATE work_item SET state = 'succeeded', fence = fence + 1")  # a worker finishes before the recovery
    attached.recover()
    entries = attached.ours.execute(
        "SELECT verb, outcome, actor, second_person, fence_after, evidence,"
        " text_hash = sha256(salt || convert_to(reason || E'\\x01' || evidence, 'UTF8'))"
        " FROM audit_entry JOIN audit_text USING (entry_id) WHERE subject ? 'sent_at' ORDER BY entry_id"
    ).fetchall()
    ada, ben = (attached.people[name].pk for name in ("ada", "ben"))
    assert entries == [
        ("verdict", "applied", ada, None, 2, DENIAL["evidence"], True),
        ("redrive", "applied", ben, ada, 3, "", True),
    ]
    assert attached.ours.execute("SELECT ended_as FROM second_person_request").fetchall() == [("agreed",)]


def test_a_decision_stored_only_in_the_mirror_is_recovered_and_stands(team: Team, attach, lose_answer) -> None:
    attached = RUNS.attached(team, attach)
    attached.let_settle()
    lose_answer(attached, attached.form("4", "verdict"), commits=True, verdict="happened", evidence="it was paid")
    team.run("UPDATE runs SET note = 'a backfill'")
    attached.recover()
    attached.scan()
    assert (attached.items()["4"], attached.entries("4")) == ("succeeded", [("verdict", "applied")])


@pytest.mark.programs
def test_an_unconfirmed_action_is_undecidable_after_a_failover(pair: OwnServers, attach, lose_answer) -> None:
    pair.team.add("quarantined")
    attached = attach(of=pair.team)
    pair.cut_off()
    lose_answer(attached, attached.form("quarantined-1", "reject"), commits=True)
    team = pair.promote()
    for n in range(20):  # one of these inserts reuses the id of the lost transaction
        team.add("succeeded", name=f"later-{n}")
    ((xid,),) = attached.ours.execute("SELECT their_xid::text FROM intent")
    assert team.run(f"SELECT pg_xact_status('{xid}')").fetchone() == ("committed",)
    attached.source.close()
    attached.recover()
    assert attached.entries("quarantined-1") == [("reject", "undecidable")]
    assert team.run("SELECT fence FROM work_item WHERE state = 'quarantined'").fetchall() == [(1,)]


@pytest.mark.programs
@pytest.mark.parametrize(
    ("commits", "moves_on", "outcomes"),
    [(True, False, {"applied"}), (True, True, {"undecidable"}), (False, True, {"busy", "undecidable"})],
)
def test_after_a_crash_of_the_teams_server_only_the_row_proves_a_commit(
    pair: OwnServers, attach, lose_answer, commits: bool, moves_on: bool, outcomes: set[str]
) -> None:
    pair.team.add("quarantined")
    attached = attach(of=pair.team)
    lose_answer(attached, attached.form("quarantined-1", "reject"), commits=commits)
    team = pair.crash()
    for _ in range(20 * moves_on):
        team.run("UPDATE work_item SET fence = fence + 1")
    attached.source.close()
    attached.recover()
    ((_, outcome),) = attached.entries("quarantined-1")
    assert outcome in outcomes
