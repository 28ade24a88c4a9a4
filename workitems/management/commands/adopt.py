"""`fencewatch adopt`: take over an existing work table."""

import os
import unicodedata
from argparse import SUPPRESS, ArgumentParser, RawDescriptionHelpFormatter
from contextlib import nullcontext
from typing import Any

import psycopg
from django.contrib.auth import get_user_model
from django.core.management import call_command
from django.core.management.base import CommandError
from django.db import connections

from fencewatch.workitems.db.guards import drift
from fencewatch.workitems.db.tenancy import install_context_key
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.management.setup_steps import SettingUp, place_of, with_defaults
from fencewatch.workitems.onboarding import adoption
from fencewatch.workitems.onboarding.adoption import hand_over, inspection, undo
from fencewatch.workitems.onboarding.adoption.plan import plan
from fencewatch.workitems.onboarding.adoption.switchover import catch_up
from fencewatch.workitems.onboarding.project import database_setup, environment_file
from fencewatch.workitems.onboarding.upgrades import survey

HELP = """\
Adopt the existing table public.work_item, while its workers go on.

  fencewatch adopt --admin-url postgresql://postgres:...@host/shop --worker app --person ann --person bob

This makes the roles, writes fencewatch.env, converts the table, and prints a sign-in for each person. It checks
everything before it changes anything. You can stop it at any time and run it again. With --dry-run it only lists what
would change, for the table and for your programs.

Without an administrator's address, set the addresses of the roles in the environment. A DBA then runs the output of
`fencewatch roles` and `fencewatch adopt --script --worker ROLE` in one transaction, and
`fencewatch adopt --worker ROLE` does the rest.

  fencewatch adopt --undo --admin-url postgresql://postgres:...@host/shop

This gives the table back as it was, with all rows, while its workers go on. The audit log stays. Without --admin-url it
prints the statements that only a DBA can run.
"""
NO_ADMINISTRATOR = "name the database and its administrator: --admin-url postgresql://postgres:...@host/shop."
TWO_PEOPLE = "A redrive or an approval takes two people: run this command with one more --person NAME, now or later."
LONGEST_NAME = 150  # of a person, in Django's table


class Command(SettingUp):
    help = HELP

    def create_parser(self, prog_name: str, subcommand: str, **kwargs: Any) -> Any:
        return super().create_parser(prog_name, subcommand, formatter_class=RawDescriptionHelpFormatter, **kwargs)

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument(
            "--admin-url", metavar="URL", help="the database, as a superuser or a role with CREATEROLE; not a worker"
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
            help="people who get a sign-in with all roles; can be repeated (default: you, if there is nobody yet)",
        )
        parser.add_argument("--dry-run", action="store_true", help="list all that would change, and change nothing")
        parser.add_argument(
            "--new-passwords", action="store_true", help="replace the passwords of roles that are there already"
        )
        what = parser.add_mutually_exclusive_group()
        what.add_argument("--script", action="store_true", help="print the DBA's part and change nothing")
        what.add_argument("--report", action="store_true", help="print what the adoption has done")
        what.add_argument("--undo", action="store_true", help="give the table back to its former owner")
        parser.add_argument("--skip-checks", action="store_true", help=SUPPRESS)  # for scripts; it runs no checks

    def handle(self, *args: Any, **options: Any) -> None:
        try:
            self._handle(options)
        except FencewatchError as error:
            raise CommandError(str(error)) from None

    def _handle(self, options: dict[str, Any]) -> None:
        workers = list(dict.fromkeys(options["worker"]))
        if options["script"]:
            self.write_script(adoption.script(workers=workers))
        elif options["report"]:
            if (found := adoption.report()) is None:
                raise CommandError("the work table of this database was not adopted.")
            self._print(found)
        elif options["undo"]:
            self._undo(options)
        elif options["admin_url"]:
            self._as_administrator(workers, options)
        elif options["dry_run"] or options["person"] or options["new_passwords"] or "owner" not in connections.settings:
            raise CommandError(NO_ADMINISTRATOR)
        else:
            self._print(adoption.adopt(workers=workers, say=self.stderr.write))

    def _undo(self, options: dict[str, Any]) -> None:
        """It passes over the other options, so that --undo can be added to the line that adopted the table."""
        if "owner" not in connections.settings:
            raise CommandError(f"run this in the folder with the {environment_file.NAME} that the adoption wrote.")
        url = options["admin_url"]
        with (
            database_setup.administrator(place_of(url, takes_postgres=True)) if url else nullcontext() as administrator
        ):
            undo.undo(administrator=administrator, dry_run=options["dry_run"], say=self.stdout.write)

    def _as_administrator(self, workers: list[str], options: dict[str, Any]) -> None:
        people = list(dict.fromkeys(unicodedata.normalize("NFKC", name) for name in options["person"]))
        _check_arguments(workers, people)
        at = place_of(options["admin_url"], takes_postgres=True)
        known = environment_file.read()
        variables = _variables(at, known)
        knows_passwords = bool(known) or options["new_passwords"]
        with database_setup.administrator(at) as connection:
            hand_over.require_other_administrator(connection, workers=workers)
            database_setup.check(connection, knows_passwords=knows_passwords)
            _check_folder()
            database_setup.require_sign_in(variables)
            is_untouched = self._look(connection, workers)
            if options["dry_run"]:
                self.stdout.write(
                    f"Sign-ins with all roles: {', '.join(people) or 'yours, if there is nobody yet'}."
                    f"{f' {TWO_PEOPLE}' if len(people) < 2 else ''}\n"
                    f"This folder gets {environment_file.NAME}, with the addresses and passwords of the new roles.\n"
                    "Nothing was changed. To adopt the table, run this command without --dry-run."
                )
                return
            if is_untouched or not database_setup.is_prepared(variables, None):
                scripts = database_setup.statements(None, database_setup.passwords(variables), database=at["dbname"])
                self._prepare(at, scripts, knows_passwords=knows_passwords, variables=variables)
            else:
                environment_file.write(variables)
            self._keep_out_of_git()
            self._connect(variables)
            hand_over.hand_over(connection, workers=workers, say=self.stderr.write)
        found = adoption.adopt(workers=workers, say=self.stderr.write)
        if not is_untouched:
            call_command("migrate", verbosity=0)  # an earlier release may have adopted the table
            catch_up(workers=workers, say=self.stderr.write)
            found = adoption.report() or found
        install_context_key(key=bytes.fromhex(variables["FENCEWATCH_CONTEXT_KEY"]))
        self._print(found)
        self._add_people(people)
        url = variables.get("FENCEWATCH_URL")
        self.stdout.write(
            f"\nReady. The addresses and passwords are in {environment_file.path()}; keep it private.\n\n"
            f"  fencewatch web      shows the work{f' at {url}' if url else ''}, and lets people act\n"
            "  fencewatch keeper   with --job-types FILE, looks outcomes up and checks payloads by itself\n"
        )

    def _look(self, connection: psycopg.Connection[Any], workers: list[str]) -> bool:
        """Check the table and print the plan. False: an earlier run has moved the table already."""
        try:
            with hand_over.with_rights_of_owners(connection, keep=False), connection.cursor() as cursor:
                stage = inspection.stage(cursor)
                if stage == "own":
                    raise CommandError(adoption.NOTHING_TO_ADOPT)
                inspection.inspect(cursor, workers=workers, only_roles=stage == "adopted")
                if stage == "untouched":
                    hand_over.require_schema(cursor)
                    self.stdout.write(plan(cursor, workers=workers))
                else:
                    self.stdout.write(
                        "The table is adopted already."
                        if stage == "adopted"
                        else "An adoption was stopped. The next run goes on from there."
                    )
        except psycopg.Error as error:
            raise CommandError(f"PostgreSQL refused, and nothing was changed: {error}") from None
        return stage == "untouched"

    def _add_people(self, names: list[str]) -> None:
        people = get_user_model()._default_manager.using("owner")
        for name in names:
            if not self._add_person(name):
                self._give_all_roles(people.get(username=name))
                self.stdout.write(
                    f"\n{name} has all roles, and keeps the password. `fencewatch changepassword` sets one."
                )
        if not names:
            self._add_person(None)
        if people.count() == 1:
            self.stdout.write(f"There is only one person. {TWO_PEOPLE}")

    def _print(self, found: adoption.Report) -> None:
        self.stdout.write(f"{found.rows:,} rows converted; workers: {', '.join(found.workers)}")
        for what, count in sorted(found.normalised.items()):
            self.stdout.write(f"{count:>12,}  {what}")
        if not found.normalised:
            self.stdout.write("nothing had to be corrected")
        self.stdout.write(
            "The first-seen time of each row is its last change before the adoption. Earlier failovers are not known."
        )
        if found.finished_at is None:
            self.stdout.write("Not finished. Run `fencewatch adopt` again.")
            return
        self.stdout.write(f"adopted {found.flipped_at:%Y-%m-%d %H:%M} UTC")
        for difference in drift.differences():
            if "work_item" in difference.object:
                self.stdout.write(f"difference from a new table: {difference.sentence}")


def _check_arguments(workers: list[str], people: list[str]) -> None:
    hand_over.roles_of(workers)
    if os.environ.get("FENCEWATCH_IN"):
        raise CommandError("--admin-url names the database. Run this without --in and FENCEWATCH_IN.")
    for name in people:
        if not (0 < len(name) <= LONGEST_NAME and name.isprintable() and name == name.strip()):
            raise CommandError(f"--person takes 1 to {LONGEST_NAME} printable characters, with no space at either end.")


def _check_folder() -> None:
    folder = environment_file.path().resolve().parent
    if not os.access(folder, os.W_OK | os.X_OK):
        raise CommandError(f"{environment_file.NAME} cannot be written in {folder}. Run this in another folder.")


def _variables(at: dict[str, str], known: dict[str, str]) -> dict[str, str]:
    """The content of fencewatch.env for this database. A file of another database gives only passwords and keys."""
    addresses = database_setup.addresses(at, database_setup.passwords(known), known=known)
    owner = database_setup.VARIABLES["migrator"]
    if addresses[owner] != known.get(owner):
        of_another = (survey.OTHERS, "FENCEWATCH_PROJECT", "FENCEWATCH_REPLICAS")
        known = {name: value for name, value in known.items() if name not in of_another and "_PEOPLE_" not in name}
    return with_defaults(known) | addresses
