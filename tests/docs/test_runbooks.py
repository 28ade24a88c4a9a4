"""Each alert has its runbook, and all runbooks have the same parts."""

import re
from typing import Any

import pytest
import yaml

from fencewatch.workitems.features.alerting.runbooks import INDEX, runbooks
from tests.docs.pages import ROOT, headings_of, prose_of

FOLDER = ROOT / "docs/runbooks"
HEADINGS = ["What it means", "What to look at", "What to do", "What not to do", "When it ends"]
ALERTS: list[dict[str, Any]] = yaml.safe_load((ROOT / "deploy/monitoring/alerts.yml").read_text())["groups"][0]["rules"]


def name_of(alert: dict[str, Any]) -> str:
    """`many-unknown` for FencewatchManyUnknown."""
    return re.sub(r"(?<!^)(?=[A-Z])", "-", alert["alert"].removeprefix("Fencewatch")).lower()


def test_each_alert_has_a_test_of_what_people_read() -> None:
    tests = yaml.safe_load((ROOT / "tests/features/alerting/monitoring/alerts.yml").read_text())["tests"]
    tested = [case["alertname"] for test in tests for case in test.get("alert_rule_test", [])]
    assert tested == [alert["alert"] for alert in ALERTS]


@pytest.mark.parametrize("alert", ALERTS, ids=name_of)
def test_an_alert_has_a_severity_and_a_runbook_that_names_it(alert: dict[str, Any]) -> None:
    assert alert["labels"]["severity"] in {"page", "ticket"}
    name = name_of(alert)
    address = f"https://fencewatch.example/runbooks/{name}/"
    is_of_a_job_type = "job_type" in alert["annotations"]["summary"]
    assert alert["annotations"]["runbook_url"] == address + "?type={{ $labels.job_type }}" * is_of_a_job_type
    assert f"The alert `{alert['alert']}` fires when " in runbooks()[name]
    severity = alert["labels"]["severity"]
    assert f"| [`{alert['alert']}`]({name}.md) | {severity} |" in runbooks()[INDEX], "the list has no such row"


def test_each_runbook_belongs_to_an_alert_and_has_the_same_parts_in_the_same_order() -> None:
    assert set(runbooks()) == {
        INDEX,
        *map(name_of, ALERTS),
        "old-snapshot",
        "provider-contradicts",
        "late-tasks",
        "table-restored",
    }  # the last four have no alert
    for name, text in runbooks().items():
        if name != INDEX:
            assert re.findall(r"^## (.+)$", text, re.MULTILINE) == HEADINGS, name


def test_runbooks_link_only_to_each_other_because_an_installation_has_no_other_documents() -> None:
    links = [(page, link) for page in FOLDER.glob("*.md") for link in re.findall(r"\]\(([^)]+)\)", prose_of(page))]
    assert len(links) > 20
    for page, link in links:
        file, _, heading = link.partition("#")
        assert (FOLDER / file).is_file(), f"{page.name} links to {link}"
        assert "/" not in file
        assert not heading or heading in headings_of(FOLDER / file), f"{page.name} links to {link}"
