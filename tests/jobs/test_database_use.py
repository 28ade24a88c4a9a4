"""The analysis that tells jobs which need a database connection from those which do not."""

import asyncio
import importlib
import json
import time
from pathlib import Path

import httpx
import pytest
import yaml
from django.db import connection, connections, transaction

from fencewatch import job
from fencewatch.workitems.jobs.analysis.database_use import Use, database_use
from fencewatch.workitems.models import Tenant
from fencewatch.workitems.worker.attempt import carry_out


def counts():
    return Tenant.objects.count()


def writes_a_file(work):
    Path("report").write_text(json.dumps({"at": time.monotonic()}))


async def calls_a_server(work):
    async with asyncio.timeout(5), httpx.AsyncClient() as client:
        await client.get("http://127.0.0.1:9")


def queries_through_a_helper(work):
    counts()


async def queries_in_a_thread(work):
    await asyncio.to_thread(counts)


def imports_a_model(work):
    from fencewatch.workitems.models import WorkItem

    return WorkItem.objects.first()


def imports_something_new(work):
    import this

    return this


@transaction.atomic
def is_atomic(work):
    pass


@pytest.mark.parametrize(
    ("function", "use"),
    [
        (writes_a_file, Use.NONE),
        (calls_a_server, Use.NONE),
        (lambda work: work.post("/refunds"), Use.NONE),
        (queries_through_a_helper, Use.LIKELY),
        (queries_in_a_thread, Use.LIKELY),
        (imports_a_model, Use.LIKELY),
        (lambda work: connection.cursor(), Use.LIKELY),
        (lambda work: connections["default"].cursor(), Use.LIKELY),
        (lambda work: transaction.atomic(), Use.LIKELY),
        (is_atomic, Use.POSSIBLE),
        (lambda work: yaml.safe_load(""), Use.POSSIBLE),
        (lambda work: importlib.import_module(work.key), Use.POSSIBLE),
        (lambda work: getattr(work, work.key)(), Use.POSSIBLE),
        (imports_something_new, Use.POSSIBLE),
        (carry_out, Use.POSSIBLE),
    ],
)
def test_only_code_that_is_known_to_send_no_query_needs_no_connection(function, use):
    assert database_use(function) == use


@pytest.mark.usefixtures("own_job_types")
def test_a_job_that_enqueues_needs_a_connection():
    follow_up = job(owner="billing", name="billing.follow_up")(writes_a_file)
    assert database_use(lambda work: follow_up.enqueue(key="1")) == Use.LIKELY
