"""The project's program.

prepare                        makes the project's role and tables
fill JOBS NAME…                enqueues so many jobs of each name in one transaction, and prints when it committed
requests                       reads numbers, sends that many requests to the view, and prints the seconds of each
work CONCURRENCY CONNECTIONS   is a peer's worker; Fencewatch's is `fencewatch worker`
"""

import asyncio
import os
import sys
import time
from itertools import count, islice
from wsgiref.util import setup_testing_defaults

import django
import psycopg
from django.conf import settings
from django.core.handlers.wsgi import WSGIHandler
from django.core.management import call_command
from django.db import transaction

ROLE = """CREATE ROLE shop LOGIN PASSWORD '{PASSWORD}'; ALTER DATABASE "{NAME}" OWNER TO shop"""


def main() -> None:
    os.environ["DJANGO_SETTINGS_MODULE"] = "tests.benchmarks.shop.settings"
    django.setup()
    if sys.argv[1:] == ["prepare"]:
        prepare()
        return
    from tests.benchmarks.shop.urls import queue

    match sys.argv[1:]:
        case ["fill", jobs, *names]:
            with transaction.atomic():
                queue.fill(names, int(jobs))
            print(time.monotonic())
        case ["requests"]:
            application, numbers = WSGIHandler(), count()
            for line in sys.stdin:
                print(*[request(application, number) for number in islice(numbers, int(line))], flush=True)
        case ["work", concurrency, connections]:
            asyncio.run(queue.work(concurrency=int(concurrency), connections=int(connections)))


def prepare() -> None:
    from tests.benchmarks.shop.models import INVOICES, Invoice

    with psycopg.connect(os.environ["BENCH_DATABASE_URL"], autocommit=True) as superuser:
        superuser.execute(ROLE.format(**settings.DATABASES["default"]).encode())
    call_command("migrate", run_syncdb=True, verbosity=0)
    Invoice.objects.bulk_create(Invoice(cents=cents) for cents in range(INVOICES))


def request(application: WSGIHandler, number: int) -> float:
    """Call the WSGI application as a server does, and return the seconds. Django's test client would skip the cleanup."""
    environ = {"REQUEST_METHOD": "POST", "PATH_INFO": f"/orders/{number}/", "HTTP_HOST": "localhost"}
    setup_testing_defaults(environ)
    began = time.perf_counter()
    response = application(environ, lambda status, headers: None)
    response.close()
    seconds = time.perf_counter() - began
    if response.status_code != 200:
        sys.exit(f"The view answered {response.status_code}.")
    return seconds


if __name__ == "__main__":
    main()
