"""`fencewatch keeper`: the maintenance process, which runs the periodic tasks that need no job code."""

import time
from argparse import ArgumentParser
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from threading import Event, Thread
from typing import Any

from django.core.exceptions import ImproperlyConfigured
from django.core.management.base import CommandError
from django.db import connections

from fencewatch.workitems.conf import environment, options
from fencewatch.workitems.db.guards.safe_roles import require_safe_roles
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.foreign import job_types, runner
from fencewatch.workitems.features.foreign.sources import SourceError
from fencewatch.workitems.features.foreign.toml_file import BadFile
from fencewatch.workitems.features.foreign.try_lookups import try_out
from fencewatch.workitems.maintenance.config_files import bad_files
from fencewatch.workitems.maintenance.per_shard import run_in_each, served
from fencewatch.workitems.maintenance.periodic_tasks import tasks_of
from fencewatch.workitems.maintenance.scheduler import Scheduler
from fencewatch.workitems.maintenance.supervisor import catch_stop_signals
from fencewatch.workitems.management.cross_shard import decided, give_up_owner
from fencewatch.workitems.management.terminal import PlainCommand
from fencewatch.workitems.mirror.store.attachment import is_typed_by_column, why_not_served
from fencewatch.workitems.mirror.sync import Sync
from fencewatch.workitems.mirror.table.connection import Source, parse_url

END_SECONDS = 5.0  # the wait at shutdown for running lookups; unfinished ones expire


class Command(PlainCommand):
    help = (
        "Run the maintenance process until Ctrl-C: it runs the periodic tasks, such as sealing the audit log and sending"
        " notifications. `fencewatch web` starts one. Several keepers elect a leader, and another takes over if it dies."
        " With a file of job types, it also reconciles foreign workers' unknown items and checks their payloads."
    )
    requires_system_checks: list[str] = []
    expected_errors = (BadFile, SourceError, ImproperlyConfigured)

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument(
            "--job-types", metavar="FILE", help="foreign workers' job types, as TOML (FENCEWATCH_JOB_TYPES)"
        )
        only = parser.add_mutually_exclusive_group()
        only.add_argument("--check", action="store_true", help="only validate that file, without connecting")
        only.add_argument("--declare", action="store_true", help="only write its job types into the database")
        parser.add_argument(
            "--try-lookups", action="store_true", help="with --check: try each lookup on succeeded rows"
        )

    def handle(self, *args: Any, **given: Any) -> None:
        file = options.JOB_TYPES if given["job_types"] is None else given["job_types"]
        if not file and (given["check"] or given["declare"] or given["job_types"] is not None):
            raise CommandError("Name the file of job types: --job-types FILE.")
        if given["try_lookups"] and not given["check"]:
            raise CommandError("--try-lookups needs --check.")
        declared = job_types.read(Path(file), by_name=_is_typed_by_column(given)) if file else None
        if given["check"]:
            self.stdout.write("\n".join([*(job.summary for job in declared or ()), f"{file} is valid."]))
            self._tell_notes(declared or ())
            if given["try_lookups"]:
                self._try_lookups(declared or ())
            elif any(job.look_up for job in declared or ()):
                self.stderr.write("To try the lookups on rows that have succeeded, add --try-lookups.")
        elif given["declare"]:
            environment.required("FENCEWATCH_OWNER_DATABASE_URL", because="job types are declared with it")
            self._declare(declared or ())
            stored = sorted(job_types.fingerprints(using="owner"))
            self.stdout.write(f"Declared job types: {', '.join(stored) or 'none'}.")
        else:
            self._keep(file, declared)

    def _tell_notes(self, declared: Sequence[job_types.Declared]) -> None:
        for note in (note for job in declared for note in job.notes):
            self.stderr.write(note)

    def _try_lookups(self, declared: Sequence[job_types.Declared]) -> None:
        environment.required("FENCEWATCH_RECONCILER_DATABASE_URL", because="succeeded rows are read with it")
        failed = []
        for job in declared:
            if job.look_up:
                rows = job.rows(declared)
                job.require_columns(rows.columns())
                self.stdout.write(f"The lookup of {job.name} concludes:")
                if not try_out(job.name, job.look_up, rows, say=lambda line: self.stdout.write(f"  {line}")):
                    failed.append(job.name)
        if failed:
            raise CommandError(f"These lookups are not shown to work: {', '.join(failed)}.")

    def _keep(self, file: str, declared: Sequence[job_types.Declared] | None) -> None:
        environment.required("FENCEWATCH_KEEPER_DATABASE_URL", because="the keeper works with it")
        if file:
            environment.required(
                "FENCEWATCH_RECONCILER_DATABASE_URL", because="lookups and payload checks are recorded with it"
            )
        for why in bad_files():
            raise CommandError(why)
        if len(served()) > 1:
            run_in_each("keeper", *([f"--job-types={file}"] if file else []), tell=self.stderr.write)
            return
        require_safe_roles("keeper", *(["reconciler"] if file else []))
        if why_not := why_not_served():
            raise CommandError(why_not)
        if declared is not None:
            self._prepare(file, declared)
        stopped = catch_stop_signals()
        self._test_chat()
        scheduler = Scheduler("keeper", tasks_of("keeper"))
        scheduler.start()
        lookups, ends = runner.Runner(declared or ()), Event()
        if options.ATTACHED_URL:
            sync = Sync(Source(parse_url(options.ATTACHED_URL), ends=ends), say=self.stderr.write)
            Thread(target=sync.run, kwargs={"is_due": scheduler.is_leader}, name="sync", daemon=True).start()
        if declared is not None:  # even as a follower, because the leader may have no file
            lookups.start()
            Thread(target=runner.keep_assigning, args=[ends], name="assign", daemon=True).start()
            self.stdout.write(f"Job types from {file}: {', '.join(job.name for job in declared) or 'none'}.")
            self.stdout.write("This keeper runs their lookups and checks, even while another one is the leader.")
            self.stdout.flush()
        while not stopped:
            time.sleep(0.2)
        scheduler.stop()
        ends.set()
        if lookups.is_alive():
            lookups.end()
            lookups.join(END_SECONDS)

    def _test_chat(self) -> None:
        """Test a new FENCEWATCH_CHAT_URL. This comes before the first round of notifications, which records the URL."""
        if not options.CHAT_URL or shards.current_shard() != shards.MAIN:
            return
        # Imported late, because importing apprise takes a second.
        from fencewatch.workitems.features.alerting.notifications import configured, first_message

        if chat := configured.chat_channel():
            self.stdout.write(first_message.send_once(chat))
            self.stdout.flush()
        connections.close_all()

    def _prepare(self, file: str, declared: Sequence[job_types.Declared]) -> None:
        """At start-up, store the job types from the `--job-types` file in the database, if they have changed.

        Then close the owner role's connection, and assign each unfinished item to the job type whose prefixes it matches.
        """
        for job in (job for job in declared if job.columns):
            with suppress(SourceError):  # the keeper also starts while an attached table is out of reach
                job.require_columns(job.rows(declared).columns())
        self._tell_notes(declared)
        if job_types.fingerprints() != {job.name: job.row["fingerprint"] for job in declared}:
            if "owner" not in connections.settings:
                raise CommandError(
                    f"The database does not have the job types of {file}. Run `fencewatch keeper --job-types FILE"
                    " --declare` where FENCEWATCH_OWNER_DATABASE_URL is set."
                )
            self._declare(declared)
        elif not job_types.has_stored_rules(declared):  # no fingerprint tells a written default from an absent one
            if "owner" in connections.settings:
                self._declare(declared)
            else:
                self.stderr.write(
                    f"Warning: the database does not know which job types have a target or second_person in {file}, so"
                    " their pages may offer an approval rule. Run `fencewatch keeper --job-types FILE --declare` where"
                    " FENCEWATCH_OWNER_DATABASE_URL is set."
                )
        give_up_owner()
        if assigned := runner.assign():
            self.stdout.write(f"Rows that got another job type: {assigned:,}.")
        connections.close_all()

    def _declare(self, declared: Sequence[job_types.Declared]) -> None:
        with decided(self.stderr.write):
            changed = job_types.declare(declared)
        names = {job.name for job in declared}
        for name in changed:
            self.stdout.write(
                f"The database now knows this version of {name}."
                if name in names
                else f"{name} is no longer in the file. Its open rows go to another job type, or back to legacy."
            )


def _is_typed_by_column(given: dict[str, Any]) -> bool | None:
    """Return whether a column of an attached table names the job types. None for --check, which connects to nothing."""
    if not options.ATTACHED_URL:
        return False
    return None if given["check"] else is_typed_by_column(using="owner" if given["declare"] else "keeper")
