"""Job types and tenants in configuration files are compared with those that exist."""

from collections.abc import Callable, Iterator
from io import StringIO
from pathlib import Path
from typing import Any

import pytest
from django.core.management import CommandError, call_command
from django.test import override_settings

from fencewatch.workitems.db import known_names
from fencewatch.workitems.features.readiness.doctor import names
from fencewatch.workitems.features.readiness.doctor.installation import CHECKS, run_checks
from fencewatch.workitems.maintenance import config_files
from fencewatch.workitems.states import State
from tests.factories.items import add_job_type, make_item
from tests.factories.notice_receivers import webhook

type Write = Callable[[str], object]


@pytest.fixture
def channel(tenants: tuple[str, str], tmp_path: Path) -> Iterator[Write]:
    add_job_type("billing.charge")
    file = tmp_path / "notices.toml"
    file.touch(0o600)
    with webhook() as hook, override_settings(NOTICES=str(file)):
        yield lambda line: file.write_text(f'[[channel]]\nname="a"\nurls=["{hook.url}"]\nstates=["unknown"]\n{line}')


def doctor() -> str:
    found = run_checks([check for check in CHECKS if check.name == "names in files"])
    return "\n".join(f"{one.mark} {one.says}" for _, one in found)


def tried() -> str:
    said = StringIO()
    call_command("notices", "test", "a", stdout=said, stderr=said)
    return said.getvalue()


@pytest.mark.parametrize("line", ['job_types = ["biling.*"]', f'tenants = ["{"0" * 64}"]'])
def test_a_channel_that_covers_nothing_fails(line: str, channel: Write) -> None:
    channel(line)
    with pytest.raises(CommandError, match="reports no item"):
        tried()
    assert doctor().startswith("WRONG the channel a names")


def test_one_unmatched_name_only_warns(channel: Write) -> None:
    channel('job_types = ["billing.*", "legacy"]')
    assert "it reports unknown of billing.charge" in tried()
    assert doctor().startswith("ok")
    channel('job_types = ["billing.*", "ledger.post"]')
    assert "names ledger.post" in tried()
    assert doctor().startswith("note")


def test_a_channel_that_has_only_a_former_name_gets_a_warning(channel: Write) -> None:
    add_job_type("charge", renamed_to="billing.charge")
    channel('job_types = ["charge"]')
    assert "not its new name billing.charge" in tried()


@pytest.mark.parametrize("role", ["owner", "worker", "reconciler"])
def test_start_up_warns(
    role: str, channel: Write, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(known_names, "reader", lambda: role)
    channel('job_types = ["biling.*"]')
    config_files.warn_of_names()
    assert "Did you mean billing.*?" in caplog.text


def test_with_only_the_keepers_role_the_test_says_what_it_skips(channel: Write, monkeypatch: Any) -> None:
    monkeypatch.setattr(known_names, "reader", lambda: None)
    channel('job_types = ["biling.*"]')
    assert "job types are not checked" in tried()


def test_on_a_mirror_only_a_near_miss_fails(channel: Write, tenants: tuple[str, str], monkeypatch: Any) -> None:
    add_job_type()
    make_item(State.UNKNOWN, tenants[0])
    monkeypatch.setattr(names, "fingerprints", lambda using: {"test.jbo": ""})
    with override_settings(ATTACHED_URL="postgresql://a@127.0.0.1:1/b"):
        channel('job_types = ["refund"]')
        assert doctor().startswith("note the channel a names refund")
        channel('job_types = ["biling.*"]')
        assert doctor().startswith("WRONG")
        assert "declares test.jbo, which no mirrored row has. Did you mean test.job?" in doctor()


def test_a_sources_names_are_checked_without_showing_a_tenants_id(tenants: tuple[str, str], tmp_path: Path) -> None:
    add_job_type()
    file = tmp_path / "messages.toml"
    file.touch(0o600)
    file.write_text(
        '[[source]]\nname = "a"\nurl = "redis://127.0.0.1:1"\nqueue = "q"\n'
        f'job_types = ["test.job", "test.jbo", "test.*"]\ntenants = ["{tenants[0]}", "canary"]'
    )
    with override_settings(MESSAGES=str(file)):
        misspelt, pattern, tenant = doctor().splitlines()
    assert "Did you mean test.job?" in misspelt
    assert "no patterns" in pattern
    assert "number 2" in tenant
    assert "canary" not in tenant
