"""A table of a library that no built-in profile fits is named, and its draft has no writes."""

import re
from pathlib import Path

import pytest

from fencewatch.workitems.mirror.profiles.drafting.other_libraries import installed_libraries
from fencewatch.workitems.mirror.profiles.profile_file import built_in_names, read_profile
from fencewatch.workitems.mirror.table.connection import Source
from tests.mirror.profiles.home_grown import LOCK_TIME
from tests.mirror.starting import refusal, start
from tests.mirror.team import Team

GRAPHILE = "id int PRIMARY KEY, run_at timestamptz, attempts int, max_attempts int, last_error text, locked_by text"
PROCRASTINATE = "id int PRIMARY KEY, queue_name text, task_name text, lock text, args jsonb, status text, attempts int"
# The tables in the schema lib, the one with the jobs first, and what the start must say about them.
LIBRARIES = {
    "Hangfire": (
        (
            "job (id int PRIMARY KEY, stateid int, statename text, invocationdata jsonb, createdat timestamptz);"
            " CREATE TABLE jobqueue (id int PRIMARY KEY, jobid int, queue text, fetchedat timestamptz)"
        ),
        "Hangfire, which Fencewatch does not support. A retry must",
    ),
    "JobRunr": (
        "shop_jobrunr_jobs (id text PRIMARY KEY, jobasjson text, jobsignature text, state text, scheduledat timestamptz)",
        "JobRunr, .* from the JSON",
    ),
    "DBOS": ("workflow_status (workflow_uuid text PRIMARY KEY, status text, executor_id text)", "DBOS, .* resume"),
    "pgmq": (
        (
            "q_mail (msg_id int PRIMARY KEY, read_ct int, enqueued_at timestamptz, vt timestamptz, message jsonb);"
            " CREATE TABLE a_mail (LIKE q_mail, archived_at timestamptz)"
        ),
        "pgmq, .* no failed state",
    ),
    "django-q2": (
        "django_q_task (id text PRIMARY KEY, func text, hook text, started timestamptz, stopped timestamptz, success bool)",
        "django-q2, .* only results",
    ),
    "Celery": (
        "django_celery_results_taskresult (id int PRIMARY KEY, task_id text, status text, date_done timestamptz)",
        "django-celery-results, .* broker",
    ),
    "graphile-worker 0.13": (
        f"jobs ({GRAPHILE}, queue_name text, task_identifier text); CREATE TABLE migrations AS SELECT 10 AS id",
        r"graphile-worker at migration 10, which is too old.* 0\.16.*--schema-only.*fencewatch attach --url",
    ),
    "graphile-worker 0.15": (
        f"jobs ({GRAPHILE}, job_queue_id int, task_id int, revision int); CREATE TABLE migrations AS SELECT 14 AS id",
        r"graphile-worker at migration 14, which is too old.* 0\.16",
    ),
    "pg-boss 6": (
        (
            "job (id uuid PRIMARY KEY, name text, state text, retrylimit int, startafter timestamptz, singletonkey text);"
            " CREATE TABLE version AS SELECT 18 AS version"
        ),
        "pg-boss with schema 18, which is too old.*npm install pg-boss@9",
    ),
    "procrastinate 2": (
        f"procrastinate_jobs ({PROCRASTINATE})",
        r"procrastinate 2 or earlier, .* 3\.1.*--migrations-path",
    ),
    "procrastinate 3.0": (
        f"procrastinate_jobs ({PROCRASTINATE}, abort_requested bool)",
        r"procrastinate 3\.0, which is too old",
    ),
}


@pytest.fixture(autouse=True)
def in_empty_folder(team: Team, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    team.run("CREATE SCHEMA lib; SET search_path = lib")


def drafted_writes(said: str) -> list[str]:
    (file,) = re.findall(r"A draft is in (\S+)\.", said)
    return re.findall(r"(?m)^# (park|requeue|succeed) = ", Path(file).read_text())


@pytest.mark.parametrize("library", LIBRARIES)
def test_a_library_without_a_profile_is_named_and_can_only_be_read(team: Team, library: str) -> None:
    tables, about = LIBRARIES[library]
    team.run(f"DROP TABLE public.work_item; CREATE TABLE {tables}")
    said = refusal(team)
    assert re.search(f"(?s)lib.{tables.split()[0]} looks like a table of {about}", said), said
    assert drafted_writes(said) == []
    assert "This draft has no [write]" in Path("profile.toml").read_text()
    assert start(team, "--profile", "profile.toml", "--time-zone", "UTC").table.profile.write == {}


def test_a_library_is_named_before_the_role_may_read_it(team: Team) -> None:
    team.run(f"DROP TABLE public.work_item; CREATE TABLE {LIBRARIES['graphile-worker 0.15'][0]}")
    team.run(f"REVOKE ALL ON jobs, migrations FROM {team.role}")
    assert re.search("(?s)graphile-worker, which is too old.*GRANT SELECT", refusal(team))


def test_a_librarys_other_table_gets_no_writes_but_a_home_grown_one_beside_it_does(team: Team) -> None:
    team.run("RESET search_path")
    LOCK_TIME.create(team)
    team.run(f"CREATE TABLE {LIBRARIES['Hangfire'][0]}")
    said = refusal(team, "--table", "jobqueue")
    assert ("Hangfire" in said, drafted_writes(said)) == (True, [])
    said = refusal(team, "--table", "jobs")
    assert ("Hangfire" in said, drafted_writes(said)) == (False, ["park", "requeue", "succeed"])


def test_the_table_of_each_built_in_library_is_known_under_another_name(team: Team, source: Source) -> None:
    tables = {name: f"lib.renamed_{number}" for number, name in enumerate(built_in_names())}
    for name, table in tables.items():
        columns = ", ".join(f'"{one.split()[0]}" text' for one in read_profile(name)[0].library.columns)
        team.run(f"CREATE TABLE {table} ({columns})")
    assert tables.items() <= {(one.name, one.jobs) for one in installed_libraries(source)}
    said = refusal(team, "--table", tables["oban"])
    assert ("a table of oban" in said, drafted_writes(said)) == (True, [])
