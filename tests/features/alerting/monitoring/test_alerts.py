"""The alert rules of deploy/monitoring: promtool runs alerts.yml of this folder."""

import re
import subprocess
from pathlib import Path

import pytest

from tests.fixtures.processes import ROOT

pytestmark = pytest.mark.programs


def promtool(*arguments: str | Path) -> None:
    done = subprocess.run(["promtool", *map(str, arguments)], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def test_the_alerts_fire_when_they_should_and_stay_silent_otherwise() -> None:
    promtool("check", "rules", ROOT / "deploy/monitoring/alerts.yml", ROOT / "deploy/demo/limits.yml")
    promtool("test", "rules", ROOT / "tests/features/alerting/monitoring/alerts.yml")


def test_the_examples_in_the_documents_are_valid(tmp_path: Path) -> None:
    page = (ROOT / "docs/runbooks/README.md").read_text()
    config, limits = re.findall(r"```yaml\n(.*?)```", page, re.DOTALL)
    (tmp_path / "fencewatch.yml").write_text(limits)
    token = tmp_path / "fencewatch-token"
    token.write_text("secret")
    (tmp_path / "prometheus.yml").write_text(config.replace("/etc/prometheus/fencewatch-token", str(token)))
    promtool("check", "config", tmp_path / "prometheus.yml")
