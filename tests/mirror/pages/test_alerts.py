"""The shipped Prometheus rules, run by promtool on the metrics of a real mirror."""

import subprocess
from pathlib import Path

import pytest
import yaml

from fencewatch.workitems.features.alerting.metrics.exposition import exposition
from fencewatch.workitems.features.alerting.metrics.tasks import count
from tests.fixtures.processes import ROOT
from tests.mirror.team import Team

pytestmark = pytest.mark.programs

RULES = ROOT / "deploy/monitoring/alerts.yml"
# Alerts that never fire on an attached table: they are about Fencewatch's own workers and tasks, or about events
# between two scans.
NEVER = {
    "NoWorker",
    "NothingWakesWorkers",
    "MoveBrokenOff",
    "LongPause",
    "SweepLate",
    "OutcomesNotSent",
    "ManyTakeovers",
    "LateWrites",
}


def assert_firing(alerts: set[str], folder: Path, *, scrapes: int = 70, limit: float | None = None) -> set[str]:
    """Scrape the present metrics once a minute, and check which alerts fire after 70 minutes."""
    samples = [line.rsplit(" ", 1) for line in exposition().splitlines() if not line.startswith("#")]
    if limit is not None:
        samples.append(['fencewatch:limit{alert="FencewatchManyQuarantined"}', str(limit)])
    firing = {
        "expr": 'group by (alertname) (ALERTS{alertstate="firing"})',
        "eval_time": "70m",
        "exp_samples": [{"labels": f'{{alertname="Fencewatch{name}"}}', "value": 1} for name in alerts],
    }
    series = [{"series": name, "values": f"{float(value):f}+0x{scrapes}"} for name, value in samples]
    test = {"interval": "1m", "input_series": series, "promql_expr_test": [firing]}
    (file := folder / "test.yml").write_text(yaml.safe_dump({"rule_files": [str(RULES)], "tests": [test]}))
    done = subprocess.run(["promtool", "test", "rules", file], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return alerts


def test_quarantined_work_alerts_above_its_limit(team: Team, attach, tmp_path: Path) -> None:
    team.add("quarantined", 10)
    attached = attach()
    assert_firing(set(), tmp_path, limit=0.3)  # a fractional limit is meant for other installations
    assert_firing({"ManyQuarantined"}, tmp_path, limit=0)
    team.add("quarantined", name="more")
    attached.scan()
    assert_firing({"ManyQuarantined"}, tmp_path)


def test_every_alert_rule_that_applies_to_an_attached_table_can_fire(team: Team, attach, tmp_path: Path) -> None:
    attached = attach()
    count()
    assert_firing(set(), tmp_path)
    fired = assert_firing({"MetricsMissing"}, tmp_path, scrapes=30)

    for state in ("queued", "claimed", "unknown", "quarantined"):
        team.add(state, 70)
    team.add("claimed", name="alive", lease="1 day")
    team.run("UPDATE work_item SET attempts = 3, max_attempts = 9 WHERE operation_id = 'queued-1'")
    attached.scan()
    team.run("DELETE FROM work_item WHERE operation_id = 'unknown-1'")
    attached.scan()
    assert attached.ada
    with attached.ours.transaction():
        attached.ours.execute("""
            ALTER TABLE audit_entry DISABLE TRIGGER USER;
            UPDATE audit_entry SET at = at - interval '1 hour';
            ALTER TABLE audit_entry ENABLE TRIGGER USER;
            INSERT INTO double_effect SELECT op_digest, tenant_digest, job_type, 2 FROM work_item LIMIT 1;
            INSERT INTO notice_channel (channel, tried_at, failing_since, failure)
            VALUES ('oncall', now(), now() - interval '1 hour', 'Timeout');
            INSERT INTO retention_count VALUES (false, 'legacy', 'gone', 1, '2000-01-01', 1, 0, '2000-04-01');
            SET LOCAL ROLE fencewatch_owner; SET LOCAL fencewatch.syncs = 'on';
            UPDATE work_item SET claimed_at = claimed_at - interval '1 hour' WHERE operation_id = 'alive-1'
        """)
    of_work = {
        "ManyUnknown",
        "UnknownTooLong",
        "ManyQuarantined",
        "NoProgress",
        "KeepsFailing",
        "HappenedTwice",
        "RowAlarms",
        "NoticesFail",
    }
    unless_suspended = {"WorkWaits", "WorkStalled", "AuditLogLate", "RetentionOverdue", "TableNotRead"}
    attached.ours.execute("UPDATE attachment SET scanned_at = scanned_at - interval '3 minutes'")
    fired |= assert_firing(of_work | unless_suspended, tmp_path)

    team.run("UPDATE work_item SET fence = 0 WHERE operation_id = 'unknown-2'")
    attached.scan()
    fired |= assert_firing(of_work | {"DatabaseRestored"}, tmp_path)
    rules = yaml.safe_load(RULES.read_text())["groups"][0]["rules"]
    assert {rule["alert"].removeprefix("Fencewatch") for rule in rules} - fired == NEVER
