"""The entry point of `fencewatch` and `manage.py`: it picks the settings and the environment for each command."""

import os
import re
import sys
from argparse import ArgumentParser
from collections.abc import Sequence

import django
from django.core.exceptions import ImproperlyConfigured
from django.core.management import execute_from_command_line, load_command_class
from django.db import OperationalError
from django.utils.connection import ConnectionDoesNotExist

from fencewatch.compat import variables
from fencewatch.version import __version__
from fencewatch.workitems.conf import start_up
from fencewatch.workitems.conf.abilities import ATTACHED
from fencewatch.workitems.db import poolers
from fencewatch.workitems.db.guards.versions import SCHEMA
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.features.project import environment_file, host, unknown_settings
from fencewatch.workitems.maintenance import reloading
from fencewatch.workitems.management import extras, windows
from fencewatch.workitems.management.arguments import hidden_characters
from fencewatch.workitems.management.cross_shard import decided

# Commands that import the host project in the current directory.
OF_PROJECT = ("worker", "sync_job_types", "readiness", "drill")
# Commands that run with Fencewatch's own settings, and read the host project in a subprocess.
ABOUT_PROJECT = ("setup", "doctor")
# Commands that start a database and a dashboard of their own. `shadow` does so only without an installation.
EMBEDDED = ("attach", "watch", "shadow")
# Commands that write to a work table of Fencewatch's own, and what does their work if the table is attached.
NOT_ON_MIRROR = {
    "worker": "Your own workers run its jobs.",
    "intake": "Your own programs add its rows.",
    "adopt": "To adopt that table instead, run this in another folder.",
}
HELP = f"""Fencewatch {__version__} runs background work that must not happen twice.

  fencewatch attach    reconcile, run again and approve in a work table that your own workers fill
  fencewatch setup     prepare the database of the project in this directory
  fencewatch adopt     take over a work table that your own workers fill
  fencewatch worker    run the project's jobs
  fencewatch web       serve the dashboard
  fencewatch doctor    check the installation, and suggest fixes
  fencewatch restored  resume after a restore or a move of the database
  fencewatch backup    back up what `attach` keeps, create a role for pg_dump, or restore
  fencewatch tenant, member, team, permission (or right)
                       manage tenants, users' roles, teams and permissions
  fencewatch user      let a user in when no other way works
  fencewatch group     give roles by the groups of single sign-on
  fencewatch webhook_token
                       let a program settle items over the HTTP API
  fencewatch shard     add and list shards (or: database)
  fencewatch notifications
                       list and test notification channels (or: notices)
  fencewatch readiness check whether each job type is safe to run
  fencewatch drill     inject faults into a job type, in staging
  fencewatch watch     show a work table that your own workers fill, read-only
  fencewatch shadow    observe an existing Celery application for duplicate runs
  fencewatch demo      run a sample company with injected faults

`fencewatch help --commands` lists all commands, and `fencewatch help doctor` explains one.
With sharding, `fencewatch --in NAME …` runs a command on one shard.
"""
_HELP_ENTRY = re.compile(r"^  fencewatch (\w+).*\n(?:   .*\n)*", re.MULTILINE)
# SQLSTATEs of a refused connection: wrong password or role, no such database, too many connections, still starting.
REFUSED_CONNECTION = ("28000", "28P01", "3D000", "53300", "57P03")
# SQLSTATE prefixes of a server failure: no disk or memory left, a shutdown, an I/O error.
SERVER_FAILURE = ("53", "57P", "58")


def main(arguments: Sequence[str] | None = None) -> None:
    """Run one command. Configuration and connection errors exit with a one-line message instead of a traceback."""
    words = list(sys.argv if arguments is None else arguments)
    if words[0].endswith("__main__.py"):  # `python -m fencewatch`: show the usual name in help and errors
        words[0] = "fencewatch"
    for sentence in hidden_characters(words[1:]):
        sys.stderr.write(f"{sentence}\n")
    words[1:] = _without_database(words[1:])
    if words[1:] in (["version"], ["--version"]):  # Django would print its own version
        sys.stdout.write(f"Fencewatch {__version__} (schema {SCHEMA})\n")
        return
    if words[1:] in ([], ["help"], ["--help"], ["-h"]):
        sys.stdout.write(_help())
        return
    # With `arguments` the process is the caller's. Django's own long-running commands would never end their start-up.
    if arguments is None and words[1] not in ("shell", "runserver"):
        start_up.begin()
    try:
        with windows.refused_if_unix_only(words[1]), reloading.listing_failed_files():
            if arguments is None and _asks_for_reload(words) and not reloading.is_watched():
                start_up.end()
                sys.exit(reloading.supervise(environment_file.path()))
            _run(words)
    except (ImproperlyConfigured, FencewatchError, ConnectionDoesNotExist, OperationalError) as error:
        message = _error_message(error)
        if message is None or "--traceback" in words:
            raise
        sys.exit(message)
    except ModuleNotFoundError as error:
        if error.name not in extras.OF_WEB_ALONE or "--traceback" in words:
            raise
        sys.exit(f"`fencewatch {words[1]}` needs the package {error.name}, which the extra `web` has.")


def _help() -> str:
    """Return the list of commands, without those that an attached table has no use for."""
    try:
        lacking = ATTACHED.lacking("commands") if _is_attached() else {}
    except ImproperlyConfigured, OSError:  # the other commands say what is wrong with the file
        lacking = {}
    return _HELP_ENTRY.sub(lambda entry: "" if entry[1] in lacking else entry[0], HELP)


def _asks_for_reload(words: list[str]) -> bool:
    """Return whether this is `worker --reload`, which must be known before a faulty project is imported."""
    has_option = any(word.startswith("--rel") and "--reload".startswith(word) for word in words)
    return words[1] == "worker" and has_option and not {"-h", "--help", "--version"} & set(words)


def _without_database(words: list[str]) -> list[str]:
    """Return the command line without a leading `--in SHARD`, and put that shard in the variable FENCEWATCH_IN."""
    if not words or words[0].partition("=")[0] != "--in":
        return words
    _, *rest = *words[0].split("=", 1), *words[1:]
    if len(rest) < 2 or not rest[0]:
        sys.exit("--in takes the name of a database, and then a command: `fencewatch --in east worker`.")
    os.environ["FENCEWATCH_IN"] = rest[0]
    return rest[1:]


def _run(words: list[str]) -> None:
    if len(words) == 3 and words[1] == "help" and words[2] in EMBEDDED:
        words = [words[0], words[2], "--help"]
    command = words[1] if len(words) > 1 else "help"
    is_embedded = command in EMBEDDED and not (command == "shadow" and is_installed())
    extra = "attach" if is_embedded else extras.EXTRAS.get(command)
    if extra and not extras.has(extra):
        extras.run_with(extra, words)
    unknown_settings.warn(with_file=True)  # before the settings load, since a misspelt name may be why they fail
    if command == "attach":  # its URLs and keys are not valid before it has started its database
        for name, value in environment_file.read().items():
            if not name.endswith(("_DATABASE_URL", "_KEY")):
                os.environ.setdefault(name, value)
    if is_embedded:
        os.environ["DJANGO_SETTINGS_MODULE"] = "fencewatch.workitems.settings"
        if command == "attach":  # it runs set-up in this process
            django.setup()
        load_command_class("fencewatch.dashboard", command).run_from_argv(words)
        return
    if command == "demo":
        for name in variables.RENAMED:  # the demo's programs must not find another database or broker
            os.environ.pop(name, None)
        os.environ |= {"FENCEWATCH_DEMO": "1", "DJANGO_SETTINGS_MODULE": "fencewatch.dashboard.settings"}
        execute_from_command_line(words)
        return
    if command in NOT_ON_MIRROR and not {"-h", "--help"} & set(words) and _is_attached():
        sys.exit(
            f"`fencewatch {command}` does not work here, because this installation mirrors a table that"
            f" `fencewatch attach` named. {NOT_ON_MIRROR[command]}"
        )
    variables.rename_settings()
    if command in OF_PROJECT and (named := _settings_option(words)):
        os.environ["DJANGO_SETTINGS_MODULE"] = named
    if command in (*OF_PROJECT, *ABOUT_PROJECT):
        host.keep_exported()
    project = host.settings_module() if command in OF_PROJECT else None
    started_with = set(os.environ)
    sets_up = command == "adopt" and "--undo" not in words and any(word.startswith("--admin-url") for word in words)
    process = environment_file.keeper_process(words) if command == "keeper" else command
    environment_file.load(process="setup" if sets_up else process)
    variables.adopt(started_with)
    if project:
        host.join(project)
        unknown_settings.warn()
        load_command_class("fencewatch.workitems", command).run_from_argv(words)
        return
    if command in ("createsuperuser", "changepassword") and (table := os.environ.get("FENCEWATCH_PEOPLE_TABLE")):
        sys.exit(
            f"Users sign in with their accounts in {table}, and Fencewatch never writes there. Create accounts and change"
            " passwords in your own project. `fencewatch member add` gives users their roles."
        )
    if command == "shadow" or not os.environ.get("DJANGO_SETTINGS_MODULE", "").startswith("fencewatch."):
        # The dashboard's settings exit if a variable is missing, and these commands must work in that case.
        uses_dashboard = command not in ("setup", "adopt", "doctor", "runbook", "backup") and extras.has("web")
        os.environ["DJANGO_SETTINGS_MODULE"] = f"fencewatch.{'dashboard' if uses_dashboard else 'workitems'}.settings"
    if words[1:] == ["web"]:
        _warn_of_files()
    if command in ("createsuperuser", "changepassword"):
        _change_account(words)
    else:
        execute_from_command_line(words)


def _warn_of_files() -> None:
    """Check the names in the configuration files for the keeper that `web` starts, whose role cannot do that."""
    if os.environ.get("FENCEWATCH_NOTICES") or os.environ.get("FENCEWATCH_MESSAGES"):
        django.setup()
        from fencewatch.workitems.maintenance.config_files import warn_of_names

        warn_of_names()


def _settings_option(words: list[str]) -> str | None:
    """Return the value of Django's option --settings, which a command would read only after the project is loaded."""
    parser = ArgumentParser(prog=words[0], add_help=False, allow_abbrev=False)
    parser.add_argument("--settings")
    named: str | None = parser.parse_known_args(words[2:])[0].settings
    return named


def _change_account(words: list[str]) -> None:
    """Run Django's `createsuperuser` or `changepassword` on the shard `main`, then sync to the other shards."""
    django.setup()
    command = load_command_class("django.contrib.auth", words[1])
    command.requires_migrations_checks = False  # the check would use the dashboard's role, which cannot read migrations
    with decided(command.stderr.write, role="accounts"):
        try:
            command.run_from_argv([*words[:2], "--database=accounts", *words[2:]])
        except EOFError:
            sys.exit(f"`fencewatch {words[1]}` got no answer, and changed nothing. Run it at a terminal.")


def _is_attached() -> bool:
    return bool((environment_file.read() | os.environ).get("FENCEWATCH_ATTACHED_DATABASE_URL"))


def is_installed() -> bool:
    """Return whether FENCEWATCH_KEEPER_DATABASE_URL is set or the file fencewatch.env exists."""
    return bool(os.environ.get("FENCEWATCH_KEEPER_DATABASE_URL") or environment_file.path().exists())


def _error_message(error: Exception) -> str | None:
    """Describe `error` in one line, without passwords. Return None for a database error that needs its traceback."""
    if isinstance(error, ConnectionDoesNotExist):
        file = environment_file.NAME
        return f"A database URL is missing. Run this in the directory with {file}, which `fencewatch setup` writes."
    if not isinstance(error, OperationalError):
        return f"Fencewatch cannot start: {error}"
    if poolers.has_refused(error):
        return f"The database was not reached: {poolers.advice('a ..._DATABASE_URL that this command needs')}"
    text = str(error).strip().partition("\n")[0].removeprefix("connection failed: ").rstrip(".")
    state = getattr(error.__cause__, "sqlstate", None) or ""
    if state in REFUSED_CONNECTION or (not state and "connect" in text):
        return (
            f"The database was not reached: {text}. Look at the ..._DATABASE_URL of the role that this command needs."
        )
    if state.startswith(SERVER_FAILURE):
        return f"The database server stopped the command: {text}. The server's log has the details."
    return None
