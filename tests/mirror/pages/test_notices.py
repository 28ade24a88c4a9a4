"""Health problems, notifications, metrics and `doctor` on an attached table."""

import pytest
from django.test import Client, override_settings

from fencewatch.workitems.db.guards import drift
from fencewatch.workitems.features.alerting.metrics.exposition import exposition
from fencewatch.workitems.features.alerting.notifications.channels import Channel
from fencewatch.workitems.features.alerting.notifications.health import problems_to_notify
from fencewatch.workitems.features.alerting.notifications.lines import ProblemLine
from fencewatch.workitems.features.alerting.notifications.notifier import notify, waiting_work
from fencewatch.workitems.features.readiness.doctor.installation import CHECKS, run_checks
from fencewatch.workitems.maintenance.periodic_tasks import TASKS
from tests.factories.notice_receivers import hosted_service
from tests.mirror.lost_answer import lose_the_answer
from tests.mirror.team import Team


def notified() -> list[str]:
    return [problem.kind for problem in problems_to_notify((), using="keeper")]


def wrong() -> list[str]:
    checks = [check for check in CHECKS if check.name != "fencewatch.env"]
    return [f"{name}: {finding.says}" for name, finding in run_checks(checks) if finding.mark == "WRONG"]


def test_a_healthy_mirror_has_no_problem_although_fencewatch_runs_no_worker(team: Team, attach) -> None:
    team.add("queued", 30)
    team.add("claimed", 2)
    team.run("UPDATE work_item SET attempts = max_attempts WHERE state = 'claimed'")
    attached = attach()
    for task in TASKS:
        if task.is_configured() and "keeper" in task.processes:
            attached.ours.execute(
                "INSERT INTO task_run (task, every_seconds, seen_at, resumed_at) VALUES (%s, 5, now(), now() - interval '1 day')",
                [task.name],
            )
    assert "Maintenance" not in attached.text()
    assert (notified(), Client().get("/health/").status_code, wrong(), drift.compare()[0]) == ([], 200, [], ())
    metrics = exposition()
    assert 'fencewatch_stalled_items{job_type="legacy",why="lease_over"} 2.0' in metrics
    assert not [name for name in ("sweep_lag", "events_total", "fencewatch_workers") if name in metrics]


def test_an_unread_table_shows_in_notifications_health_doctor_and_metrics(team: Team, attach) -> None:
    attached = attach()
    assert attached.ada
    attached.ours.execute("UPDATE attachment SET scanned_at = scanned_at - interval '3 minutes'")
    assert (notified(), Client().get("/health/").status_code, len(wrong())) == (["mirror_stale"], 503, 1)
    team.run("ALTER TABLE work_item DROP lease_owner")
    attached.scan()
    assert (notified(), Client().get("/health/").status_code) == (["table_unreadable"], 503)
    assert "lease_owner" in wrong()[0]
    assert 'fencewatch_trouble{kind="table_unreadable"} 1.0' in exposition()


def test_a_change_that_stays_unconfirmed_is_reported(team: Team, attach, monkeypatch: pytest.MonkeyPatch) -> None:
    team.add("claimed")
    attached = attach()
    lose_the_answer(attached, "claimed-1", "revoke", monkeypatch)
    assert notified() == []
    attached.ours.execute("UPDATE intent SET at = at - interval '3 minutes'")
    assert notified() == ["change_unconfirmed"]
    assert "It may have been applied" in attached.text()
    attached.recover()
    assert notified() == []


def test_the_notification_of_a_restored_table_says_how_to_resume(team: Team, attach) -> None:
    team.add("unknown")
    attached = attach()
    team.run("UPDATE work_item SET fence = 0")
    attached.scan()
    (problem,) = problems_to_notify((), using="keeper")
    text = ProblemLine(name=problem.kind, problem=problem).text
    assert ("fencewatch restored --reason" in text, "No work runs" in text) == (True, False)


def test_a_notification_names_no_owner_that_nobody_declared(team: Team, attach) -> None:
    team.add("quarantined")
    team.add("failed_terminal")
    attach()
    owners = [line.owner for line in waiting_work(["quarantined", "failed_terminal"])]
    assert owners == ["An approver", "No owner is declared"]


@pytest.mark.parametrize("options", ["", "?dedup=ours"])
def test_a_copy_for_staging_has_its_own_name_and_resolves_no_incident_of_production(
    team: Team, attach, options: str
) -> None:
    attached = attach()
    oncall = Channel(name="oncall", urls=(f"pagerduty://key@token{options}",), states=(), trouble=True, quiet_minutes=0)
    attached.ours.execute("UPDATE attachment SET scanned_at = scanned_at - interval '3 minutes'")
    with hosted_service() as pager:
        notify([oncall])
        attached.scan()
        with override_settings(ATTACHED_URL=f"{team.url}_staging"):
            notify([oncall])
    trigger, resolve = pager.got
    assert trigger["payload"]["summary"].startswith(f"Fencewatch from {team.role} on ")
    assert (f"-{team.role}-on-" in trigger["dedup_key"], "_staging-on-" in resolve["dedup_key"]) == (True, True)
    assert "sesame" not in str(pager.got)
