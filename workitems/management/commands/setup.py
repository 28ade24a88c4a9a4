"""`fencewatch setup`: prepare or upgrade a project's database."""

import os
from argparse import ArgumentParser
from pathlib import Path
from typing import Any

from fencewatch.workitems.conf import role_names
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.features.project import environment_file
from fencewatch.workitems.features.readiness.doctor.backups import backups
from fencewatch.workitems.features.setup.setup import DEFAULT_TENANT, Setup
from fencewatch.workitems.features.setup.setup_steps import ATTACHED
from fencewatch.workitems.features.setup.setup_undo import SetupUndo
from fencewatch.workitems.management.arguments import new_name
from fencewatch.workitems.management.terminal import PlainCommand


class Command(PlainCommand):
    help = (
        "Prepare the database of the project in this directory: roles, tables, keys, the first tenant and the first"
        " user. It also upgrades the database of an earlier release. It checks everything first, and is safe to repeat."
    )
    requires_system_checks: list[str] = []
    expected_errors = (FencewatchError,)

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument(
            "--admin-url",
            metavar="URL",
            help="an administrator's URL, such as postgresql://postgres:...@host/shop (default: the project's role)",
        )
        what = parser.add_mutually_exclusive_group()
        what.add_argument("--print", action="store_true", help="print the SQL for a DBA, and change no database")
        what.add_argument(
            "--print-env", action="store_true", help="print the variables for a deployment, and write no file"
        )
        what.add_argument(
            "--undo",
            nargs="?",
            type=Path,
            const=Path("fencewatch-removed.dump"),
            metavar="FILE",
            help="remove the installation, after a backup in FILE (default: fencewatch-removed.dump)",
        )
        parser.add_argument("--dry-run", action="store_true", help="with --undo: say what would be removed")
        parser.add_argument(
            "--tenant", type=new_name, default=DEFAULT_TENANT, help="the first tenant (default: %(default)s)"
        )
        parser.add_argument("--person", help="a user who gets all roles (default: you, if there is no user yet)")
        parser.add_argument(
            "--people", choices=("own", "project"), help="which accounts users sign in with (default: own)"
        )
        parser.add_argument(
            "--tables",
            choices=("ask", "yes", "no"),
            default="ask",
            help="let the workers' own role use all of the project's tables, users and sessions included",
        )
        parser.add_argument(
            "--new-passwords",
            action="store_true",
            help="replace the passwords of existing roles; if another installation uses them, change to new roles",
        )

    def handle(self, *args: Any, **options: Any) -> None:
        if options["dry_run"] and not options["undo"]:
            raise FencewatchError("--dry-run belongs to --undo. --print shows what a set-up would do.")
        # Every other process strips its variables, which a paste or a CRLF file may have padded.
        os.environ.update({name: value.strip() for name, value in os.environ.items() if name.startswith("FENCEWATCH_")})
        setup = (SetupUndo if options["undo"] else Setup)(
            say=self.stdout.write,
            warn=self.stderr.write,
            write_script=self.write_script,
            print_only=options["print"],
            print_env=options["print_env"],
            **{flag: options[flag] for flag in ("admin_url", "tenant", "person", "people", "tables", "new_passwords")},
        )
        if isinstance(setup, SetupUndo):
            setup.undo(options["undo"], dry_run=options["dry_run"])
            return
        if (variables := setup.run()) is None:
            return
        url = variables.get("FENCEWATCH_URL")
        for finding in backups():
            if finding.mark != "ok":
                self.stdout.write(f"\nBackups: {finding.says}\n  {finding.run}\n\n")
        self.stdout.write(
            f"Programs that get a database role later also need: GRANT beside_{role_names.prefix()} TO their_role;"
            f"\n\nReady. The URLs and passwords are in {environment_file.path()}; keep it private.\n\n"
            f"{'' if ATTACHED in variables else '  fencewatch worker   runs the jobs\n'}"
            f"  fencewatch web      serves the dashboard{f' at {url}' if url else ''}\n"
        )
