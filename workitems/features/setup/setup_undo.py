"""Finds the database and the administrator for `fencewatch setup --undo`, and asks. project/removal.py does the work."""

import os
import shlex
import signal
import sys
from pathlib import Path

from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.features.project import description, environment_file, installations, urls
from fencewatch.workitems.features.project.removal import Removal
from fencewatch.workitems.features.project.urls import OWNER
from fencewatch.workitems.features.setup.setup import Setup

REMOVED = """\
Removed. Take `fencewatch` out of INSTALLED_APPS and your URLs, and its variables out of your deployment.
Keep the backup and those variables, and keep them private. With both, this brings the tables back:

  fencewatch backup restore {file} --admin-url URL"""


class SetupUndo(Setup):
    """One run of `fencewatch setup --undo`."""

    def undo(self, file: Path, *, dry_run: bool) -> None:
        """Remove the installation, after a backup in `file` and a yes on standard input. Raises FencewatchError."""
        self._check_flags()
        signal.signal(signal.SIGTERM, lambda *_: sys.exit("Stopped."))  # so that temporary files and grants are removed
        known = environment_file.read()
        module = self._project_module(known)
        project = description.read(module) if module else None
        variables = known | dict(os.environ)
        at = self._administrator(project, [variables[OWNER]] if OWNER in variables else [])
        self._require_named(project)
        if urls.is_of_another_database(variables, database := project.database if project else at["dbname"]):
            raise FencewatchError(f"{OWNER} names another database than {database}. Nothing was removed.")
        if OWNER in variables:
            urls.require_same_server(urls.parts(variables[OWNER]), at, at, must_be_sure=False)
        role, has_shards = project.role if project else None, bool(installations.shards_in(variables))
        removal = Removal(at=at, file=file, has_shards=has_shards, project_role=role, say=self.say)
        if removal.run(is_confirmed=lambda: not dry_run and self._ask("Remove Fencewatch?", default=False)):
            self._keep_out_of_git({file.name: "it holds keys"} if file.parent == Path() else {})
            self.say(REMOVED.format(file=shlex.quote(str(file))))
        elif dry_run:
            self.say("Nothing was changed. To do this, run the command without --dry-run.")
        else:
            raise FencewatchError("nothing was changed.")
