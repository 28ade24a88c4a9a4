"""The logic of `fencewatch adopt --admin-url`: create the database roles, convert the work table, and add users."""

import os
import unicodedata
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import psycopg
from django.contrib.auth import get_user_model
from django.core.management import call_command

from fencewatch.workitems.db.guards import drift
from fencewatch.workitems.db.tenancy import install_context_key
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.features import adoption
from fencewatch.workitems.features.adoption import hand_over, inspection
from fencewatch.workitems.features.adoption.plan import plan
from fencewatch.workitems.features.adoption.switchover import catch_up
from fencewatch.workitems.features.project import database_setup, environment_file, first_user, installations, sign_in
from fencewatch.workitems.features.retention.announcements import of_defaults
from fencewatch.workitems.features.setup.setup_steps import TWO_PEOPLE, SetupSteps, place_of, with_defaults
from fencewatch.workitems.features.upgrades import survey


@dataclass(frozen=True, kw_only=True)
class Adopt(SetupSteps):
    """One run of `fencewatch adopt --admin-url`. The fields are the command's flags."""

    admin_url: str
    person: list[str]
    dry_run: bool
    new_passwords: bool

    def run(self, workers: list[str]) -> None:
        """Check the existing work table, create Fencewatch's roles, adopt the table, and add dashboard users.

        `workers` are the database roles with which the table's existing workers log in.
        """
        people = list(dict.fromkeys(unicodedata.normalize("NFKC", name) for name in self.person))
        _check_arguments(workers, people)
        at = place_of(self.admin_url, takes_postgres=True)
        known = environment_file.read()
        knows_passwords = bool(known) or self.new_passwords
        with database_setup.administrator(at) as connection:
            choice = installations.choose(installations.survey(connection), known, may_replace=self.new_passwords)
            if choice.former:
                raise FencewatchError(f"another database has the same roles. Run `{installations.SEPARATE}` first.")
            variables = _variables(at, known, choice)
            os.environ.update({name: variables[name] for name in database_setup.VARIABLES.values()})
            hand_over.require_other_administrator(connection, workers=workers)
            database_setup.check(connection, knows_passwords=knows_passwords)
            _check_folder()
            sign_in.forecast(variables, servers=[sign_in.address(at)], warn=self.warn)
            is_untouched = self._inspect(connection, workers)
            if self.dry_run:
                self.say(
                    f"Sign-ins with all roles: {', '.join(people) or 'yours, if there is nobody yet'}."
                    f"{f' {TWO_PEOPLE}' if len(people) < 2 else ''}\n"
                    f"This folder gets {environment_file.NAME}, with the URLs and passwords of the new roles.\n"
                    "Nothing was changed. To adopt the table, run this command without --dry-run."
                )
                return
            if is_untouched or not database_setup.is_prepared(variables, None):
                scripts = database_setup.statements(None, database_setup.passwords(variables), database=at["dbname"])
                with self._keeping_former_file(choice):
                    self._prepare(at, scripts, knows_passwords=knows_passwords, variables=variables)
            else:
                environment_file.write(variables)
            self._keep_out_of_git()
            self._connect(variables)
            hand_over.hand_over(connection, workers=workers, say=self.warn)
        found = adoption.adopt(workers=workers, say=self.warn)
        if not is_untouched:
            call_command("migrate", verbosity=0)  # an earlier release may have adopted the table
            catch_up(workers=workers, say=self.warn)
            found = adoption.report() or found
        install_context_key(key=bytes.fromhex(variables["FENCEWATCH_CONTEXT_KEY"]))
        print_report(found, say=self.say)
        self.say(of_defaults())
        self._add_people(people)
        url = variables.get("FENCEWATCH_URL")
        self.say(
            f"\nReady. The URLs and passwords are in {environment_file.path()}; keep it private.\n\n"
            f"  fencewatch web      serves the dashboard{f' at {url}' if url else ''}\n"
            "  fencewatch keeper   with --job-types FILE, reconciles unknown items and checks payloads\n"
        )

    def _inspect(self, connection: psycopg.Connection[Any], workers: list[str]) -> bool:
        """Check that the work table can be adopted. If no adoption has begun, print the plan and return True."""
        try:
            with hand_over.with_owner_privileges(connection, keep=False), connection.cursor() as cursor:
                stage = inspection.stage(cursor)
                if stage == "own":
                    raise FencewatchError(adoption.NOTHING_TO_ADOPT)
                inspection.inspect(cursor, workers=workers, only_roles=stage == "adopted")
                if stage == "untouched":
                    hand_over.require_schema(cursor)
                    self.say(plan(cursor, workers=workers))
                else:
                    self.say(
                        "The table is adopted already."
                        if stage == "adopted"
                        else "An adoption was interrupted. The next run resumes it."
                    )
        except psycopg.Error as error:
            raise FencewatchError(f"PostgreSQL refused, and nothing was changed: {error}") from None
        return stage == "untouched"

    def _add_people(self, names: list[str]) -> None:
        people = get_user_model()._default_manager.using("owner")
        for name in names:
            if not self._add_person(name):
                self._give_all_roles(people.get(username=name))
                self.say(f"\n{name} has all roles, and keeps the password. `fencewatch changepassword` sets one.")
        if not names:
            self._add_person(None)
        if people.count() == 1:
            self.say(f"There is only one user. {TWO_PEOPLE}")


def print_report(found: adoption.Report, *, say: Callable[[str], None]) -> None:
    """Print what an adoption converted, and how the adopted work table still differs from a newly created one."""
    say(f"{found.rows:,} rows converted; workers: {', '.join(found.workers)}")
    for what, count in sorted(found.normalised.items()):
        say(f"{count:>12,}  {what}")
    if not found.normalised:
        say("nothing had to be corrected")
    say("The first-seen time of each row is its last change before the adoption. Earlier failovers are not known.")
    if found.finished_at is None:
        say("Not finished. Run `fencewatch adopt` again.")
        return
    say(f"adopted {found.flipped_at:%Y-%m-%d %H:%M} UTC")
    for difference in drift.differences():
        if "work_item" in difference.object:
            say(f"difference from a new table: {difference.sentence}")


def _check_arguments(workers: list[str], people: list[str]) -> None:
    hand_over.roles_of(workers)
    if os.environ.get("FENCEWATCH_IN"):
        raise FencewatchError("--admin-url names the database. Run this without --in and FENCEWATCH_IN.")
    for name in people:
        first_user.check_name(name)


def _check_folder() -> None:
    folder = environment_file.path().resolve().parent
    if not os.access(folder, os.W_OK | os.X_OK):
        raise FencewatchError(f"{environment_file.NAME} cannot be written in {folder}. Run this in another folder.")


def _variables(at: dict[str, str], known: dict[str, str], choice: installations.Choice) -> dict[str, str]:
    """Return the variables to write to fencewatch.env for the database with the connection parameters `at`.

    `known` is the file's present content. If it was copied from another database, its shards, replicas, project and
    user table are dropped.
    """
    addresses = database_setup.addresses(at, database_setup.passwords(known), known=known, prefix=choice.prefix)
    owner = database_setup.VARIABLES["migrator"]
    if addresses[owner] != known.get(owner):
        of_another = (survey.OTHERS, "FENCEWATCH_PROJECT", "FENCEWATCH_REPLICAS")
        known = {name: value for name, value in known.items() if name not in of_another and "_PEOPLE_" not in name}
    variables = with_defaults(known) | addresses
    return installations.renewed(variables, choice.prefix) if choice.renews else variables
