"""Tests that apply only to Laravel: its recognition, its own retry, and the jobs whose redrive would go wrong."""

import json
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from fencewatch.workitems.mirror.profiles.built_in import recognise
from fencewatch.workitems.mirror.profiles.profile_file import read_profile
from tests.fixtures.processes import wait_until
from tests.mirror.libraries.bank import FAILS
from tests.mirror.libraries.laravel import Laravel, LaravelJobs
from tests.mirror.starting import grant_as_printed, refusal, start
from tests.mirror.team import Team

pytestmark = [pytest.mark.programs, pytest.mark.usefixtures("source_at")]

NO_JOBS_TABLE = "The table jobs is missing, differs from Laravel's, or was never used."
CANCELLED = "Its Laravel batch was cancelled"
PAY = "App\\Jobs\\Pay"
_FAILED = (
    "INSERT INTO failed_jobs (uuid, connection, queue, payload, exception) VALUES (%s, 'database', 'default', %s, 'No')"
)


@pytest.fixture
def queue(team: Team, tmp_path: Path) -> Iterator[Laravel]:
    with Laravel.installed(team, tmp_path) as made:
        grant_as_printed(team, made.schema)
        yield made


def test_the_start_of_each_profile_names_the_other_table(queue: Laravel) -> None:
    queue.team.run(f"GRANT SELECT ON jobs TO {queue.team.role}")
    of_failed, of_waiting = (" ".join(start(queue.team, *words).notes) for words in ((), ("--table", "jobs")))
    assert "also has public.jobs (laravel-jobs)" in of_failed
    assert "cannot see waiting, running and stalled jobs" in of_failed
    assert "`--table jobs`" in of_failed
    assert "also has public.failed_jobs (laravel)" in of_waiting
    assert "`--table failed_jobs`" in of_waiting


@pytest.mark.parametrize(
    "table",
    [
        "jobs (id bigserial PRIMARY KEY, queue text, payload text, attempts int, status text, created_at timestamptz)",
        (
            "jobs (id bigserial PRIMARY KEY, queue text, payload text, attempts int, reserved_at timestamptz,"
            " available_at timestamptz, created_at timestamptz)"
        ),
        "failed_jobs (id bigserial PRIMARY KEY, queue text, payload text, exception text, failed_at timestamp)",
        (
            "failed_jobs (id bigserial PRIMARY KEY, uuid uuid UNIQUE, connection text, queue text, payload text,"
            " exception text, failed_at timestamptz)"
        ),
    ],
    ids=["own jobs", "jobs with other types", "own failed_jobs", "failed_jobs with other types"],
)
def test_a_teams_own_table_with_one_of_laravels_names_is_not_recognised(team: Team, source, table: str) -> None:
    team.run(f"CREATE TABLE {table}")
    assert (recognise(source), recognise(source, table.split()[0])) == (None, None)


def test_a_redrive_equals_queue_retry_and_its_item_follows_the_job_to_its_next_failure(queue: Laravel, attach) -> None:
    job, twin = (queue.enqueue(FAILS | {"later_runs": "fails"}) for _ in range(2))
    queue.work_off(job, twin, secret := queue.enqueue(FAILS, encrypted=True))
    queue.team.run(f"UPDATE failed_jobs SET queue = 'mail' WHERE uuid IN ('{job}', '{twin}')")
    attached = attach(profile=queue.profile)
    assert queue.row(attached, job).job_type == "App\\Jobs\\Pay"
    attached.redrive(job, secret)
    queue.call("retry", twin)
    rows = f"""
        SELECT queue, replace(payload, '{job}', '{twin}'), attempts, reserved_at, available_at = created_at,
               date_part('epoch', now()) - available_at BETWEEN 0 AND 60
          FROM jobs WHERE queue = 'mail'"""
    ours, theirs = queue.team.run(rows).fetchall()
    assert ours == theirs
    attached.scan()
    assert (attached.items()[job], attached.alarms()) == ("gone", {twin: "vanished"})
    assert "be in the part of the queue that this dashboard cannot see" in attached.text(attached.page(job))

    queue.team.run("UPDATE jobs SET queue = 'default'")
    queue.work_off(job, secret)
    attached.scan()
    assert (attached.items()[job], attached.alarms().get(job), queue.bank.payments) == ("unknown", None, [secret])
    assert "HTTP 503" in attached.text(attached.page(job))


@pytest.mark.parametrize(
    "change",
    [
        "DROP TABLE jobs",
        "ALTER TABLE jobs RENAME TO queue_jobs; CREATE TABLE jobs (id bigserial PRIMARY KEY, title text)",
        "ALTER SEQUENCE jobs_id_seq RESTART",
        "CREATE SCHEMA shop; ALTER TABLE failed_jobs SET SCHEMA shop; SET search_path = shop, public",
    ],
    ids=["missing", "the team's own", "never used", "in another schema"],
)
def test_without_laravels_table_jobs_only_the_redrive_is_refused(queue: Laravel, attach, change: str) -> None:
    queue.work_off(wanted := queue.enqueue(FAILS), done := queue.enqueue(FAILS))
    queue.team.run(change)
    queue.table = queue.team.run("SELECT format('%s.failed_jobs', current_schema)").fetchone()[0]
    assert start(queue.team).table.read_only == ""
    attached = attach(profile=queue.profile)
    attached.let_settle()
    attached.deny(wanted)
    assert attached.form(wanted, "redrive") is None
    assert NO_JOBS_TABLE in attached.text(attached.page(wanted))
    attached.act(done, "verdict", verdict="happened", evidence="it is on the statement")
    assert queue.team.run("SELECT uuid FROM failed_jobs").fetchall() == [(wanted,)]


def test_a_failed_job_is_not_redriven_while_its_uuid_is_in_the_queue(queue: Laravel, attach) -> None:
    queue.work_off(job := queue.enqueue(FAILS))
    attached = attach(profile=queue.profile, may_update=False)
    attached.let_settle()
    attached.deny(job)
    attached.send(attached.form(job, "redrive"))
    # queue:retry does this, and only then deletes the failed job.
    queue.team.run("INSERT INTO jobs SELECT 99, queue, payload, 0, NULL, 0, 0 FROM failed_jobs")
    assert attached.agree().status_code == 422
    assert [queue.team.run(f"TABLE {table}").rowcount for table in ("jobs", "failed_jobs")] == [1, 1]


@pytest.mark.every_commit
def test_following_the_advice_for_a_job_past_its_retry_until_runs_it_without_an_alarm(queue: Laravel, attach) -> None:
    queue.work_off(job := queue.enqueue(FAILS, lifetime=3600))
    queue.let_pass("2 hours")
    attached = attach(profile=queue.profile)
    attached.let_settle()
    assert "queue:retry" not in attached.text(attached.page(job)), "the command comes after the decision"
    attached.deny(job)
    assert 'next-action" name="act" id="act-run_elsewhere"' in attached.ada.get(attached.page(job)).text
    attached.act(job, "run_elsewhere", worker_exited="yes")
    assert "Run php artisan queue:retry <uuid> now" in attached.text(attached.page(job))
    queue.call("retry", job)
    queue.work_off(job)
    attached.scan()
    assert (queue.bank.payments, attached.items(), attached.alarms()) == ([job], {job: "gone"}, {})


def test_a_payload_with_spaces_in_its_json_is_read_alike(queue: Laravel, attach) -> None:
    payload = '{"displayName": "Refund", "retryUntil": 1700000000}'
    queue.team.run(f"INSERT INTO failed_jobs VALUES (1, 'a', 'database', 'default', '{payload}', 'Error: no')")
    queue.enqueue(later=True)  # so the table jobs is in use
    row = queue.row(attach(profile=queue.profile), "a")
    assert (row.job_type, "retryUntil is over" in row.why_not["requeue"]) == ("Refund", True)


def test_a_payload_decides_which_writes_are_refused(queue: Laravel, attach) -> None:
    """The last three have what Laravel 13 adds to the payload of a plain job, a unique one and a debounced one."""
    jobs = {name: queue.enqueue(FAILS, **{name: True}) for name in ("plain", "encrypted", "chained", "batched")}
    jobs["in time"] = queue.enqueue(FAILS, lifetime=3600)
    added = {
        "new": r"s:15:\"uniqueLockOwner\";s:0:\"\";s:13:\"debounceOwner\";s:0:\"\";",
        "unique": r"s:15:\"uniqueLockOwner\";s:3:\"abc\";",
        "debounced": r"s:13:\"debounceOwner\";s:3:\"abc\";",
    }
    jobs |= {name: queue.enqueue(FAILS) for name in added}
    queue.work_off(*jobs.values())
    for name, text in added.items():
        statement = "UPDATE failed_jobs SET payload = replace(payload, ':{s:', ':{' || %s || 's:') WHERE uuid = %s"
        queue.team.superuser.execute(statement, [text, jobs[name]])
    attached = attach(profile=queue.profile)
    assert {name: sorted(queue.row(attached, job).why_not) for name, job in jobs.items()} == {
        **{name: [] for name in ("plain", "in time", "new")},
        **{name: ["succeed"] for name in ("encrypted", "chained")},
        **{name: ["requeue"] for name in ("unique", "debounced")},
        "batched": ["requeue", "succeed"],
    }
    attached.let_settle()
    attached.act(jobs["chained"], "verdict", verdict="happened", evidence="it is on the statement")
    assert (attached.items()[jobs["chained"]], queue.of(jobs["chained"], "true")) == ("succeeded", True)


@pytest.mark.every_commit
def test_a_job_of_a_live_batch_runs_again_and_one_of_a_cancelled_batch_gets_no_command(queue: Laravel, attach) -> None:
    live, twin = (queue.enqueue(FAILS, batched=True, allows_failures=True) for _ in range(2))
    cancelled, on_redis, late = (queue.enqueue(FAILS, batched=True, lifetime=one) for one in (None, None, 3600))
    queue.work_off(live, twin, cancelled, on_redis, late)
    queue.team.run(f"UPDATE failed_jobs SET connection = 'redis' WHERE uuid = '{on_redis}'")
    queue.let_pass("2 hours", late)
    attached = attach(profile=queue.profile)
    attached.let_settle()
    attached.deny(cancelled)
    page = attached.text(attached.page(cancelled))
    assert (attached.form(cancelled, "redrive"), CANCELLED in page, "queue:retry" in page) == (None, True, False)
    assert all(queue.row(attached, job).why_not["requeue"].startswith(CANCELLED) for job in (on_redis, late))

    attached.redrive(live)
    for job in (twin, cancelled):
        queue.call("retry", job)
    queue.worker()
    wait_until(lambda: not queue.team.run("TABLE jobs").rowcount, what="the queue is empty")
    assert sorted(queue.bank.payments) == sorted([live, twin]), "queue:retry has dropped the third"
    counts = (
        "SELECT pending_jobs, failed_jobs, failed_job_ids, finished_at > 0 FROM job_batches WHERE cancelled_at IS NULL"
    )
    assert queue.team.run(counts).fetchall() == [(0, 1, "[]", True)] * 2


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ("REVOKE ALL ON job_batches FROM {role}", "GRANT SELECT ON job_batches TO {role};"),
        ("DROP TABLE job_batches", "is not in the table job_batches"),
        ("DROP TABLE job_batches; CREATE TABLE job_batches (id int)", "is not in the table job_batches"),
        ("DELETE FROM job_batches", "is not in the table job_batches"),
        ("ALTER TABLE job_batches ENABLE ROW LEVEL SECURITY", "is not in the table job_batches"),
        ("UPDATE job_batches SET id = 'another'", ""),
    ],
    ids=["no privilege", "missing", "the team's own", "empty", "hidden", "pruned"],
)
def test_a_batch_that_cannot_be_read_stops_only_its_own_jobs(queue: Laravel, attach, change: str, reason: str) -> None:
    queue.work_off(plain := queue.enqueue(FAILS), batched := queue.enqueue(FAILS, batched=True))
    queue.team.run(change.format(role=queue.team.role))
    started = start(queue.team)
    assert started.table.read_only == ""
    assert ("GRANT SELECT ON public.job_batches" in " ".join(started.notes)) == ("GRANT" in reason)
    attached = attach(profile=queue.profile, may_update=False)
    found = queue.row(attached, batched).why_not.get("requeue", "")
    assert (reason.format(role=queue.team.role) in found, bool(found)) == (True, bool(reason)), found
    assert "queue:retry" not in found
    attached.redrive(plain)
    assert queue.team.run("SELECT uuid FROM failed_jobs").fetchall() == [(batched,)]


def test_a_taken_job_is_refused_a_rerun_only_if_its_batch_is_seen_to_be_cancelled(team, tmp_path, attach) -> None:
    with LaravelJobs.installed(team, tmp_path) as queue:
        grant_as_printed(team, queue.schema, *queue.options)
        cancelled = queue.enqueue(batched=True)
        team.run("UPDATE job_batches SET cancelled_at = 1")
        live = queue.enqueue(batched=True)
        attached = attach(profile=queue.profile)
        assert queue.row(attached, cancelled).why_not["requeue"].startswith(CANCELLED)
        assert queue.row(attached, live).why_not.keys() == {"succeed"}
        team.run(f"REVOKE ALL ON job_batches FROM {team.role}")
        assert start(team, *queue.options).table.read_only == ""
        assert queue.row(attached, cancelled).why_not.keys() == {"succeed"}


def payload_of(*, properties: str = "", key_of: str = "", owner: str = "", name: str = PAY, **more: object) -> str:
    """Return a payload in the form of Laravel 13. `key_of` is the job whose unique lock is in the payload's context."""

    def serialized(text: str) -> str:
        return f's:{len(text)}:"{text}";'

    hidden = {"laravel_unique_job_key": f"laravel_unique_job:{key_of}:7", "laravel_unique_job_lock_owner": owner}
    context = {"data": [], "hidden": {key: serialized(text) for key, text in hidden.items()} if key_of else []}
    data = {"commandName": PAY, "command": f'O:{len(PAY)}:"{PAY}":1:{{{properties}}}', "batchId": None}
    return json.dumps({"displayName": name, "data": data, "illuminate:log:context": context, **more}, separators=",:")


@pytest.mark.every_commit
def test_a_unique_key_counts_only_for_the_job_that_holds_it(queue: Laravel, attach) -> None:
    """A job inherits the context of the job that dispatches it. The key has a hash if its job has displayName()."""
    hashed = "0123456789abcdef" * 2
    unique = {
        "by class": payload_of(key_of=PAY),
        "by name": payload_of(key_of="Pay now", name="Pay now"),
        "by hash": payload_of(key_of=hashed, name="Pay now"),
        "by owner": payload_of(key_of=hashed, owner="abc", properties='s:15:"uniqueLockOwner";s:3:"abc";'),
    }
    children = {
        "child": payload_of(key_of="App\\Jobs\\Import"),
        "child of a longer name": payload_of(key_of=f"{PAY}Out"),
        "child of a hash": payload_of(key_of=hashed, owner="abc"),
    }
    for number, (name, payload) in enumerate((unique | children).items(), start=100):
        queue.team.superuser.execute(_FAILED, [name, payload])
        queue.team.superuser.execute("INSERT INTO jobs VALUES (%s, %s, %s, 0, NULL, 0, 0)", [number, name, payload])
    queue.enqueue(later=True)  # so the table jobs is in use
    attached = attach(profile=queue.profile)
    assert {name for name in unique | children if queue.row(attached, name).why_not} == unique.keys()
    is_kept = read_profile("laravel-jobs")[0].read["why_not_succeed"]
    assert {name for (name,) in queue.team.run(f"SELECT queue FROM jobs t WHERE ({is_kept}) <> ''")} == unique.keys()


def test_only_a_job_that_had_the_tries_and_the_time_may_have_lost_an_attempt(queue: Laravel, attach) -> None:
    now = int(queue.now())
    payloads = {
        "one try": payload_of(maxTries=1, createdAt=now - 3600),
        "failed at once": payload_of(maxTries=3, createdAt=now),
        "tries of the worker": payload_of(maxTries=None, createdAt=now - 3600),
        "tries until a time": payload_of(maxTries=1, retryUntil=now),
    }
    for name, payload in payloads.items():
        queue.team.superuser.execute(_FAILED, [name, payload])
    queue.team.run(f"UPDATE failed_jobs SET failed_at = to_timestamp({now}) AT TIME ZONE 'UTC'")
    attached = attach(profile=queue.profile)
    assert [queue.row(attached, name).may_have_lost_attempt for name in payloads] == [False, False, True, True]


def test_queue_retry_is_advised_only_if_it_runs_the_job(queue: Laravel, attach) -> None:
    payloads = {
        "debounced": payload_of(properties='s:13:"debounceOwner";s:3:"abc";'),
        "fixed time": payload_of(properties='s:10:"retryUntil";i:1700000000;', retryUntil=1700000000),
        "computed time": payload_of(retryUntil=1700000000),
    }
    for name, payload in payloads.items():
        queue.team.superuser.execute(_FAILED, [name, payload])
    queue.team.run("UPDATE failed_jobs SET connection = 'redis'")
    attached = attach(profile=queue.profile)
    reasons = {name: queue.row(attached, name).why_not["requeue"] for name in payloads}
    assert {name for name in reasons if reasons[name].lower().endswith("run it elsewhere.")} == {"computed time"}
    assert {name for name in reasons if "anew" in reasons[name]} == {"debounced", "fixed time"}


@pytest.mark.every_commit
def test_the_start_names_the_missing_uuid_and_its_advice_works(queue: Laravel, monkeypatch) -> None:
    monkeypatch.chdir(queue.folder)  # the refusal comes with a draft
    queue.work_off(queue.enqueue(FAILS))
    queue.team.run("ALTER TABLE failed_jobs DROP uuid")
    said = [refusal(queue.team, *words) for words in (("--table", "failed_jobs"), ("--profile", "laravel"))]
    assert all("The table has no column uuid" in one for one in said), said
    queue.team.run("; ".join(re.findall("`([A-Z].*?)`", said[0])))
    assert start(queue.team).table.profile.source == "laravel"
    assert queue.team.run("SELECT count(uuid) FROM failed_jobs").fetchall() == [(1,)]


@pytest.mark.long
def test_a_worker_reruns_a_stalled_job_after_retry_after_but_not_one_that_was_taken(team, tmp_path, attach) -> None:
    with LaravelJobs.installed(team, tmp_path) as queue:
        grant_as_printed(team, queue.schema, *queue.options)
        left, taken, redriven = queue.enqueue(retries=True), queue.enqueue(retries=True), queue.enqueue()
        queue.freeze_worker(left, taken, redriven).kill()
        queue.let_pass("2 hours")
        attached = attach(profile=queue.profile)
        for job in (taken, redriven):
            attached.act(job, "revoke")
        attached.redrive(redriven)
        queue.worker(RETRY_AFTER="90")
        queue.wait_for_end(left, redriven)
        assert sorted(queue.bank.payments) == [left, redriven], "its only try was used, and it runs all the same"
        assert queue.row(attached, taken).state == "unknown"
