"""Today's `fencewatch attach` carries on in a directory that data format 4, 5 or 6 left with decisions under way.

Today's side is reached only by commands, pages and SQL.
"""

import re
import signal
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import psycopg
import pytest

from fencewatch.demo import servers
from tests.factories.notice_receivers import webhook
from tests.factories.plain_table import KEY, TABLE
from tests.fixtures.attach_folder import Folder
from tests.fixtures.cluster import ADDRESS, Cluster
from tests.fixtures.processes import wait_until
from tests.upgrades.releases import FORMATS, code_of

pytestmark = pytest.mark.programs
type Team = psycopg.Connection[Any]

URL = f"postgresql://earlier_team:sesame-open@{ADDRESS}/earlier_team"
ROWS = """
INSERT INTO work_item
SELECT tenant, state || '-1', sha256('p'), 'ref', upper(state), 1, 'node-1', now() - interval '1 hour', 1, 1, NULL,
       now() - interval '2 hours'
  FROM (VALUES ('acme', 'unknown'), ('acme', 'claimed'), ('globex', 'quarantined')) r (tenant, state);
ALTER TABLE work_item ALTER state DROP DEFAULT;
ALTER TABLE work_item RENAME state TO status;
ALTER TABLE work_item RENAME fence TO epoch
"""
STATES = ("queued", "claimed", "succeeded", "failed_terminal", "unknown", "quarantined")
MAPPING = ("--column=state=status", "--column=fence=epoch", *(f"--state={state}={state.upper()}" for state in STATES))
PROFILE = """
table = "work_item"
key = ["tenant_id", "operation_id"]
[read]
state = "CASE status WHEN 'UNKNOWN' THEN 'dead' ELSE lower(status) END"
claimable = "status = 'QUEUED'"
lease_expires_at = "lease_expires_at"
updated_at = "updated_at"
tenant_id = "tenant_id"
operation_id = "operation_id"
[write]
requeue = "status = 'QUEUED'"
"""
DEAD = """
INSERT INTO work_item
SELECT 'acme', %(type)s || n, sha256('p'), %(type)s, 'UNKNOWN', 1, NULL, NULL, 1, 1, NULL, now() - n * interval '1 s'
  FROM generate_series(1, %(rows)s) n
"""
QUICK_SEALS = {"FENCEWATCH_SEAL_EVERY_SECONDS": "1"}
DIGESTS = "SELECT operation_id, tenant_digest, op_digest FROM work_item ORDER BY 1"
ENTRIES = "SELECT entry_id, to_jsonb(e) FROM (audit_entry LEFT JOIN audit_text USING (entry_id)) e"
DECISIONS = """
SELECT e.verb, e.outcome, e.fence_before, e.fence_after, u.username, t.reason
  FROM audit_entry e JOIN work_item w USING (op_digest) JOIN auth_user u ON u.id = e.actor
  LEFT JOIN audit_text t USING (entry_id)
 WHERE w.operation_id = %s AND e.at > %s
"""


@pytest.fixture
def team(cluster: Cluster) -> Iterator[Team]:
    """A connection to the team's database, whose table has its own names for columns and states."""
    cluster.dba.execute("CREATE ROLE earlier_team LOGIN PASSWORD 'sesame-open'")
    cluster.dba.execute("CREATE DATABASE earlier_team TEMPLATE template0 ENCODING 'UTF8'")
    with psycopg.connect(cluster.superuser_url, dbname="earlier_team", autocommit=True) as connection:
        connection.execute(f"{TABLE}; {KEY}; {ROWS}; GRANT SELECT, UPDATE ON work_item TO earlier_team")
        yield connection
    cluster.dba.execute("DROP DATABASE earlier_team WITH (FORCE)")
    cluster.dba.execute("DROP ROLE earlier_team")


@pytest.fixture
def folder(tmp_path: Path) -> Iterator[Folder]:
    (tmp_path / "ops").mkdir()
    with closing(Folder(tmp_path / "ops")) as made:
        yield made


def rows(team: Team) -> dict[str, Any]:
    found = team.execute("SELECT operation_id, status, epoch, max_attempts, lease_owner, outcome_code FROM work_item")
    return {row[0]: row[1:] for row in found}


@contextmanager
def half_rejected(operation: str, folder: Folder, team: Team, *, code: str) -> Iterator[None]:
    """Hold ada's action between the two commits, and kill it after the block. Until then, no keeper can settle it."""
    ((ada,),) = folder.ask("SELECT id::text FROM auth_user WHERE username = 'ada'")
    log = folder.path.with_name("action.log")
    action = servers.spawn(
        [sys.executable, "-P", Path(__file__).with_name("half_done_action.py"), ada, Path(folder.page(operation)).name],
        log=log,
        environment={**folder.variables, "PYTHONPATH": code, "PYTHONPYCACHEPREFIX": sys.pycache_prefix or ""},
        folder=folder.path,
    )
    try:
        wait_until(lambda: rows(team)[operation][0] != "QUARANTINED", what=f"their commit (see {log})", process=action)
        yield
    finally:
        servers.end(action, how=signal.SIGKILL)


@pytest.mark.parametrize(
    ("data_format", "schema"),
    [pytest.param(4, 19, marks=pytest.mark.long), pytest.param(5, 27, marks=pytest.mark.long), (6, 34)],
)
def test_digests_a_verdict_a_request_an_intent_and_the_audit_log_outlast_the_upgrade(
    team: Team, folder: Folder, data_format: int, schema: int
) -> None:
    code = str(code_of(FORMATS[data_format]) / "deploy/package")
    old = folder.attach("--url", URL, "--user=ada", "--user=ben", *MAPPING, PYTHONPATH=code, **QUICK_SEALS)
    assert f"schema {schema}," in folder.ask("SELECT obj_description('fencewatch'::regnamespace)")[0][0]
    pages = {operation: folder.page(operation) for operation in rows(team)}
    ada = old.user("ada")
    ada.act(pages["unknown-1"], "verdict", verdict="did_not_happen", evidence="not on the statement")
    assert ada.send(ada.form(pages["unknown-1"], "redrive")).status_code == 303
    with half_rejected("quarantined-1", folder, team, code=code):
        wait_until(lambda: folder.ask("SELECT FROM audit_leaf"), what="the log has a seal")
        digests, entries = folder.ask(DIGESTS), dict(folder.ask(ENTRIES))
        assert folder.ask("SELECT count(*) FROM intent") == [(1,)]
        old.stop()
    ((stopped_at,),) = team.execute("SELECT clock_timestamp()")
    left = rows(team)
    assert left["unknown-1"][:2] == ("UNKNOWN", 2)

    new = folder.attach(**QUICK_SEALS)
    assert (new.url, new.passwords) == (old.url, {})
    settled = (DECISIONS, "quarantined-1", stopped_at)
    wait_until(lambda: folder.ask(*settled), what="the intent is settled", process=new.process)
    # A scan under the stored mapping must neither void the request nor give a row a second item.
    team.execute("UPDATE work_item SET status = 'UNKNOWN' WHERE operation_id = 'claimed-1'")
    wait_until(lambda: not folder.ask("SELECT FROM work_item WHERE state = 'claimed'"), what="a scan")
    assert folder.ask(DIGESTS) == digests
    assert folder.ask("SELECT count(*) FROM intent") == [(0,)]
    assert folder.ask(*settled) == [("reject", "applied", 1, 2, "ada", "a bad payload")]
    assert [rows(team)[name] for name in ("unknown-1", "quarantined-1")] == [left["unknown-1"], left["quarantined-1"]]

    ben = new.user("ben", old.passwords["ben"])
    assert ben.send(ben.form("/requests/", "agree")).status_code == 303
    assert rows(team)["unknown-1"] == ("QUEUED", 3, 2, None, None)
    assert "Queued" in ben.text(pages["unknown-1"])
    assert ("redrive", "applied", 2, 3) in [entry[:4] for entry in folder.ask(DECISIONS, "unknown-1", stopped_at)]

    wait_until(lambda: not folder.ask("SELECT FROM audit_unsealed"), what="the new entries are sealed")
    folder.run("audit", "verify")
    now = dict(folder.ask(ENTRIES))
    assert {"attach", "verdict"} <= {entry["verb"] for entry in entries.values()}
    assert {number: {name: now[number][name] for name in entry} for number, entry in entries.items()} == entries
    new.stop()


def test_a_request_under_a_profile_of_format_5_is_approved_after_the_upgrade(team: Team, folder: Folder) -> None:
    (folder.path / "profile.toml").write_text(PROFILE)
    code = str(code_of(FORMATS[5]) / "deploy/package")
    old = folder.attach("--url", URL, "--user=ada", "--user=ben", "--profile=profile.toml", PYTHONPATH=code)
    ada, page = old.user("ada"), folder.page("unknown-1")
    ada.act(page, "verdict", verdict="did_not_happen", evidence="not on the statement")
    assert ada.send(ada.form(page, "redrive")).status_code == 303
    digests = folder.ask(DIGESTS)
    old.stop()

    new = folder.attach()
    ben = new.user("ben", old.passwords["ben"])
    assert ben.send(ben.form("/requests/", "agree")).status_code == 303
    assert (rows(team)["unknown-1"][0], folder.ask(DIGESTS)) == ("QUEUED", digests)
    assert folder.ask("SELECT rules_in_force(NULL)") == [({"legacy": "two"},)]
    assert "How many people" not in new.user("ada", old.passwords["ada"]).text()
    of_type = "SELECT verb FROM audit_entry WHERE job_type = 'legacy' AND op_digest IS NOT NULL ORDER BY entry_id"
    assert folder.ask(of_type)[:2] == [("verdict",), ("request",)]
    new.stop()


@pytest.mark.long
def test_dead_rows_that_format_5_only_counted_are_listed_without_a_notification(team: Team, folder: Folder) -> None:
    team.execute("TRUNCATE work_item")
    team.execute(DEAD, {"type": "email", "rows": 1_500})
    (folder.path / "profile.toml").write_text(PROFILE.replace("[read]", '[read]\njob_type = "payload_ref"'))
    code = str(code_of(FORMATS[5]) / "deploy/package")
    count = "SELECT count(*) FROM work_item"
    old = folder.attach("--url", URL, "--user=ada", "--profile=profile.toml", PYTHONPATH=code)
    ada = old.user("ada")
    wait_until(lambda: re.search(r"\b500 ", ada.text()), what="the overview counts the rows that are not listed")
    assert folder.ask(count) == [(1_000,)]
    old.stop()

    team.execute(DEAD, {"type": "refund", "rows": 1})
    new = folder.attach()
    wait_until(lambda: folder.ask(count) == [(1_501,)], what="all rows are listed")
    new.stop()
    with webhook() as hook:
        (file := folder.path / "notices.toml").write_text(
            f'[[channel]]\nname = "chat"\nurls = ["{hook.url}"]\nstates = ["unknown"]'
        )
        file.chmod(0o600)
        new = folder.attach(FENCEWATCH_NOTICES=str(file))
        wait_until(lambda: "email: " in "".join(hook.texts), what="the channel is told")
        new.stop()
    assert set(re.findall(r"(\w+): ([\d,]+) waiting", "".join(hook.texts))) == {("email", "1,000"), ("refund", "1")}
