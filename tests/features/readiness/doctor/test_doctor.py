"""`fencewatch doctor` names what is wrong, and the next step that it names mends it."""

import io
import os
import secrets
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from django.core.management import call_command
from django.db import connections

from fencewatch.demo import servers
from fencewatch.workitems.db.guards import preconditions
from fencewatch.workitems.db.guards.role_script import script
from fencewatch.workitems.features.readiness.doctor import installation
from fencewatch.workitems.features.readiness.doctor.findings import Finding
from fencewatch.workitems.features.readiness.doctor.installation import run_checks
from fencewatch.workitems.features.retention.rules import name_owner
from fencewatch.workitems.states import State
from tests.factories.items import add_job_type, enqueue, make_item
from tests.factories.people import add_person
from tests.factories.tombstones import age_items, retire
from tests.factories.worker_reports import report, wait_minutes
from tests.fixtures.cluster import PASSWORDS, ROLES, Cluster, Database
from tests.fixtures.processes import ROOT, wait_until
from tests.fixtures.standby import replicated
from tests.fixtures.warm import run_python


@pytest.fixture(autouse=True)
def in_use(tenants: tuple[str, str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """There is a person who answers for old data, and a worker that has the code of test.job."""
    monkeypatch.setenv("FENCEWATCH_MARK_FILE", str(tmp_path / "fencewatch.mark"))
    add_person("ada", tenants[0])
    name_owner("ada", reason="test")
    report()


def faults() -> dict[str, Finding]:
    """What is not well, by the thing that was looked at."""
    of_server = ("other programs", "other installations")  # the databases of all tests share a server and its roles
    return {about: finding for about, finding in run_checks() if finding.mark != "ok" and about not in of_server}


def told() -> tuple[int, str]:
    """The exit status and the text of the command."""
    out = io.StringIO()
    try:
        call_command("doctor", stdout=out)
    except SystemExit as ended:
        return int(ended.code or 0), out.getvalue()
    return 0, out.getvalue()


def test_if_all_is_well_each_thing_has_one_line() -> None:
    code, text = told()
    assert (code, faults()) == (0, {})
    lines = [line.split(":")[0].split(maxsplit=1)[1] for line in text.splitlines() if not line.startswith(" ")]
    assert lines == [check.name for check in installation.CHECKS if not check.on_mirror]


def test_the_next_step_has_a_line_of_its_own(superuser: Any) -> None:
    superuser.execute("DELETE FROM worker_presence")
    code, text = told()
    assert code == 1
    assert "WRONG  workers: No worker reports" in text
    assert "\n         fencewatch worker\n" in text


def test_commands_are_named_as_they_are_called(superuser: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    superuser.execute("DELETE FROM worker_presence")
    monkeypatch.setattr(sys, "argv", ["./manage.py", "doctor"])
    assert "\n         fencewatch worker\n" in told()[1]


def test_finished_work_that_nobody_removes_is_named(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type()
    make_item(State.SUCCEEDED, tenants[0])
    age_items(superuser, days=400)
    retire()
    superuser.execute("UPDATE retention_count SET due_since = due_since - interval '7 hours'")
    assert "not removed in time" in faults()["old data"].says
    superuser.execute("DELETE FROM retention_count")
    superuser.execute("UPDATE retention_rule SET owner = '' WHERE kind = 'session'")
    assert "no owner" in faults()["old data"].says


# ---------------------------------------------------------------------------------------------------------------------
# The server
# ---------------------------------------------------------------------------------------------------------------------
def test_a_wrong_password_is_given_to_the_server_by_the_script_for_roles(
    superuser: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(connections.settings["keeper"], "PASSWORD", "another")
    connections["keeper"].close()
    (fault,) = faults().values()
    assert fault.says.startswith("FENCEWATCH_KEEPER_DATABASE_URL: password authentication failed for user")
    assert fault.run.startswith("fencewatch roles | psql ")
    out = io.StringIO()
    call_command("roles", stdout=out)
    try:
        superuser.execute(out.getvalue().encode())
        assert faults() == {}
    finally:
        superuser.execute(script(passwords=PASSWORDS, iterations=1).encode())


def test_if_the_server_does_not_answer_the_rest_is_left_out(monkeypatch: pytest.MonkeyPatch) -> None:
    connections["owner"].close()
    monkeypatch.setitem(connections.settings["owner"], "PORT", str(servers.free_port()))
    fault, rest = faults().values()
    assert "Connection refused. Check that PostgreSQL runs there" in fault.says
    assert (rest.mark, rest.says) == ("-", "not checked, since they need the database")


def test_a_server_that_is_too_old_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(preconditions, "OLDEST_SERVER", 99)
    assert "Fencewatch needs 99 or newer: upgrade the server" in faults()["database"].says


def test_a_role_that_could_bypass_the_rules_is_named(superuser: Any) -> None:
    superuser.execute("ALTER ROLE fencewatch_web BYPASSRLS")
    try:
        found = faults()
    finally:
        superuser.execute("ALTER ROLE fencewatch_web NOBYPASSRLS")
    assert "fencewatch_web in FENCEWATCH_WEB_DATABASE_URL has BYPASSRLS" in found["roles"].says
    assert "rules" in found


def test_other_programs_that_came_later_get_their_rights(superuser: Any) -> None:
    name = f"Reports {secrets.token_hex(4)}"
    superuser.execute(f'CREATE ROLE "{name}"')
    try:
        (note,) = [finding for about, finding in run_checks() if about == "other programs"]
        assert note.mark == "note"
        assert name in note.says
        superuser.execute(note.run.encode())
        (fine,) = [finding for about, finding in run_checks() if about == "other programs"]
        assert fine.mark == "ok"
    finally:
        superuser.execute(f'DROP ROLE "{name}"')


def test_a_clock_that_differs_is_a_remark(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(installation, "CLOCKS_DIFFER_SECONDS", -1)
    assert faults()["clocks"].mark == "note"
    assert told()[0] == 0


@pytest.mark.programs
def test_a_missing_synchronous_standby_is_named(backup: Path) -> None:
    with replicated(backup) as pair:
        pair.replicate_synchronously()
        assert "replication" not in faults()
        pair.cut_off_standby()
        fault = faults()["replication"]
        assert fault.says.startswith("every change waits for a synchronous standby, and none is connected.")
        for statement in fault.run.split("; "):
            pair.superuser.execute(statement.encode())
        wait_until(lambda: "replication" not in faults(), what="the setting")


# ---------------------------------------------------------------------------------------------------------------------
# The database
# ---------------------------------------------------------------------------------------------------------------------
def test_migrations_that_have_not_run_are_counted(superuser: Any) -> None:
    superuser.execute("DELETE FROM django_migrations WHERE app = 'sessions'")
    fault, rest = faults().values()
    assert (fault.says, fault.run) == ("migrations that have not run here: 1.", "fencewatch migrate")
    assert rest.says == "not checked, since they need the tables"
    superuser.execute("DELETE FROM django_migrations")
    assert faults()["tables"].run == "fencewatch setup"


def test_functions_of_another_version_are_found(superuser: Any) -> None:
    superuser.execute("UPDATE installed SET fingerprint = 'older'")
    assert faults()["tables"].run == "fencewatch migrate"
    call_command("migrate", verbosity=0)
    assert faults() == {}


def test_a_changed_function_is_found(superuser: Any) -> None:
    superuser.execute("ALTER FUNCTION fencewatch.guard_claim() SECURITY DEFINER")
    (fault,) = faults().values()
    assert (fault.says, fault.run) == ("differences from this version: 1. This lists them:", "fencewatch drift")
    call_command("drift", install=True, stdout=io.StringIO())
    assert faults() == {}


# ---------------------------------------------------------------------------------------------------------------------
# Work and people
# ---------------------------------------------------------------------------------------------------------------------
def test_a_job_type_without_a_worker_is_named(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type("other.job")
    enqueue(tenants[0], job_type="other.job")
    wait_minutes(superuser, 6)
    assert faults()["workers"].says.startswith("No worker can run other.job since")
    report(types={"other.job": "test"})
    wait_minutes(superuser, -6)
    assert faults() == {}


def test_a_key_record_that_ran_out_is_wrong_and_one_that_will_is_a_remark() -> None:
    add_job_type(key_expires_on="2026-01-02")
    over = faults()["key records"]
    assert over.mark == "WRONG"
    assert over.says.startswith("the key record of test.job expired on 2026-01-02. Since then, no worker claims")
    assert over.run == "fencewatch sync_job_types"


def test_a_database_without_tenants_people_and_context_key_gets_them(superuser: Any) -> None:
    superuser.execute("SET session_replication_role = replica")
    superuser.execute("DELETE FROM membership")
    superuser.execute("DELETE FROM tenant")
    superuser.execute("UPDATE context_key SET retired_at = clock_timestamp()")
    superuser.execute("RESET session_replication_role")
    steps = [finding.run for about, finding in run_checks() if about == "users"]
    assert steps == [
        "fencewatch tenant add main",
        "fencewatch member add NAME operator --all-tenants",
        "fencewatch context_key",
    ]
    for step in steps:
        call_command(*step.replace("NAME", "ada").split()[1:], stdout=io.StringIO())
    assert faults() == {}


def test_a_broker_that_does_not_answer_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("FENCEWATCH_BROKER_URL", f"redis://127.0.0.1:{servers.free_port()}/0")
    assert "Check the broker that FENCEWATCH_BROKER_URL names" in faults()["broker"].says


# ---------------------------------------------------------------------------------------------------------------------
# Beside another project
# ---------------------------------------------------------------------------------------------------------------------
type Run = Callable[..., subprocess.CompletedProcess[str]]


@pytest.fixture
def shop(database: Database, superuser: Any, tmp_path: Path) -> Iterator[Run]:
    """``shop("doctor")``: run a command in the folder of a project that has a table in the test's database."""
    folder, role = tmp_path / "shop", f"shop_{secrets.token_hex(4)}"
    subprocess.run(["cp", "-r", ROOT / "tests/host_project", folder], check=True)
    kept = ("FENCEWATCH_SECRET_KEY", "FENCEWATCH_CONTEXT_KEY")
    variables = {name: database.url(name) for name in ROLES} | {name: os.environ[name] for name in kept}
    (folder / "fencewatch.env").write_text("".join(f"{name}={value}\n" for name, value in variables.items()))
    (folder / "fencewatch.env").chmod(0o600)
    superuser.execute(f"CREATE ROLE {role} LOGIN PASSWORD 'shop'")
    superuser.execute(f"CREATE TABLE public.billing_invoice (); ALTER TABLE public.billing_invoice OWNER TO {role}")
    at = connections.settings["owner"]
    named = {"DATABASE": database.name, "USER": role, "PASSWORD": "shop", "HOST": at["HOST"], "PORT": at["PORT"]}
    environment = {
        **{name: value for name, value in os.environ.items() if not name.startswith(("FENCEWATCH_", "DJANGO_"))},
        **{f"SHOP_{name}": str(value) for name, value in named.items()},
    }

    def run(*words: str) -> subprocess.CompletedProcess[str]:
        return run_python("-P", "-m", "fencewatch", *words, environment=environment, folder=folder)

    yield run
    superuser.execute(f"DROP OWNED BY {role}; DROP ROLE {role}")


@pytest.mark.programs
def test_another_set_up_adds_what_is_missing(shop: Run, cluster: Cluster, superuser: Any, tmp_path: Path) -> None:
    add_job_type("billing.refund", target="A")
    report(types={"billing.refund": "test"})
    file = tmp_path / "shop/fencewatch.env"
    file.write_text("".join(line for line in file.read_text().splitlines(True) if "KEEPER" not in line))
    before = shop("doctor")
    assert (before.returncode, before.stderr) == (1, "")
    for fault, next_step in (
        ("lacks FENCEWATCH_KEEPER_DATABASE_URL. This adds what is missing:", "setup"),
        ("may not enqueue. This grants it:", "setup"),
        ("workers may not use billing_invoice. Jobs with same_database=True need that:", "setup --tables yes"),
    ):
        assert f"{fault}\n         fencewatch {next_step}\n" in before.stdout
    try:
        done = shop("setup", "--tables", "yes", "--admin-url", cluster.superuser_url)
        assert done.returncode == 0, done.stderr
        after = shop("doctor")
        assert (after.returncode, after.stderr) == (0, "")
    finally:
        superuser.execute(script(passwords=PASSWORDS, iterations=1).encode())


@pytest.mark.programs
def test_without_its_file_it_says_so_and_goes_on(shop: Run, tmp_path: Path) -> None:
    (tmp_path / "shop/fencewatch.env").unlink()
    ended = shop("doctor")
    assert (ended.returncode, ended.stderr) == (1, "")
    assert "fencewatch.env: there is none here. Go to the folder that has it." in ended.stdout
    assert "database: its URL is missing" in ended.stdout
