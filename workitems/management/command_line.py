"""The command line: `fencewatch …`, and `manage.py …` in a checkout."""

import os
import sys
from collections.abc import Sequence

import django
from django.core.exceptions import ImproperlyConfigured
from django.core.management import execute_from_command_line, load_command_class
from django.db import OperationalError
from django.utils.connection import ConnectionDoesNotExist

from fencewatch.compat import variables
from fencewatch.version import __version__
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.management import extras
from fencewatch.workitems.management.arguments import hidden_characters
from fencewatch.workitems.management.cross_shard import decided
from fencewatch.workitems.onboarding.project import environment_file, host

# Commands that run the code of the project in the current folder.
OF_PROJECT = ("worker", "sync_job_types", "readiness", "drill")
HELP = f"""Fencewatch {__version__} runs background work that must not happen twice.

  fencewatch setup     prepare the database of the project in this folder
  fencewatch adopt     take over a work table that your own workers fill
  fencewatch worker    run the project's jobs
  fencewatch web       show them, and let people act
  fencewatch doctor    say what is wrong, and the next step
  fencewatch restored  go on after a restore or a move of the database
  fencewatch backup    make a role for pg_dump, or restore a dump
  fencewatch tenant, member, team, right
                       customers, people, and what they may do
  fencewatch database  add more databases, each for some tenants
  fencewatch readiness say whether each job is safe to run
  fencewatch drill     try faults against a job, in staging
  fencewatch watch     look at a work table that your own workers fill; it only reads
  fencewatch shadow    watch an existing Celery application: what runs twice?
  fencewatch demo      show a small company with real faults

`fencewatch help --commands` lists all commands, and `fencewatch help setup` explains one.
With several databases, `fencewatch --in NAME …` runs a command in one of them.
"""
# SQLSTATEs of a refused connection: wrong password or role, no such database, too many connections, still starting.
REFUSED_CONNECTION = ("28000", "28P01", "3D000", "53300", "57P03")
# SQLSTATE prefixes of a server fault: no disk or memory left, a shutdown, an I/O error.
SERVER_FAULT = ("53", "57P", "58")


def main(arguments: Sequence[str] | None = None) -> None:
    """Run one command. What is wrong with the settings or the database is told in one sentence."""
    words = list(sys.argv if arguments is None else arguments)
    if words[0].endswith("__main__.py"):  # `python -m fencewatch`; help and errors name the command that people call
        words[0] = "fencewatch"
    for sentence in hidden_characters(words[1:]):
        sys.stderr.write(f"{sentence}\n")
    words[1:] = _without_database(words[1:])
    if words[1:] in (["version"], ["--version"]):  # Django would print its own version
        sys.stdout.write(f"Fencewatch {__version__}\n")
        return
    if words[1:] in ([], ["help"], ["--help"], ["-h"]):
        sys.stdout.write(HELP)
        return
    try:
        _run(words)
    except (ImproperlyConfigured, FencewatchError) as error:
        if "--traceback" in words:
            raise
        # A setting that is missing or wrong is for the person who starts the process: one sentence, no stack.
        sys.exit(f"Fencewatch cannot start: {error}")
    except ConnectionDoesNotExist:
        if "--traceback" in words:
            raise
        sys.exit(
            f"The address of a database is missing. Call this in the folder with {environment_file.NAME}, which `fencewatch"
            " setup` writes."
        )
    except OperationalError as error:
        message = _database_fault(error)
        if message is None or "--traceback" in words:
            raise
        sys.exit(message)


def _without_database(words: list[str]) -> list[str]:
    """Take `--in NAME` from the start. The settings read it from the environment, and so do programs that this starts."""
    if not words or words[0].partition("=")[0] != "--in":
        return words
    _, *rest = *words[0].split("=", 1), *words[1:]
    if len(rest) < 2 or not rest[0]:
        sys.exit("--in takes the name of a database, and then a command: `fencewatch --in east worker`.")
    os.environ["FENCEWATCH_IN"] = rest[0]
    return rest[1:]


def _run(words: list[str]) -> None:
    command = words[1] if len(words) > 1 else "help"
    if words[1:] == ["help", "watch"]:
        command, words = "watch", [words[0], "watch", "--help"]
    only_looks = command == "watch" or (command == "shadow" and not is_installed())
    extra = "demo" if only_looks else extras.EXTRAS.get(command)
    if extra and not extras.has(extra):
        extras.run_with(extra, words)
    if only_looks:
        os.environ["DJANGO_SETTINGS_MODULE"] = "fencewatch.workitems.settings"
        load_command_class("fencewatch.demo", command).run_from_argv(words)
        return
    if command == "demo":
        for name in variables.RENAMED:  # the demo's programs must not find another database or broker
            os.environ.pop(name, None)
        os.environ |= {"FENCEWATCH_DEMO": "1", "DJANGO_SETTINGS_MODULE": "fencewatch.dashboard.settings"}
        execute_from_command_line(words)
        return
    variables.rename_settings()
    is_for_project = command in OF_PROJECT
    project = host.settings_module() or environment_file.read().get("FENCEWATCH_PROJECT") if is_for_project else None
    started_with = set(os.environ)
    sets_up = command == "adopt" and "--undo" not in words and any(word.startswith("--admin-url") for word in words)
    process = environment_file.keeper_process(words) if command == "keeper" else command
    environment_file.load(process="setup" if sets_up else process)
    variables.adopt(started_with)
    if project:
        host.join(project)
        load_command_class("fencewatch.workitems", command).run_from_argv(words)
        return
    if command in ("createsuperuser", "changepassword") and (table := os.environ.get("FENCEWATCH_PEOPLE_TABLE")):
        sys.exit(
            f"People sign in with their accounts in {table}, and Fencewatch never writes there. Make accounts and change"
            " passwords in your own project. `fencewatch member add` gives people their roles."
        )
    if not os.environ.get("DJANGO_SETTINGS_MODULE", "").startswith("fencewatch."):
        # The settings of the pages end the process if something is missing, and these commands are for that case.
        is_for_pages = command not in ("setup", "adopt", "doctor", "runbook", "backup") and extras.has("web")
        os.environ["DJANGO_SETTINGS_MODULE"] = f"fencewatch.{'dashboard' if is_for_pages else 'workitems'}.settings"
    if command in ("createsuperuser", "changepassword"):
        _change_account(words)
    else:
        execute_from_command_line(words)


def _change_account(words: list[str]) -> None:
    """Run one of Django's own commands for users."""
    django.setup()
    command = load_command_class("django.contrib.auth", words[1])
    command.requires_migrations_checks = False  # it would read them as the role of the pages, which may not
    with decided(command.stderr.write, role="accounts"):
        command.run_from_argv([*words[:2], "--database=accounts", *words[2:]])


def is_installed() -> bool:
    """Whether there is a database of Fencewatch that this process knows."""
    return bool(os.environ.get("FENCEWATCH_KEEPER_DATABASE_URL") or environment_file.path().exists())


def _database_fault(error: OperationalError) -> str | None:
    """The message for a failed connection or a fault of the server, or None for other errors.

    It names the host and the role, never the password.
    """
    text = str(error).strip().partition("\n")[0].removeprefix("connection failed: ").rstrip(".")
    state = getattr(error.__cause__, "sqlstate", None) or ""
    if state in REFUSED_CONNECTION or (not state and "connect" in text):
        return (
            f"The database was not reached: {text}. Look at the ..._DATABASE_URL of the role that this command needs."
        )
    if state.startswith(SERVER_FAULT):
        return f"The database server stopped the command: {text}. The server's log has the details."
    return None
