"""If scans work but actions would fail, pages, health, notifications and the doctor say so until actions work again."""

from dataclasses import replace

import pytest
from django.test import Client, override_settings

from fencewatch.workitems.db.restore import status as suspensions
from fencewatch.workitems.features.alerting.metrics.exposition import exposition
from fencewatch.workitems.features.alerting.notifications.health import HealthProblem, problems_to_notify
from fencewatch.workitems.features.alerting.notifications.lines import ProblemLine
from fencewatch.workitems.features.readiness.doctor.mirror import attached_table
from fencewatch.workitems.mirror.scanning.reader import Reader
from fencewatch.workitems.mirror.writing import access_check as access
from fencewatch.workitems.mirror.writing import transaction as their_row
from fencewatch.workitems.queries.status.mirror import status
from fencewatch.workitems.text.access_faults import REASONS
from tests.fixtures.processes import wait_until
from tests.mirror.attached import Attached, words
from tests.mirror.own_servers import OwnServers
from tests.mirror.team import Team

ROLE, ON = "ALTER ROLE ops", "ON DATABASE postgres"
ONLY_READS = "ALTER TABLE work_item ENABLE ROW LEVEL SECURITY; CREATE POLICY r ON work_item FOR SELECT USING (true)"
# Each fault has its code, a part of its error message, the SQL that causes it, and the SQL that undoes it.
# If the last is empty, the test runs the statement that the pages suggest.
FAULTS = (
    ("password_refused", "password authentication", f"{ROLE} PASSWORD 'new'", f"{ROLE} PASSWORD 'ops'"),
    ("password_refused", "password authentication", f"{ROLE} VALID UNTIL 'epoch'", f"{ROLE} VALID UNTIL 'infinity'"),
    ("login_disabled", "not permitted to log in", f"{ROLE} NOLOGIN", f"{ROLE} LOGIN"),
    ("connect_denied", "permission denied", f"REVOKE CONNECT {ON} FROM PUBLIC", f"GRANT CONNECT {ON} TO ops"),
    ("connection_limit", "too many", f"{ROLE} CONNECTION LIMIT 1", f"{ROLE} CONNECTION LIMIT -1"),
    ("host_refused", "pg_hba.conf rejects", "GRANT banned TO ops", "REVOKE banned FROM ops"),
    ("read_only", "GRANT UPDATE (fence)", "REVOKE UPDATE (fence) ON work_item FROM ops", ""),
    ("read_only", "CREATE POLICY", ONLY_READS, ""),
    ("read_only", "transaction_read_only", f"{ROLE} SET default_transaction_read_only = on", f"{ROLE} RESET ALL"),
)


@pytest.fixture(autouse=True)
def rarely_due(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(access, "CHECK_SECONDS", 3600)


def scan_later(attached: Attached) -> None:
    attached.sync._check._checked_at -= 3600
    attached.scan()


def back_date(attached: Attached, *path: str) -> None:
    statement = "UPDATE attachment SET access_checks = jsonb_set(access_checks, %s, to_jsonb(now() - interval '1 h'))"
    attached.ours.execute(statement, [list(path)])


def health() -> str:
    response = Client().get("/health/")
    assert response.status_code == (200 if response.text == "OK\n" else 503)
    return response.text.strip()


def wrong() -> str:
    return " ".join(finding.says for finding in attached_table() if finding.mark == "WRONG")


def test_each_access_fault_is_reported_everywhere_until_it_is_fixed(pair: OwnServers, attach) -> None:
    team = replace(pair.team, url=f"postgresql://ops:ops@127.0.0.1:{pair.primary.port}/postgres")
    ((file, loaded),) = team.run("SELECT current_setting('hba_file'), pg_conf_load_time()")
    team.run("CREATE ROLE banned")
    team.run(f"COPY (VALUES ('host all +banned all reject'), ('host all all all scram-sha-256')) TO '{file}'")
    team.run("SELECT pg_reload_conf()")
    wait_until(lambda: team.run("SELECT pg_conf_load_time()").fetchone() != (loaded,), what="the reload")
    team.add("claimed", lease="1 hour")
    team.run("UPDATE work_item SET updated_at = now()")
    attached = attach(of=team)
    for code, detail, change, undo in FAULTS:
        form, (cause, next_step, _) = attached.form("claimed-1", "revoke"), REASONS[code]
        team.run(change)
        scan_later(attached)
        assert health() == f"Actions on the attached table fail. {cause} {next_step}", change
        assert problems_to_notify((), using="keeper") == (), "one failed check may be a glitch"
        assert attached.mirror.call("SELECT kind FROM fencewatch.common_troubles()") == [], "as schema 24 asks"
        back_date(attached, "the keeper", "since")
        (problem,) = problems_to_notify((), using="keeper")
        notice, overview = ProblemLine(name=problem.kind, problem=problem).text, attached.text()
        assert (cause in notice, next_step in notice, "All clear" in overview) == (True, True, False)
        assert (detail in overview, wrong().count(detail), detail in attached.said[-1]) == (True, 1, True)
        assert 'fencewatch_trouble{kind="cannot_act"} 1.0' in exposition()
        answer = attached.send(form)
        if code == "read_only":
            assert (answer.status_code, "Fencewatch cannot write to this table" in words(answer)) == (422, True)
        else:
            assert (answer.status_code, f"{cause} {next_step}" in words(answer)) == (503, True)
        team.run(undo or status(using="owner").grant)
        scan_later(attached)
        assert (health(), wrong(), "All clear" in attached.text()) == ("OK", "", True), change
    attached.act("claimed-1", "revoke")


def test_write_access_is_checked_during_a_long_scan(team: Team, attach, monkeypatch: pytest.MonkeyPatch) -> None:
    attached, read, seen = attach(), Reader.read, []

    def slowly(reader, scan):
        team.run(f"REVOKE UPDATE ON work_item FROM {team.role}")
        monkeypatch.setattr(access, "CHECK_SECONDS", 0)
        yield from read(reader, scan)
        seen.append(health())

    monkeypatch.setattr(Reader, "read", slowly)
    attached.scan()
    assert "may not write" in seen[0]


def test_a_role_that_could_never_write_is_healthy(team: Team, attach) -> None:
    attached = attach(may_update=False)
    access.follow_keeper(attached.mirror, "web-1")
    assert (health(), wrong()) == ("OK", "")


def test_a_web_host_repeats_a_failed_access_check_without_the_keeper(team: Team, attach) -> None:
    attached = attach()
    with override_settings(ATTACHED_URL=team.url.replace("sesame-open", "sesame-old")):
        access.follow_keeper(attached.mirror, "web-1")
    assert "refuses the password" in health()
    access.follow_keeper(attached.mirror, "web-1")
    assert health() == "OK"


def test_a_connection_whose_first_statement_waits_counts_as_a_full_pooler(attach, monkeypatch) -> None:
    attached = attach()
    monkeypatch.setattr(their_row, "_DURABLE", "SELECT pg_sleep(3)")
    fault = access.find_fault({**attached.source.address, "connect_timeout": "1"}, attached.mirror)
    assert (fault.code, "pooler" in fault.detail) == ("connection_limit", True)


def test_a_restored_copy_keeps_the_advice_for_its_suspension() -> None:
    problem = HealthProblem(kind="suspended", since=None, because="other_database")
    assert problem.cause == suspensions.explain("other_database")


def test_a_web_host_and_the_doctor_check_access_with_their_own_url(team: Team, attach) -> None:
    team.add("unknown")
    attached = attach()
    with override_settings(ATTACHED_URL=team.url.replace("sesame-open", "sesame-old")):
        assert ("actions fail for this command" in wrong(), health()) == (True, "OK")
        access.follow_keeper(attached.mirror, "web-1")
    back_date(attached, "web-1", "since")
    access.follow_keeper(attached.mirror, "web-1")  # web-1 checks again only after the keeper has checked
    scan_later(attached)
    access.follow_keeper(attached.mirror, "web-2")
    assert ("refuses the password" in health(), "for web-1" in wrong()) == (True, True)
    assert "sesame" not in attached.text() + wrong()
    assert "web-1" not in attached.text(client=attached.person("cy", "acme"))
    access.follow_keeper(attached.mirror, "web-1")
    assert health() == "OK"

    attached.ours.execute("""UPDATE attachment SET server = server || '{"database": "1"}'""")
    access.follow_keeper(attached.mirror, "web-3")
    assert "another database" in health()
    ended = """jsonb_set(access_checks, '{web-3,seen_at}', '"2000-01-01"')"""
    attached.ours.execute(f"UPDATE attachment SET access_checks = {ended}")
    assert health() == "OK"
