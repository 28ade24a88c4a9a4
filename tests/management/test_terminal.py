"""No command lets other people's text control the terminal, and JSON and scripts keep their values."""

import io
import json
import logging
import sys
from pathlib import Path
from typing import Any

import pytest
from django.core.management import CommandError, call_command, load_command_class

from fencewatch.dashboard.people import tokens
from fencewatch.workitems.features.project.logs import WithoutMessages
from fencewatch.workitems.management.terminal import PlainCommand
from tests.factories.items import enqueue
from tests.factories.people import add_person
from tests.fixtures.processes import ROOT

TEXT = "Zoë\x1b[2J\x1b]0;title\x07\rpaid\x08\x7f\x9b31m\u202egnp\u2066\\\x85"
SHOWN = r"Zoë\u001b[2J\u001b]0;title\u0007\u000dpaid\u0008\u007f\u009b31m\u202egnp\u2066\\u0085"
APPS = {"workitems": "workitems", "dashboard": "dashboard", "deploy/demo": "demo"}
COMMANDS = [
    (app, path) for folder, app in APPS.items() for path in (ROOT / folder).glob("management/commands/[a-z]*.py")
]


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


class Echo(PlainCommand):
    requires_system_checks: list[str] = []

    def add_arguments(self, parser: Any) -> None:
        parser.add_argument("how")

    def handle(self, *args: Any, how: str, **options: Any) -> None:
        if how == "refusal":
            raise CommandError(TEXT)
        if how == "crash":
            raise ValueError(TEXT)
        if how == "script":
            self.write_script(TEXT)
        else:
            self.stdout.write(json.dumps(TEXT, ensure_ascii=False) if how == "json" else f"{TEXT}\r\n\tnext")


def output(how: str, stream: io.StringIO) -> str:
    call_command(Echo(), how, stdout=stream)
    return stream.getvalue()


def test_every_command_is_a_plain_command() -> None:
    def is_plain(app: str, path: Path) -> bool:
        return isinstance(load_command_class(f"fencewatch.{app}", path.stem), PlainCommand)

    assert len(COMMANDS) > 30
    assert {path.stem for app, path in COMMANDS if not is_plain(app, path)} == set()


@pytest.mark.parametrize("stream", [Terminal, io.StringIO])
def test_text_is_escaped_also_in_a_pipe_and_json_keeps_its_values(stream: type[io.StringIO]) -> None:
    assert output("text", stream()) == f"{SHOWN}\n\tnext\n"
    assert output("json", stream()).rstrip("\n").isprintable()
    assert json.loads(output("json", stream())) == TEXT


def test_a_script_is_exact_unless_a_terminal_shows_it() -> None:
    assert output("script", io.StringIO()) == f"{TEXT}\n"
    assert output("script", Terminal()) == f"{SHOWN}\n"


def test_errors_and_tracebacks_are_escaped(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "excepthook", sys.__excepthook__)
    monkeypatch.setattr("django.db.connections.close_all", lambda: None)
    with pytest.raises(SystemExit):
        Echo().run_from_argv(["fencewatch", "echo", "refusal"])
    assert capsys.readouterr().err == f"CommandError: {SHOWN}\n"
    with pytest.raises(ValueError, match="Zoë") as crash:
        Echo().run_from_argv(["fencewatch", "echo", "crash"])
    sys.excepthook(crash.type, crash.value, crash.tb)
    assert capsys.readouterr().err.endswith(f"ValueError: {SHOWN}\n")


def test_a_record_of_the_log_has_no_control_characters_and_cannot_begin_another() -> None:
    record = logging.makeLogRecord({"msg": "ended with %s", "args": (f"{TEXT}\nINFO all is well",)})
    assert WithoutMessages().format(record).endswith(f"ended with {SHOWN}\n  INFO all is well")


def test_a_producer_cannot_forge_a_line_of_the_list(tenants: tuple[str, str], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("FENCEWATCH_TOKEN", tokens.make(user=add_person("ada", tenants[0]), label="test", days=1))
    enqueue(tenants[0], job_type=f"{TEXT}\nsucceeded")

    def work(*words: str) -> str:
        call_command("work", *words, stdout=(out := io.StringIO()))
        return out.getvalue()

    (item,) = json.loads(work("list", "--json"))["items"]
    assert item["job_type"] == f"{TEXT}\nsucceeded"
    for shown in (work("list"), work("show", item["digest"])):
        assert f"{SHOWN}\\nsucceeded" in shown.splitlines()[0]
