"""The project's program, as engines/program.py describes it.

A task is `default`, or a number: the worker's concurrency.
"""

import os
import subprocess
import sys
import time
from functools import partial
from importlib import import_module
from importlib.metadata import version
from itertools import chain, count
from pathlib import Path
from wsgiref.util import setup_testing_defaults

import django
import psycopg
from django.conf import settings
from django.core.handlers.wsgi import WSGIHandler
from django.core.management import call_command, load_command_class
from django.db import transaction

from tests.benchmarks.engines import program

SETTINGS = "tests.benchmarks.shop.settings"
QUEUE = os.environ["BENCH_QUEUE"]
FOLDER = Path(os.environ["BENCH_FOLDER"])
ROLE = """
DO $$ BEGIN CREATE ROLE shop LOGIN PASSWORD '{PASSWORD}'; EXCEPTION WHEN duplicate_object THEN END $$;
ALTER DATABASE "{NAME}" OWNER TO shop
"""

_numbers = count(time.time_ns())


def set_up() -> None:
    """Load the project, as `manage.py` does, or as the command `fencewatch` does for a worker."""
    os.environ["DJANGO_SETTINGS_MODULE"] = SETTINGS
    os.environ["FENCEWATCH_ENV_FILE"] = str(FOLDER / "fencewatch.env")
    if QUEUE == "fencewatch" and sys.argv[1] == "work":
        from fencewatch.workitems.onboarding.project import environment_file, host

        environment_file.load(process="worker")
        host.join(SETTINGS)
    else:
        django.setup()
    import_module(settings.ROOT_URLCONF)


def prepare() -> None:
    from tests.benchmarks.shop.models import INVOICES, Invoice

    with psycopg.connect(program.DATABASE, autocommit=True) as superuser:
        superuser.execute(ROLE.format(**settings.DATABASES["default"]).encode())
    call_command("migrate", run_syncdb=True, verbosity=0)
    Invoice.objects.bulk_create(Invoice(cents=cents) for cents in range(INVOICES))
    if QUEUE == "fencewatch":
        Path(os.environ["FENCEWATCH_ENV_FILE"]).unlink(missing_ok=True)
        options = ["--admin-url", program.DATABASE, "--new-passwords", "--person", "ada"]
        subprocess.run(
            [sys.executable, "-m", "fencewatch", "setup", *options],
            cwd=FOLDER,  # it writes a .gitignore
            env=os.environ | {"FENCEWATCH_PROJECT": SETTINGS, "PYTHONPATH": str(Path.cwd())},
            stdin=subprocess.DEVNULL,
            check=True,
        )


def enqueue(task: str, batches: program.Batches) -> None:
    """Make a backlog quickly: in one transaction, and without requests."""
    from tests.benchmarks.shop.urls import place_order

    with transaction.atomic():
        for _ in chain.from_iterable(batches):
            place_order(next(_numbers))


def request(application: WSGIHandler) -> None:
    """Call the WSGI application as a server does. Django's test client would keep the database connection open."""
    environ = {"REQUEST_METHOD": "POST", "PATH_INFO": f"/orders/{next(_numbers)}/", "HTTP_HOST": "localhost"}
    setup_testing_defaults(environ)
    response = application(environ, lambda status, headers: None)
    response.close()
    if response.status_code != 200:
        sys.exit(f"The view answered {response.status_code}.")


def work(task: str) -> None:
    options = [] if task == "default" else [f"--concurrency={task}"]
    if QUEUE == "fencewatch":
        call_command(load_command_class("fencewatch.workitems", "worker"), *options)
    elif QUEUE == "procrastinate":
        call_command("procrastinate", "worker", *options)
    else:
        call_command("db_worker", "--no-startup-delay")  # the delay, up to a second, would count as work


if __name__ == "__main__":
    set_up()
    named = import_module("fencewatch").__version__ if QUEUE == "fencewatch" else version(QUEUE)
    program.main(named, prepare=prepare, enqueue=enqueue, work=work, request=partial(request, WSGIHandler()))
