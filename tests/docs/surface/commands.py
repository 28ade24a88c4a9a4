"""The command line: commands, subcommands, arguments, flags and their choices."""

import argparse
import contextlib
import io
import os
import runpy
import tomllib
from collections.abc import Iterator, Sequence
from itertools import count
from pathlib import Path
from unittest import mock

from django.apps import apps
from django.core.management import find_commands, get_commands, load_command_class

from fencewatch.workitems.management.command_line import main
from tests.docs.pages import ROOT

OF_DJANGO = ("changepassword", "check", "collectstatic", "createsuperuser")  # the documents use them
CHECKERS = ("workitems/audit/check_audit.py", "deploy/check_audit.py")
OF_GUNICORN = ("deploy/gunicorn.py", "deploy/gunicorn_intake.py")  # format 1 named its configurations by path


def lines() -> Iterator[str]:
    for app in apps.get_app_configs():
        for name in find_commands(str(Path(app.path, "management"))) if app.name.startswith("fencewatch") else ():
            command = load_command_class(app.name, name)
            base = next(base for base in type(command).__mro__ if base.__module__.startswith("django."))
            inherited = {name for _, names in _named(base().create_parser("", "")) for name in names}
            yield from describe(f"command {name}", command.create_parser("fencewatch", name), without=inherited)
    yield from (f"command {name}" for name in OF_DJANGO if name in get_commands())
    yield from _before_the_command()
    for path in CHECKERS:
        yield from _of_script(path)
    yield from (f"script {path}" for path in ("manage.py", *OF_GUNICORN) if (ROOT / path).is_file())
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    yield from (f"package: extra {name}" for name in project["optional-dependencies"])
    yield from (f"package: script {name}" for name in project["scripts"])
    yield from (f"package: pytest plugin {name}" for name in project["entry-points"]["pytest11"])


def describe(subject: str, parser: argparse.ArgumentParser, *, without: set[str]) -> Iterator[str]:
    """The lines of a parser and its subparsers. `--flag=*` takes any value, and `--flag=word` this choice."""
    yield subject
    for action, all_names in _named(parser):
        if isinstance(action, argparse._SubParsersAction):
            for word, subparser in action.choices.items():
                yield from describe(f"{subject} {word}", subparser, without={"-h", "--help"})
            yield from [f"{subject}: requires a subcommand"] * action.required
            continue
        names = [name for name in all_names if name not in without]
        values = [""] if action.nargs == 0 else [f"={choice}" for choice in action.choices or "*"]
        yield from (f"{subject}: {name}{value}" for name in names for value in values)
        if names and (action.nargs in ("*", "+") or isinstance(action, argparse._AppendAction)):
            yield f"{subject}: {names[0]} may be repeated"
        if names and action.required and action.nargs not in ("*", "?"):
            yield f"{subject}: requires {names[0]}"
    for group in parser._mutually_exclusive_groups:
        if group.required:
            first = group._group_actions[0]
            yield f"{subject}: requires {(first.option_strings or ['an argument'])[0]} or one of its alternatives"


def _named(parser: argparse.ArgumentParser) -> list[tuple[argparse.Action, Sequence[str]]]:
    """Each argument with its flags, or with its position: nobody types the name of a positional argument."""
    places = count(1)
    return [(action, action.option_strings or [f"argument {next(places)}"]) for action in parser._actions]


def _before_the_command() -> Iterator[str]:
    """No parser has these flags, so they are tried."""
    for flag, words in (("--version", ["--version"]), ("--in=*", ["--in", "main", "--version"])):
        with mock.patch.dict(os.environ), contextlib.redirect_stdout(io.StringIO()) as output:
            main(["fencewatch", *words])
        if output.getvalue().startswith("Fencewatch "):
            yield f"command: {flag}"


def _of_script(path: str) -> Iterator[str]:
    """Run a script up to where it would parse its arguments."""
    with (
        mock.patch.object(argparse.ArgumentParser, "parse_args", autospec=True, side_effect=SystemExit) as parse,
        contextlib.suppress(SystemExit),
    ):
        runpy.run_path(str(ROOT / path), run_name="__main__")
    yield from describe(f"script {path}", parse.call_args.args[0], without={"-h", "--help"})
