"""The commands that print alert rules, the dashboard and runbooks need no database."""

import io
import json

import pytest
from django.core.management import CommandError, call_command
from django.test import override_settings


def printed(*arguments: str) -> str:
    out = io.StringIO()
    call_command(*arguments, stdout=out, stderr=io.StringIO())
    return out.getvalue()


def test_the_links_of_alerts_and_dashboard_lead_to_this_installation() -> None:
    with override_settings(URL="https://ops.example", FORCE_SCRIPT_NAME="/fence"):
        alerts, dashboard = printed("monitoring", "alerts"), printed("monitoring", "dashboard")
    assert "runbook_url: https://ops.example/fence/runbooks/no-worker/" in alerts
    assert "curl https://ops.example/fence/health/" in alerts
    assert "fencewatch.example" not in alerts + dashboard
    assert json.loads(dashboard)["links"][0]["url"] == "https://ops.example/fence/"


def test_without_an_address_the_example_stays() -> None:
    with override_settings(URL=""):
        assert "runbook_url: https://fencewatch.example/runbooks/no-worker/" in printed("monitoring", "alerts")


@pytest.mark.parametrize("name", ["many-unknown", "FencewatchManyUnknown"])
def test_a_runbook_is_printed_by_its_name_or_by_its_alert(name: str) -> None:
    assert printed("runbook", name).startswith("# Many outcomes are unknown\n")


def test_all_runbooks_are_listed_and_a_wrong_name_says_so() -> None:
    assert "no-worker               No worker reports\n" in printed("runbook")
    with pytest.raises(CommandError, match="lists all"):
        printed("runbook", "no-such-thing")
