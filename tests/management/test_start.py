"""A command starts without importing the pages, and still checks its files and roles."""

import gc
import json
import sys

import pytest
from django.core.management import call_command
from django.core.management.base import SystemCheckError

from fencewatch.dashboard.processes import checks
from fencewatch.workitems.conf import start_up
from tests.fixtures.warm import run_python

EACH_COMMAND = """
import django, json, sys
from django.core.management import get_commands, load_command_class

django.setup()
ours = {name: app for name, app in get_commands().items() if app.startswith("fencewatch")}
has_pages = {}
for name in sorted(ours, key=lambda name: name == "web"):
    command = load_command_class(ours[name], name)
    if command.requires_system_checks:
        command.check(**command.get_check_kwargs({"database": "owner"}))
    has_pages[name] = "fencewatch.dashboard.shared_urls" in sys.modules
print(json.dumps(has_pages))
"""
WATCH_COLLECTOR = """
import gc, sys
from fencewatch.workitems.management.command_line import main

usual, seen = gc.get_threshold(), set()
sys.addaudithook(lambda event, _: event == "import" and seen.add(gc.get_threshold()))
main()
print(max(seen) > usual, gc.get_threshold() == usual)
"""


@pytest.mark.programs
def test_only_web_imports_the_pages_at_its_start(database):
    done = run_python("-c", EACH_COMMAND, environment=database.environment)
    assert done.returncode == 0, done.stderr
    has_pages = json.loads(done.stdout)
    assert len(has_pages) > 40
    assert [name for name in has_pages if has_pages[name]] == ["web"]


@pytest.mark.parametrize("command", ["tenant list", "sync_job_types", "migrate"])
def test_a_bad_file_stops_a_command(database, monkeypatch, command):
    monkeypatch.setattr(checks, "bad_files", lambda: ["notices.toml is invalid"])
    with pytest.raises(SystemCheckError, match=r"fencewatch\.E002"):
        call_command(*command.split(), skip_checks=False)


def test_an_unsafe_role_stops_a_migration(database, monkeypatch):
    monkeypatch.setattr(checks, "role_problem", lambda alias: "it is a superuser")
    with pytest.raises(SystemCheckError, match=r"fencewatch\.E001"):
        call_command("migrate", database="worker", skip_checks=False)


@pytest.mark.programs
def test_garbage_is_collected_rarely_during_the_imports_and_as_usual_afterwards(database):
    done = run_python("-c", WATCH_COLLECTOR, "tenant", "list", environment=database.environment, python=sys.executable)
    assert done.stdout.endswith("True True\n"), done.stdout + done.stderr


@pytest.mark.programs
def test_a_shell_collects_garbage_as_usual(database):
    done = run_python("-c", WATCH_COLLECTOR, "shell", "-c0", environment=database.environment, python=sys.executable)
    assert done.stdout.endswith(" True\n"), done.stdout + done.stderr


def test_a_threshold_that_a_project_sets_while_it_loads_stays(request, monkeypatch):
    before = gc.get_threshold()
    monkeypatch.setattr(start_up, "_USUAL", before[0])
    request.addfinalizer(lambda: gc.set_threshold(*before))
    start_up.begin()
    assert gc.get_threshold() > before
    gc.set_threshold(12_345)
    start_up.end()
    assert gc.get_threshold()[0] == 12_345
