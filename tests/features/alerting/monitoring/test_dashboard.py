"""The dashboard for Grafana: its queries are valid, and it is tied to no single Grafana."""

import json
import re
import subprocess
from pathlib import Path

import pytest

from tests.factories.dashboard import DASHBOARD, queries


@pytest.mark.programs
def test_prometheus_understands_each_query(tmp_path: Path) -> None:
    assert len(queries()) > 20
    rules = [{"record": f"query:{number}", "expr": query} for number, query in enumerate(queries())]
    file = tmp_path / "rules.yml"
    file.write_text(json.dumps({"groups": [{"name": "queries", "rules": rules}]}))
    done = subprocess.run(["promtool", "check", "rules", file], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def test_it_can_be_imported_into_any_grafana_from_version_10() -> None:
    text = DASHBOARD.read_text()
    dashboard = json.loads(text)
    assert dashboard["schemaVersion"] == 38
    assert dashboard["id"] is dashboard["uid"] is None
    assert set(re.findall(r'"uid": "([^"]*)"', text)) == {"${datasource}"}
    assert {"datasource", "job"} == {variable["name"] for variable in dashboard["templating"]["list"]}
    panels = dashboard["panels"]
    assert len({panel["id"] for panel in panels}) == len(panels)
    assert all(panel.get("description") for panel in panels if panel["type"] != "row")
