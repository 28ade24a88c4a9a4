"""`fencewatch adopt`: take over an existing work table."""

from argparse import SUPPRESS, ArgumentParser, RawDescriptionHelpFormatter
from contextlib import nullcontext
from typing import Any

from django.core.management.base import CommandError
from django.db import connections

from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.features import adoption
from fencewatch.workitems.features.adoption import undo
from fencewatch.workitems.features.project import database_setup, environment_file
from fencewatch.workitems.features.setup.adopt import Adopt, print_report
from fencewatch.workitems.features.setup.setup_steps import place_of
from fencewatch.workitems.management.terminal import PlainCommand

HELP = """\
Adopt the existing table public.work_item, while its workers keep running.

  fencewatch adopt --admin-url postgresql://postgres:...@host/shop --worker app --user ann --user bob

This creates the roles, writes fencewatch.env, converts the table, and prints a password for each user. It checks
everything before it changes anything. You can interrupt it at any time and run it again. With --dry-run it only lists
what would change, for the table and for your programs.

Without an administrator's URL, set the roles' URLs in the environment. A DBA then runs the output of
`fencewatch roles` and `fencewatch adopt --script --worker ROLE` in one transaction, and
`fencewatch adopt --worker ROLE` does the rest.

  fencewatch adopt --undo --admin-url postgresql://postgres:...@host/shop

This restores the table's original form, with all rows, while its workers keep running. It saves the audit log and
Fencewatch's other tables in a file beside fencewatch.env, and drops the schema fencewatch. Without --admin-url it
prints the statements that only a DBA can run.
"""
NO_ADMINISTRATOR = "name the database and its administrator: --admin-url postgresql://postgres:...@host/shop."


class Command(PlainCommand):
    help = HELP
    requires_system_checks: list[str] = []
    expected_errors = (FencewatchError,)

    def create_parser(self, prog_name: str, subcommand: str, **kwargs: Any) -> Any:
        return super().create_parser(prog_name, subcommand, formatter_class=RawDescriptionHelpFormatter, **kwargs)

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument(
            "--admin-url",
            metavar="URL",
            help="URL of the database, as a superuser or a role with CREATEROLE that is not a worker's role",
        )
        parser.add_argument(
            "--worker",
            action="append",
            default=[],
            metavar="ROLE",
            help="a database role of the table's workers or producers; can be repeated",
        )
        parser.add_argument(
            "--person",
            action="extend",
            nargs="+",
            default=[],
            metavar="NAME",
            help="users to create with all roles; can be repeated (default: you, if there is no user yet)",
        )
        parser.add_argument("--dry-run", action="store_true", help="list all that would change, and change nothing")
        parser.add_argument("--new-passwords", action="store_true", help="replace the passwords of existing roles")
        what = parser.add_mutually_exclusive_group()
        what.add_argument("--script", action="store_true", help="print the SQL script for a DBA, and change nothing")
        what.add_argument("--report", action="store_true", help="print what the adoption has done")
        what.add_argument("--undo", action="store_true", help="give the table back to its former owner")
        parser.add_argument(
            "--skip-checks", action="store_true", help=SUPPRESS
        )  # accepted for scripts; this command runs no checks

    def handle(self, *args: Any, **options: Any) -> None:
        workers = list(dict.fromkeys(options["worker"]))
        if options["script"]:
            self.write_script(adoption.script(workers=workers))
        elif options["report"]:
            if (found := adoption.report()) is None:
                raise CommandError("the work table of this database was not adopted.")
            print_report(found, say=self.stdout.write)
        elif options["undo"]:
            self._undo(options)
        elif options["admin_url"]:
            flags = {flag: options[flag] for flag in ("admin_url", "person", "dry_run", "new_passwords")}
            Adopt(say=self.stdout.write, warn=self.stderr.write, **flags).run(workers)
        elif options["dry_run"] or options["person"] or options["new_passwords"] or "owner" not in connections.settings:
            raise CommandError(NO_ADMINISTRATOR)
        else:
            print_report(adoption.adopt(workers=workers, say=self.stderr.write), say=self.stdout.write)

    def _undo(self, options: dict[str, Any]) -> None:
        """Undo the adoption. Other flags are ignored, so --undo can be appended to the original command line."""
        if "owner" not in connections.settings:
            raise CommandError(f"run this in the folder with the {environment_file.NAME} that the adoption wrote.")
        url = options["admin_url"]
        with (
            database_setup.administrator(place_of(url, takes_postgres=True)) if url else nullcontext() as administrator
        ):
            folder = environment_file.path().absolute().parent
            undo.undo(administrator=administrator, dry_run=options["dry_run"], folder=folder, say=self.stdout.write)
