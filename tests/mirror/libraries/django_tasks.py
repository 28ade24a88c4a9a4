"""The adapter of django-tasks-db, and of django-tasks before its backend became that package."""

import fcntl
import os
import re
import subprocess
from pathlib import Path

from tests.fixtures.processes import ROOT, WAIT_SECONDS
from tests.fixtures.wheels import UV
from tests.mirror.libraries.adapter import APPS, Adapter, python_with


def _locked(file: str, start: str) -> str:
    """The requirements of this file that match `start`, with their hashes."""
    text = (ROOT / "requirements" / file).read_text().replace("\\\n", "")
    return "".join(re.findall(rf"(?m)^{start}.*\n", text))


def earlier_release(version: str) -> Path:
    """Install the locked packages of this version beside Django 5.2, and return their folder. Runners take turns."""
    wanted = _locked("django-tasks-releases.txt", rf"\S+=={re.escape(version)}\.") + _locked("project.txt", "django==")
    (folder := ROOT / ".venv/django-tasks" / version).mkdir(parents=True, exist_ok=True)
    command = [UV, "pip", "install", "--quiet", "--no-deps", "--require-hashes", "--target", folder, "-r", "-"]
    with (folder / "turn").open("w") as turn:
        fcntl.flock(turn, fcntl.LOCK_EX)
        environment = os.environ | {"UV_SYSTEM_CERTS": "1"}
        subprocess.run(command, input=wanted, text=True, cwd=ROOT, env=environment, check=True, timeout=WAIT_SECONDS)
    return folder


class DjangoTasks(Adapter):
    name, table = "django-tasks-db", "public.django_tasks_database_dbtaskresult"
    versions = ("0.13", "0.12", "0.11", "0.10", "0.7", "0.6")  # one for each schema
    next_schema = "INSERT INTO django_migrations VALUES (DEFAULT, 'django_tasks_database', '0022_next', now())"
    shop = "args_kwargs #>> '{kwargs,shop}'"
    lacks = {
        "retrying": "the library never retries a task",
        "holding back": "a worker takes each task that is due",
        "unique keys": "it has none",
        "giving up": "only the thread that runs a task ends it",
    }
    tested_with = "0.12, 0.13; django-tasks 0.6 to 0.11"
    itself = "reruns nothing; deletes failed tasks if you prune them"

    def install(self):
        is_newest = self.version == self.versions[0]
        self.variables = {} if is_newest else {"PYTHONPATH": str(earlier_release(self.version))}
        self.call("migrate")

    def enqueue(self, payload=None, *, later=False, retries=False):
        return self.call("enqueue", payload or {}, later)

    def program(self):
        return [*python_with("django_tasks_db"), APPS / "django_tasks_app.py"], dict(self.variables)
