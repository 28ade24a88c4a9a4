"""`fencewatch attach` as a person runs it."""

import contextlib
import os
import re
import secrets
import shlex
import signal
import socket
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psycopg
import pytest

from fencewatch.dashboard.embedded.postgres import Postgres, erase_postgres, start_postgres
from fencewatch.demo import servers
from fencewatch.demo.descendants import all_processes, descendants
from fencewatch.workitems.features.project.urls import OWNER
from fencewatch.workitems.features.setup.setup_steps import ATTACHED
from tests.fixtures.attach_folder import Folder, Running
from tests.fixtures.cluster import ADDRESS, FOLDER
from tests.fixtures.poolers import Pooler
from tests.fixtures.processes import WAIT_SECONDS, wait_until
from tests.mirror.attached import FENCED
from tests.mirror.kinds import ROWS
from tests.mirror.team import Team

pytestmark = pytest.mark.programs
USERS = ("--user", "ada", "--user", "ben")
ROLES = """
SELECT u.username, array_agg(m.role::text ORDER BY m.role::text)
  FROM auth_user u JOIN membership m ON m.user_id = u.id AND m.tenant_id IS NULL GROUP BY 1
"""
PROFILE = """
table = "work_item"
key = ["tenant_id", "operation_id"]
[read]
state = "state"
claimable = "state = 'queued'"
tenant_id = "tenant_id"
operation_id = "operation_id"
lease_expires_at = "lease_expires_at"
"""
APPLIED = "SELECT verb FROM audit_entry WHERE outcome = 'applied' AND verb = ANY (%s) ORDER BY entry_id"


@pytest.fixture
def new_folder(tmp_path: Path) -> Iterator[Callable[[str], Folder]]:
    with contextlib.ExitStack() as stack:

        def new(name: str) -> Folder:
            (tmp_path / name).mkdir()
            return stack.enter_context(contextlib.closing(Folder(tmp_path / name)))

        yield new


@pytest.fixture
def folder(new_folder: Callable[[str], Folder]) -> Folder:
    return new_folder("ops")


@pytest.fixture
def shop(team: Team) -> Team:
    """The team's table with a stalled, an unknown, a quarantined and a succeeded row, and a role that may update them."""
    team.run(f"{ROWS}; GRANT UPDATE ON work_item TO {team.role}")
    return team


@pytest.fixture
def other_server(tmp_path: Path) -> Iterator[Postgres]:
    """A server without Fencewatch's roles."""
    server = start_postgres(folder=tmp_path / "server", settings={"fsync": "off", "shared_buffers": "16MB"})
    yield server
    server.stop()
    erase_postgres(folder=server.folder)


def row(team: Team, operation: str) -> tuple[str, int]:
    ((state, fence),) = team.run(f"SELECT state, fence FROM work_item WHERE operation_id = '{operation}'")
    return state, fence


def have_ended(pids: list[int]) -> bool:
    return all(one.is_zombie for pid, one in all_processes().items() if pid in pids)


def of_children(running: Running, file: str) -> list[bytes]:
    found = []
    for pid in descendants(running.process.pid):
        with contextlib.suppress(OSError):
            found.append(Path(f"/proc/{pid}/{file}").read_bytes())
    return found


@pytest.mark.smoke
def test_attach_in_an_empty_folder_can_redrive_and_a_restart_keeps_everything(shop: Team, folder: Folder) -> None:
    shop.run("ALTER TABLE work_item RENAME attempts TO tries")
    (folder.path / ".gitignore").touch()
    libpq = {"PGPASSWORD": "sesame-open", "PGOPTIONS": "-c search_path=public", "PGAPPNAME": "theirs"}
    first = folder.attach("--url", shop.url.replace(":sesame-open", ""), *USERS, "--column", "attempts=tries", **libpq)
    ada, ben, page = first.user("ada"), first.user("ben"), folder.page("unknown")
    ada.act(page, "verdict", second=ben, verdict="did_not_happen", evidence="not on the statement")
    ada.act(page, "redrive", second=ben)
    assert row(shop, "unknown") == ("queued", 7)

    kept = ["fencewatch-data", "fencewatch.env", "fencewatch.mark"]
    assert folder.names == [".dockerignore", ".gitignore", *kept]
    assert sorted((folder.path / ".gitignore").read_text().split()) == kept
    assert sorted((folder.path / ".dockerignore").read_text().split()) == [f"**/{name}" for name in kept]
    assert (folder.path / "fencewatch-data").stat().st_mode & 0o777 == 0o700
    assert folder.ask("SHOW fsync") == [("on",)]
    assert "sesame" not in first.said
    assert not any(b"sesame" in one for one in of_children(first, "cmdline"))
    assert not any(b"PGOPTIONS=" in one for one in of_children(first, "environ"))
    assert "already" in folder.refusal("attach", "--port", str(servers.free_port()))
    folder.run("member", "add", "--all-tenants", "--reason=on call", "ben", "viewer")
    folder.run("audit", "verify")
    assert "standard input" in folder.refusal("token", "add", "ada")
    folder.token("ada", first.passwords["ada"])
    for command in (["worker"], ["intake", "list"], ["adopt", "--worker", "app"]):
        assert "mirrors a table" in folder.refusal(*command)
    started = descendants(first.process.pid)
    first.stop()
    assert have_ended(started)

    (folder.path / "types.toml").write_text(FENCED)
    folder.file.write_text(f"{folder.file.read_text()}FENCEWATCH_JOB_TYPES=types.toml\n")
    folder.file.write_text(folder.file.read_text().replace("sesame-open", "sesame-outdated"))
    second = folder.attach("--user", "ben", "--user", "cy", PGPASSWORD="sesame-open", PGHOSTADDR="127.0.0.2")
    assert "sesame-open" in folder.variables[ATTACHED]
    assert (second.url, list(second.passwords), folder.page("unknown")) == (first.url, ["cy"], page)
    assert "Queued" in ada.text(page), "her session lasts"
    second.user("ben", first.passwords["ben"])
    assert dict(folder.ask(ROLES)) == {
        "ada": ["administrator", "approver", "auditor", "operator"],
        "ben": ["approver", "operator", "viewer"],
        "cy": ["approver", "operator"],
    }
    assert folder.ask(APPLIED, ["attach", "verdict", "redrive"]) == [("attach",), ("verdict",), ("redrive",)]
    wait_until(lambda: "Job types from types.toml: payout" in second.said, what="the keeper has read the file")
    folder.run("setup")
    assert folder.ask("SELECT tenant_id FROM tenant ORDER BY 1") == [("1",), ("2",)]
    second.stop(signal.SIGTERM)

    shop.run("CREATE TABLE other (LIKE work_item INCLUDING ALL)")
    assert "in another folder" in folder.refusal("attach", "--table", "other")
    shop.run("ALTER TABLE work_item DROP tries")
    assert "has no column tries" in folder.refusal("attach")
    assert "no column for attempts" in folder.attach("--column", "attempts=").said


def test_attach_starts_again_after_it_was_killed(shop: Team, folder: Folder) -> None:
    words = ("--url", shop.url, *USERS, "--port", str(servers.free_port()))
    for sign in ("fencewatch-data/data/PG_VERSION", "fencewatch.env"):  # kill it during initdb, then during set-up
        killed = folder.start("attach", *words)
        wait_until((folder.path / sign).exists, what=f"it has made {sign}", process=killed.process)
        killed.process.kill()
        killed.process.wait(WAIT_SECONDS)
    running = folder.attach(*words)
    ada, page = running.user("ada"), folder.page("stalled")
    running.process.kill()
    running.process.wait(WAIT_SECONDS)

    running = folder.attach()
    ada.act(page, "revoke")
    started = [running.process.pid, *descendants(running.process.pid)]
    for how in (signal.SIGSTOP, signal.SIGKILL):  # so that none of them can tidy up
        for pid in started:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, how)
    wait_until(lambda: have_ended(started), what="all have ended")

    port = int(re.findall(r":(\d+)/", folder.variables["FENCEWATCH_OWNER_DATABASE_URL"])[0])
    with socket.create_server(("127.0.0.1", port)):  # another program has taken the database's port
        running = folder.attach()
    assert (folder.ask(APPLIED, ["revoke"]), row(shop, "stalled")) == ([("revoke",)], ("unknown", 2))
    assert "suspended" not in ada.text(page).lower()

    os.kill(int((folder.path / "fencewatch-data/data/postmaster.pid").read_text().split()[0]), signal.SIGKILL)
    assert running.process.wait(WAIT_SECONDS) == 1
    assert "the embedded PostgreSQL has ended" in running.said


@pytest.mark.every_commit
def test_a_draft_comes_with_a_command_line_that_runs_as_printed(shop: Team, folder: Folder) -> None:
    shop.run(
        'UPDATE work_item SET state = upper(state); ALTER TABLE work_item RENAME state TO "Status";'
        ' ALTER TABLE work_item RENAME lease_expires_at TO "lockedUntil"; ALTER TABLE work_item RENAME TO "My Jobs"'
    )
    others = ["--user", "ada l", "--port", str(servers.free_port()), "--longest-claim", "90"]
    said = folder.refusal("attach", "--url", shop.url, *others)
    assert ("sesame" in said, "The password of --url is left out" in said, folder.names) == (
        False,
        True,
        ["profile.toml"],
    )
    (line,) = re.findall(r"^  fencewatch attach (.*)$", said, re.MULTILINE)
    assert shlex.split(line)[:8] == ["--url", shop.url.replace(":sesame-open", ""), *others]

    (passwords := folder.path / "pgpass").write_text(f"*:*:*:{shop.role}:sesame-open\n")
    passwords.chmod(0o600)
    assert 'Attached to public."My Jobs" in' in folder.attach(*shlex.split(line), PGPASSFILE=str(passwords)).said
    wait_until(lambda: folder.ask("SELECT FROM work_item WHERE state = 'unknown'"), what="the unknown row is listed")
    assert "sesame" not in folder.file.read_text()
    assert folder.ask("SELECT DISTINCT progress_seconds FROM job_type") == [(90,)]


def test_attach_names_a_missing_grant_and_a_profile_can_replace_the_mapping(team: Team, folder: Folder) -> None:
    team.run(ROWS)
    running = folder.attach("--url", team.url)
    ((name, _),) = running.passwords.items()
    user, page = running.user(name), folder.page("stalled")
    assert user.form(page, "revoke") is None
    assert all(cookie.endswith(running.url.rpartition(":")[2]) for cookie in user.client.cookies)
    team.run(re.findall(r"read-only, .*\n +(GRANT UPDATE .*)$", running.said, re.MULTILINE)[0])
    wait_until(lambda: user.form(page, "revoke"), what="the action is offered")
    running.stop()

    (folder.path / "profile.toml").write_text(PROFILE)
    assert "Without write.park" in folder.attach("--profile", "profile.toml").said
    assert (folder.page("stalled"), folder.ask("SELECT DISTINCT progress_seconds FROM job_type")) == (page, [(21600,)])


def test_a_refused_start_changes_nothing(shop: Team, folder: Folder, cluster) -> None:
    attach = ("attach", "--url", shop.url, "--port", str(servers.free_port()))
    theirs = psycopg.conninfo.make_conninfo(cluster.superuser_url, dbname=shop.role)
    (folder.path.parent / "bad.toml").write_text("job_types = 1")
    assert "--url" in folder.refusal("attach")
    assert "authentication failed" in folder.refusal(*attach, "--url", shop.url.replace("-open", "-shut"))
    assert "--user takes" in folder.refusal(*attach, "--user", " ada")
    assert "bad.toml" in folder.refusal(*attach, "--job-types", "../bad.toml")
    assert "nothing is installed" in folder.refusal(*attach, "--admin-url", theirs)
    with socket.create_server(("127.0.0.1", int(attach[-1]))):
        assert "--port" in folder.refusal(*attach)
    shop.add("unknown", 200)
    shop.run("UPDATE work_item SET state = 'step ' || operation_id")
    assert "over 100 different values" in folder.refusal(*attach)
    assert folder.names == []

    folder.file.write_text(text := f"FENCEWATCH_OWNER_DATABASE_URL=postgresql://fencewatch_migrator@{ADDRESS}/other\n")
    folder.file.chmod(0o600)
    assert "another installation" in folder.refusal(*attach)
    assert (folder.names, folder.file.read_text()) == (["fencewatch.env"], text)


def test_two_dashboards_of_an_ordinary_installation_change_a_row_once(
    other_server: Postgres, shop: Team, folder: Folder
) -> None:
    password = secrets.token_hex(8)
    with psycopg.connect(other_server.url(), autocommit=True) as superuser:
        superuser.execute(f"CREATE ROLE admin LOGIN CREATEROLE PASSWORD '{password}'".encode())
        superuser.execute("CREATE DATABASE ops OWNER admin")
    admin_url = other_server.url(database="ops", role="admin", password=password)
    running = folder.attach("--url", shop.url, "--admin-url", admin_url, *USERS)
    page = folder.page("stalled")
    running.stop()
    assert folder.names == [".dockerignore", "fencewatch.env", "fencewatch.mark"]
    assert password not in running.said + folder.file.read_text()
    assert "Set FENCEWATCH_ATTACHED" in folder.refusal("web", "--alone", FENCEWATCH_ATTACHED_DATABASE_URL="")
    owner = folder.variables[OWNER]
    folder.file.write_text(outdated := folder.file.read_text().replace(owner, owner.replace("@", "-outdated@")))
    again = folder.attach(**{OWNER: owner}, PGPASSWORD="sesame-shut")
    again.stop()
    assert ("with the password in PGPASSWORD" in again.said, folder.file.read_text()) == (True, outdated)
    folder.file.write_text(outdated.replace("-outdated@", "@"))

    url = f"http://127.0.0.1:{servers.free_port()}"
    other = {"FENCEWATCH_BIND": url.removeprefix("http://"), "FENCEWATCH_URL": url}
    for variables in ({}, other):
        folder.start("web", FENCEWATCH_WEB_PROCESSES="1", **variables)
    urls = (running.url, url)
    wait_until(lambda: all(map(servers.answers_http, urls)), what="both answer")
    users = [running.user(name) for name in ("ada", "ben")]
    forms = [user.form(page, "revoke") for user in users]
    with ThreadPoolExecutor() as pool:
        answers = pool.map(lambda user, form, to: user.send(form, to=to).status_code, users, forms, urls)
    assert sorted(answers) == [303, 409]
    assert (folder.ask(APPLIED, ["revoke"]), row(shop, "stalled")) == ([("revoke",)], ("unknown", 2))


def test_attach_accepts_a_database_that_setup_prepared_only_if_it_has_no_work(
    other_server: Postgres, shop: Team, folder: Folder
) -> None:
    other_server.make_database("ops")
    admin_url = other_server.url(database="ops")
    folder.run("setup", "--admin-url", admin_url, "--user", "ada")
    text, words = folder.file.read_text(), ("--url", shop.url, "--port", str(servers.free_port()))
    variables = {"FENCEWATCH_ATTACHED_DATABASE_URL": shop.url, "FENCEWATCH_BIND": f"127.0.0.1:{words[-1]}"}
    assert "mirrors no table" in folder.refusal("web", "--alone", **variables)
    assert "another installation" in folder.refusal("attach", *words)
    (folder.path / "types.toml").write_text(FENCED)
    folder.run("keeper", "--job-types", "types.toml", "--declare")
    with psycopg.connect(admin_url, autocommit=True) as superuser:
        superuser.execute("SET session_replication_role = replica")  # without triggers
        superuser.execute("UPDATE fencewatch.job_type SET declared_at = NULL")  # as if a worker had registered it
        assert "has work of its own" in folder.refusal("attach", *words, "--admin-url", admin_url)
        assert folder.file.read_text() == text
        superuser.execute("DELETE FROM fencewatch.job_type WHERE name = 'payout'")
    assert folder.attach(*words, "--admin-url", admin_url).passwords == {}
    folder.page("stalled")


def test_attach_from_variables_alone_writes_no_file(other_server: Postgres, shop: Team, folder: Folder) -> None:
    other_server.make_database("ops")
    printed = folder.run("setup", "--print-env", "--admin-url", other_server.url(database="ops"), "--user", "ada")
    shop.run("CREATE TABLE jobs (LIKE work_item INCLUDING ALL)")
    variables = dict(re.findall(r"^(FENCEWATCH_\w+)=(.*)$", printed, re.MULTILINE)) | {
        ATTACHED: shop.url,
        "FENCEWATCH_ATTACH_OPTIONS": "--table jobs --user ben",
        "FENCEWATCH_BIND": f"127.0.0.1:{servers.free_port()}",
        "FENCEWATCH_INSECURE_HTTP": "1",
    }
    assert "lacks FENCEWATCH_SECRET_KEY" in folder.refusal("attach", **variables | {"FENCEWATCH_SECRET_KEY": ""})
    running = folder.start("attach", **variables).ready()
    assert "public.jobs" in running.user("ben").text()
    running.stop()
    assert "mirrors public.jobs" in folder.refusal("attach", "--table", "work_item", **variables)
    assert folder.names == []


def test_attach_acts_through_a_pooler_and_starts_while_the_pooler_is_down(shop: Team, folder: Folder) -> None:
    pooler = Pooler(folder=Path(tempfile.mkdtemp(prefix="pgbouncer-", dir=FOLDER)), others={shop.role: "sesame-open"})
    with contextlib.ExitStack() as stack:
        stack.callback(pooler.stop)
        pooler.start()
        words = ("--url", shop.url.replace(ADDRESS, pooler.address), "--table", "work_item", *USERS)
        running = folder.attach(*words)
        ada, ben = running.user("ada"), running.user("ben")
        folder.approve("quarantined", ada, ben)
        assert row(shop, "quarantined") == ("queued", 2)

        running.stop()
        pooler.stop()
        assert "cannot be read" in folder.refusal("attach", "--column", "attempts=")
        assert "cannot be read" in folder.attach(*words).said
        wait_until(lambda: "cannot be read" in ada.text(), what="the pages say so")
        pooler.start()
        wait_until(lambda: "cannot be read" not in ada.text(), what="it is read again")
        ada.act(folder.page("stalled"), "revoke")
        assert row(shop, "stalled") == ("unknown", 2)


def test_a_restored_backup_allows_actions_only_after_fencewatch_restored_has_run(
    shop: Team, folder: Folder, new_folder: Callable[[str], Folder]
) -> None:
    def shell(command: str, place: Folder = folder) -> None:
        subprocess.run(["sh", "-ec", command], cwd=place.path, check=True)

    running = folder.attach("--url", shop.url, *USERS)
    ada, ben, page = running.user("ada"), running.user("ben"), folder.page("quarantined")
    running.stop()
    shell("umask 077; tar -czhf ../backup.tgz fencewatch.env fencewatch-data")
    running = folder.attach()
    ada.act(folder.page("stalled"), "revoke")
    running.stop()

    shell("mv fencewatch-data fencewatch-data.old")
    assert "Restore it from a backup" in folder.refusal("attach")
    shell("tar -xzf ../backup.tgz")
    running = folder.attach()
    wait_until(lambda: "fencewatch restored" in ada.text(), what="the pages say that it is suspended")
    assert ada.form(page, "reject") is None
    folder.run("restored", "--reason", "the disk failed")
    stalled = "SELECT state::text, fence FROM work_item WHERE operation_id = 'stalled'"
    wait_until(lambda: folder.ask(stalled) == [("unknown", 2)], what="the mirror has caught up")
    folder.approve("quarantined", ada, ben)
    assert (row(shop, "quarantined"), row(shop, "stalled")) == (("queued", 2), ("unknown", 2))
    folder.run("audit", "verify")
    running.stop()

    moved = new_folder("moved")
    shell("tar -czhf ../moved.tgz fencewatch.env fencewatch-data")
    shell("tar -xzf ../moved.tgz; echo 17 > fencewatch-data/data/PG_VERSION", moved)
    assert "is of PostgreSQL 17" in moved.refusal("attach")
    shell("cp ../ops/fencewatch-data/data/PG_VERSION fencewatch-data/data/", moved)
    moved.attach()
    assert "Queued" in ada.text(page)
