"""Writes that are lists of statements: each changes one row, none waits for a worker, and one may remove the row."""

import json
import re
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

from fencewatch.workitems.mirror import sync
from fencewatch.workitems.mirror.table.profile import from_stored
from fencewatch.workitems.mirror.table.sql_text import assignments
from fencewatch.workitems.mirror.writing.transaction import Transaction
from fencewatch.workitems.operations.messages import refusal_message
from tests.factories import batches
from tests.fixtures.processes import wait_until
from tests.mirror import batch_runs
from tests.mirror.attached import Attached, words
from tests.mirror.batch_runs import before, started
from tests.mirror.ledger import GRAVEYARD, GRAVEYARD_PROFILE, LEDGER, LEDGER_PROFILE, PLACES
from tests.mirror.starting import refusal, start
from tests.mirror.team import Team

AT_FIRST = {"1": "waiting", "2": "held", "3": "held", "4": "failed", "5": "failed"}
HAPPENED = {"verdict": "happened", "evidence": "on the statement"}


@pytest.fixture
def ledger(team: Team, attach) -> Attached:
    team.run(LEDGER)
    return attach(profile=LEDGER_PROFILE)


@pytest.fixture
def graveyard(team: Team) -> Team:
    team.run(f"{GRAVEYARD}; INSERT INTO buried (name, ref) VALUES ('a', 'x'), ('b', 'y'), ('c', 'y')")
    return team


@pytest.fixture
def worker(team: Team) -> Iterator[psycopg.Connection]:
    with batch_runs.worker(team) as connection:
        yield connection


def places(team: Team) -> dict[str, str]:
    return dict(team.run(PLACES).fetchall())


def names(team: Team, table: str) -> list[str]:
    return [name for (name,) in team.run(f"SELECT name FROM {table} ORDER BY 1")]


def says(answer, because: str) -> bool:
    return answer.status_code in (409, 422, 503) and refusal_message(because) in words(answer)


def test_each_action_runs_the_statements_that_its_row_needs(team: Team, ledger: Attached) -> None:
    ledger.act("1", "abandon")
    ledger.act("2", "revoke")
    ledger.redrive("4")
    ledger.act("5", "verdict", **HAPPENED)
    assert places(team) == {"1": "failed", "2": "failed", "3": "held", "4": "waiting", "5": "done"}
    assert team.run("SELECT DISTINCT why FROM failed").fetchall() == [("parked; see t.id",)]
    ledger.scan()
    assert ledger.items() == {"1": "unknown", "2": "unknown", "3": "claimed", "4": "queued", "5": "succeeded"}
    assert ledger.alarms() == {}


@pytest.mark.parametrize(("condition", "rows"), [("job_id = -t.id", 0), ("job_id >= t.id", 2)])
def test_a_statement_that_does_not_change_one_row_undoes_its_list(team, attach, caplog, condition, rows) -> None:
    team.run(LEDGER)
    park = f'park = ["INSERT INTO failed (job_id) VALUES (t.id)", "DELETE FROM held WHERE {condition}"]\n'
    attached = attach(profile=re.sub(r"(?s)park = .*?\n]\n", park, LEDGER_PROFILE))
    assert says(attached.send(attached.form("2", "revoke")), "table_refused")
    assert f"statement 2 of write.park would change {rows} rows instead of one" in caplog.text
    assert (places(team), attached.items()["2"]) == (AT_FIRST, "claimed")


def test_a_batch_undoes_only_the_list_that_went_wrong(team: Team, attach) -> None:
    team.run(LEDGER)
    attached = attach(profile=LEDGER_PROFILE.replace("h.job_id = t.id", "h.job_id = t.id AND t.id <> 2"))
    batch = attached.start_batch("revoke", ["2", "3"])
    attached.run_batches(3)
    assert sorted(result for result, _ in batches.results(attached.ours, batch)) == ["done", "refused"]
    assert places(team) == AT_FIRST | {"3": "failed"}


def test_a_take_does_not_wait_for_a_worker_that_completes_its_job(team, ledger, worker, monkeypatch) -> None:
    worker.execute("DELETE FROM held WHERE job_id = 2")
    writes, update = [], Transaction.update
    monkeypatch.setattr(Transaction, "update", lambda *given: writes.extend(sent := update(*given)) or sent)
    assert says(ledger.send(ledger.form("2", "revoke")), "locked")
    assert "could not obtain lock on row" in str(writes[0].error), "the end of a wait is a lock timeout"
    worker.execute("UPDATE job SET done_at = now() WHERE id = 2")
    worker.commit()
    assert places(team) == AT_FIRST | {"2": "done"}


@pytest.mark.parametrize(
    ("job", "verb", "change", "place"),
    [
        ("2", "revoke", "DELETE FROM held WHERE job_id = 2; INSERT INTO held (job_id) VALUES (2)", "held"),
        ("2", "revoke", "DELETE FROM held WHERE job_id = 2; INSERT INTO failed (job_id) VALUES (2)", "failed"),
        ("1", "abandon", "DELETE FROM waiting; INSERT INTO held (job_id) VALUES (1)", "held"),
    ],
    ids=["claimed again", "failed", "claimed"],
)
def test_a_list_is_refused_if_a_worker_moves_the_job_under_its_lock(
    team, ledger, monkeypatch, job, verb, change, place
):
    before(monkeypatch, "update", lambda: team.run(change))
    assert ledger.send(ledger.form(job, verb)).status_code == 409
    assert (places(team), team.run("SELECT FROM failed WHERE why <> ''").rowcount) == (AT_FIRST | {job: place}, 0)


def test_a_take_spares_a_claim_that_begins_while_it_locks_the_former_one(team: Team, attach, worker) -> None:
    team.run(LEDGER)
    pauses = "h.job_id = t.id AND (SELECT pg_advisory_xact_lock_shared(120)) IS NOT NULL"
    attached = attach(profile=LEDGER_PROFILE.replace("h.job_id = t.id", pauses))
    worker.execute("SELECT pg_advisory_xact_lock(120)")
    worker.execute("DELETE FROM held WHERE job_id = 2; INSERT INTO held (job_id) VALUES (2)")
    answered = threading.Event()

    def commit_at_the_pause() -> None:
        waiting = "SELECT FROM pg_locks WHERE objid = 120 AND locktype = 'advisory' AND NOT granted"
        wait_until(lambda: answered.is_set() or worker.execute(waiting).rowcount, what="the take pauses")
        worker.commit()

    with ThreadPoolExecutor(1) as pool:
        committed = pool.submit(commit_at_the_pause)
        answer = attached.send(attached.form("2", "revoke"))
        answered.set()
        committed.result()
    assert (answer.status_code in (409, 503), places(team)) == (True, AT_FIRST)


def test_a_run_that_leaves_the_jobs_own_row_untouched_voids_a_verdict(team: Team, ledger: Attached) -> None:
    ledger.let_settle()
    ledger.deny("4")
    assert ledger.send(ledger.form("4", "redrive")).status_code == 303
    team.run("DELETE FROM failed WHERE job_id = 4; INSERT INTO failed (job_id) VALUES (4)")
    assert (ledger.agree().status_code, places(team)) == (409, AT_FIRST)


def test_a_removed_row_raises_no_alarm_and_its_next_failure_is_the_same_item(graveyard: Team, attach) -> None:
    attached = attach(profile=GRAVEYARD_PROFILE)
    attached.redrive("a", "c")
    attached.act("b", "verdict", **HAPPENED)
    assert (names(graveyard, "buried"), names(graveyard, "live")) == ([], ["a", "c"])
    graveyard.run("INSERT INTO buried (name) VALUES ('c')")  # before any scan has missed it
    attached.scan()
    assert (attached.items(), attached.alarms()) == ({"a": "gone", "b": "succeeded", "c": "unknown"}, {})
    graveyard.run("INSERT INTO buried (name) VALUES ('a'), ('b')")
    attached.scan()
    assert (set(attached.items().values()), attached.alarms()) == ({"unknown"}, {"b": "contradicted"})
    attached.let_settle()
    assert [attached.form(job, "redrive") for job in "ac"] == [None, None], "the verdicts were about the first runs"


def test_a_batch_stops_if_its_first_moved_job_fails_again_after_some_scans(
    graveyard: Team, attach, monkeypatch
) -> None:
    monkeypatch.setattr(sync, "MOVED_SECONDS", 3600)
    attached = attach(profile=GRAVEYARD_PROFILE)
    attached.loosen("", "one")
    attached.let_settle()
    for job in "abc":
        attached.deny(job)
    batch = started(attached, "redrive", first=1)
    for _ in range(3):
        attached.run_batches()
        attached.scan()
    assert (names(graveyard, "live"), attached.items()["a"]) == (["a"], "queued")
    graveyard.run("DELETE FROM live; INSERT INTO buried (name) VALUES ('a')")
    attached.scan()
    attached.run_batches(2)
    assert (batches.standing(attached.ours, batch), names(graveyard, "live")) == (("stopped", "failures"), [])


def test_a_list_is_undone_if_the_row_that_it_removes_is_still_there(graveyard: Team, attach) -> None:
    graveyard.run(
        "CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS"
        " $$ BEGIN INSERT INTO buried VALUES (OLD.*); RETURN NULL; END $$;"
        " CREATE TRIGGER keep AFTER DELETE ON buried FOR EACH ROW EXECUTE FUNCTION keep()"
    )
    attached = attach(profile=GRAVEYARD_PROFILE)
    attached.let_settle()
    attached.deny("a")
    assert says(attached.send(attached.form("a", "redrive")), "table_refused")
    assert names(graveyard, "live") == []


@pytest.mark.parametrize(
    ("requeue", "cause"),
    [
        ("""{ when = "ref = 'y'", sql = "INSERT INTO live (name) VALUES (t.name)" }, "DELETE FROM t\"""", "no `when`"),
        (
            '"INSERT INTO live (name) VALUES (t.name)", "DELETE FROM buried WHERE name = t.name"',
            "without declaring that",
        ),
    ],
    ids=["nothing queues it", "the removal is not declared"],
)
def test_a_redrive_that_would_remove_its_row_wrongly_is_refused(graveyard, attach, caplog, requeue, cause) -> None:
    attached = attach(profile=re.sub("requeue = .*", f"requeue = [{requeue}]", GRAVEYARD_PROFILE))
    attached.let_settle()
    attached.deny("a")
    assert (says(attached.send(attached.form("a", "redrive")), "table_refused"), cause in caplog.text) == (True, True)
    assert (names(graveyard, "buried"), names(graveyard, "live")) == (["a", "b", "c"], [])


def test_a_row_is_not_moved_if_another_has_its_operation_id(graveyard: Team, attach) -> None:
    attached = attach(profile=GRAVEYARD_PROFILE.replace("read = {", 'read = { operation_id = "ref",'))
    attached.let_settle()
    attached.deny("x")
    attached.send(attached.form("x", "redrive"))
    graveyard.run("INSERT INTO buried (name, ref) VALUES ('d', 'x')")
    assert says(attached.agree(), "identity_shared")
    assert names(graveyard, "live") == []


def test_the_start_prints_the_grants_and_a_lacking_one_bars_only_the_rows_that_need_it(team, attach, tmp_path) -> None:
    team.run(f"{LEDGER}; ALTER TABLE held ENABLE ROW LEVEL SECURITY; CREATE POLICY everyone ON held USING (true)")
    (file := tmp_path / "ledger.toml").write_text(LEDGER_PROFILE)
    printed = [
        line.split("  --")[0].strip() for line in start(team, "--profile", str(file)).notes if "  -- write" in line
    ]
    assert sorted(one.removeprefix("GRANT ").removesuffix(f" TO {team.role};") for one in printed) == [
        *("DELETE ON public.failed", "DELETE ON public.held", "DELETE ON public.waiting"),
        *("INSERT ON public.failed", "INSERT ON public.waiting"),
        *("UPDATE (done_at) ON public.job", "UPDATE (job_id) ON public.waiting"),
        *("UPDATE (until) ON public.held", "UPDATE (why) ON public.failed"),
        *("USAGE ON SEQUENCE public.failed_id_seq", "USAGE ON SEQUENCE public.waiting_id_seq"),
    ]
    (kept_back,) = (one for one in printed if "DELETE ON public.held" in one)
    team.run(" ".join(set(printed) - {kept_back}))
    attached = attach(profile=LEDGER_PROFILE, may_update=False)
    attached.act("1", "abandon")
    assert (attached.form("2", "revoke"), kept_back in attached.text(attached.page("2"))) == (None, True)
    team.run(kept_back)
    attached.ours.execute("UPDATE mirrored_row SET relabel_at = relabel_at - interval '1 minute'")
    attached.scan()
    attached.act("2", "revoke")
    assert places(team) == AT_FIRST | {"1": "failed", "2": "failed"}


def test_a_profile_that_sets_no_column_asks_for_the_privilege_to_lock_its_row(graveyard: Team, attach) -> None:
    attached = attach(profile=GRAVEYARD_PROFILE, may_update=False)
    assert f"GRANT UPDATE (buried_at) ON public.buried TO {graveyard.role};" in attached.table.read_only


@pytest.mark.parametrize(
    ("write", "mistake"),
    [
        ("park = []", "write.park: must be SQL in quotes, or a list of 1 to 10 statements"),
        ('succeed = "DELETE FROM t"', "write.succeed: is a statement, so it must be in a list"),
        ('park = ["SELECT 1"]', "statement 1 must begin with INSERT INTO, UPDATE or DELETE FROM"),
        ('park = ["DELETE FROM live WHERE true; DROP TABLE live"]', "statement 1 has a semicolon"),
        ('park = ["DELETE FROM live"]', "statement 1 must have the form DELETE FROM t, or DELETE FROM table WHERE"),
        ('park = ["DELETE FROM live USING buried WHERE true"]', "For other tables' values, use subqueries"),
        ('park = ["UPDATE t SET ref = 1 WHERE true"]', "statement 1 must have the form UPDATE t SET"),
        ('park = ["DELETE FROM live t WHERE true"]', "may use t only for the profile's own row"),
        (
            'park = ["DELETE FROM t"]',
            "statement 1 removes the row, which only the last one of requeue or succeed may do",
        ),
        ('requeue = ["DELETE FROM t"]', "but no statement before it queues the job elsewhere"),
        ('park = ["INSERT INTO live VALUES (1) ON CONFLICT (id) DO UPDATE SET id = 2"]', "would wait for the lock"),
        ('succeed = ["DELETE FROM t", "DELETE FROM live WHERE true"]', "statement 1 removes the row"),
        ('park = [{ if = "true", sql = "UPDATE t SET ref = 1" }]', 'statement 1 must be SQL in quotes, or { when = "'),
        ('park = [{ when = "(", sql = "UPDATE t SET ref = 1" }]', "statement 1 has a `when` that has a bracket"),
        ('park = [{ when = "ref", sql = "UPDATE t SET ref = 1" }]', "`when` of statement 1: argument of WHERE must be"),
        ('park = ["UPDATE t SET ref = 1", "INSERT INTO lives VALUES (1)"]', 'statement 2: relation "lives" does not'),
        ('park = ["INSERT INTO live (name) VALUES (t.nam)"]', "statement 1: column t.nam does not exist"),
        ('park = ["UPDATE t SET body = 1"]', "sets body, but no action may change the key or the payload"),
    ],
)
def test_a_mistake_in_a_list_is_named_at_the_start(graveyard: Team, tmp_path, write: str, mistake: str) -> None:
    (file := tmp_path / "p.toml").write_text(f"{GRAVEYARD_PROFILE.partition('[write]')[0]}[write]\n{write}")
    assert mistake in refusal(graveyard, "--profile", str(file))


def test_statements_may_have_comments_quotes_and_keywords_in_their_values(graveyard: Team, attach) -> None:
    graveyard.run("""CREATE TABLE "Log book" ("where" text, n int DEFAULT 0); INSERT INTO "Log book" VALUES ('a')""")
    requeue = """requeue = ['''
        update public."Log book" AS l   -- from t.name; where
           set n = (SELECT count(*) FROM live WHERE name IS DISTINCT FROM T.name) + 1, "where" = ' where t.name, $1 '
         where l."where" IS NOT DISTINCT FROM t."name";''', 'insert into live(name) select t.name', 'delete from t']"""
    attached = attach(profile=re.sub("requeue = .*", lambda _: requeue, GRAVEYARD_PROFILE))
    attached.redrive("a")
    assert graveyard.run('TABLE "Log book"').fetchall() == [(" where t.name, $1 ", 1)]
    assert names(graveyard, "live") == ["a"]


def test_a_stored_list_reads_back_and_is_a_harmless_set_list_to_an_earlier_release(
    team: Team, ledger: Attached
) -> None:
    ((stored,),) = ledger.ours.execute("SELECT names::text FROM attachment")
    assert from_stored(json.loads(stored)) == ledger.table.resolved
    for write in json.loads(stored)["write"].values():
        assert assignments(write).keys().isdisjoint(ledger.table.relation.columns)
        with pytest.raises(psycopg.errors.UndefinedColumn):
            team.run(f"UPDATE job t SET {write}")
    ((subject,),) = ledger.ours.execute("SELECT subject::text FROM audit_entry WHERE verb = 'attach'")
    assert "when id IN (SELECT job_id FROM waiting): DELETE FROM waiting WHERE job_id = t.id; when" in subject
