"""A tenant with 100,000 items moves there and back, while producers and worker programs go on."""

import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from threading import Event
from typing import Any

import pytest

from fencewatch.workitems import protocol
from fencewatch.workitems.jobs.producer import Call, submit
from fencewatch.workitems.protocol import Verb
from tests.factories import conditional_store
from tests.factories.archive import archive_items
from tests.factories.items import JOB_TYPE, add_job_type, write_all
from tests.factories.jobs import BODY
from tests.factories.payment_provider import provider
from tests.features.cluster.moving import NORTH, SOUTH, homes
from tests.fixtures.processes import StartProcess, wait_until
from tests.fixtures.several import Three
from tests.fixtures.threads import in_thread

pytestmark = [pytest.mark.long, pytest.mark.timeout(1800)]
# What becomes of each thousand items. None: they stay queued.
THOUSANDS = [*[Verb.COMPLETE] * 80, *[Verb.FAIL] * 4, *[Verb.PARK] * 3, *[Verb.QUARANTINE] * 3, *[None] * 10]
KINDS = "aaaaaabccd"
OLD = f"""
SELECT count(DISTINCT i.op_digest), count(*), sum(hashtext((i.op_digest, i.state, i.fence, e.verb, e.at, p.body)::text))
  FROM items() i JOIN work_event e USING (item_id) JOIN payload p USING (tenant_id, payload_ref)
 WHERE i.job_type = '{JOB_TYPE}'
"""


def fill(superuser: Any) -> None:
    add_job_type(lease=3600)
    for thousand, verb in enumerate(THOUSANDS):
        calls = [Call(operation_id=f"old-{thousand}-{n}", job_type=JOB_TYPE, body=BODY) for n in range(1000)]
        submit(calls, tenant=NORTH, using="worker")
        while verb and (claims := protocol.claim(job_type=JOB_TYPE, worker="earlier", limit=1000)):
            if verb != Verb.QUARANTINE:
                write_all(Verb.BEGIN, claims)
            write_all(verb, claims, outcome_code="unparseable" if verb == Verb.QUARANTINE else "code")
        if thousand == 19:
            assert archive_items(superuser) == 20_000
    superuser.execute("VACUUM ANALYZE")


def produce(tenant: str, name: str, ends: Event) -> list[float]:
    """Enqueue up to 50 operations a second, and each tenth time an earlier one again. Returns the seconds of each."""
    seconds = []
    while not ends.wait(0.02):
        number, began = len(seconds), time.monotonic()
        numbers = [number, number // 2] if number % 10 == 9 else [number]
        calls = [Call(operation_id=f"{name}-{n}", job_type=f"moving.{KINDS[n % 10]}", body=BODY) for n in numbers]
        assert [one.outcome for one in submit(calls, tenant=tenant)] == ["enqueued", "replay"][: len(calls)]
        seconds.append(time.monotonic() - began)
    return seconds


def test_no_operation_runs_twice_and_none_is_lost(three: Three, start_process: StartProcess, caplog: Any) -> None:
    caplog.set_level("ERROR", "werkzeug")  # the store logs each request
    main = three.superusers["main"]
    fill(main)
    old = main.execute(OLD).fetchall()
    assert old[0][0] == 100_000
    for one in three.superusers.values():
        one.execute(
            "CREATE TABLE public.booking (shop text, key text); GRANT ALL ON booking TO fencewatch_worker, fencewatch_owner"
        )
    ends = Event()
    with (
        provider() as bank,
        conditional_store.store() as url,
        conditional_store.table(url, "postings") as ledger,
        ThreadPoolExecutor() as threads,
    ):
        variables = {
            "FENCEWATCH_JOB_MODULES": "tests.features.cluster.moving_jobs",
            "PROVIDER_URL": bank.url,
            "STORE_URL": url,
        }
        start = partial(start_process, "manage.py", **three.environment | variables)
        assert start("sync_job_types")[0].wait(120) == 0
        for name in ("main", "east") * 2:
            start("worker", FENCEWATCH_IN=name)
        producers = [
            threads.submit(in_thread, partial(produce, tenant, str(n), ends))
            for n, tenant in enumerate((NORTH, NORTH, SOUTH))
        ]
        began = time.monotonic()
        try:
            await_work(main)
            for to in ("east", "main"):
                since = time.monotonic()
                mover, log = start(
                    "tenant", "move", NORTH, f"--to={to}", "--reason=load", "--with-table=public.booking:shop"
                )
                assert (mover.wait(600), homes(three)) == (0, [to]), log.read_text()
                print(f"\n{log.read_text()}{time.monotonic() - since:.0f} s in all")
                await_work(three.superusers[to])
        finally:
            ends.set()
        waits = [one.result() for one in producers]
        sent = sum(map(len, waits))
        print(
            f"{sent:,} operations in {time.monotonic() - began:.0f} s; longest enqueues: {[round(max(one), 2) for one in waits]}"
        )
        new = "FROM work_item WHERE job_type LIKE 'moving.%'"
        wait_until(
            lambda: not main.execute(f"SELECT {new} AND state IN ('queued', 'claimed') LIMIT 1").rowcount,
            what="all has run",
        )
        done = dict(
            main.execute(
                f"SELECT identity_key(tenant_id, operation_id), job_type {new} AND state = 'succeeded'"
            ).fetchall()
        )
        assert len(done) == sent
        effects = [key for one in three.superusers.values() for (key,) in one.execute("SELECT key FROM booking")]
        assert Counter([*effects, *(key for _, key in bank.requests)]) == dict.fromkeys(done, 1)
        assert ledger.scan(TableName="postings", Select="COUNT")["Count"] == Counter(done.values())["moving.b"]
    assert main.execute(OLD).fetchall() == old
    assert three.superusers["east"].execute("SELECT FROM items()").rowcount == 0


def await_work(superuser: Any) -> None:
    """Wait until North has had a hundred more effects of type A in this database."""
    booked = partial(superuser.execute, "SELECT FROM booking WHERE shop = %s", [NORTH])
    enough = booked().rowcount + 100
    wait_until(lambda: booked().rowcount >= enough, what="work goes on")
