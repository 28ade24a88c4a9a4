"""Workers stay within their budget of connections, and a job waits for its connection before it begins."""

import re
import signal

import psycopg
import pytest

from tests.factories.jobs import SHORT_LEASE

JOBS = f"SHORT_LEASE = {SHORT_LEASE}\n"
JOBS += """
from importlib import import_module

from asgiref.sync import sync_to_async
from django.db import connections


def wait_for(file):
    while not os.path.exists(file):
        time.sleep(0.02)


def query_and_wait(work, gate):
    Invoice.objects.count()
    record(gate)
    wait_for(gate)


@job(owner="billing")
def in_thread(work, gate):
    query_and_wait(work, gate)


@job(owner="billing", same_database=True)
def in_transaction(work, gate):
    query_and_wait(work, gate)


@job(owner="billing")
async def in_loop(work, gate):
    await Invoice.objects.acount()
    record(gate)
    while not os.path.exists(gate):
        await asyncio.sleep(0.02)


@job(owner="billing")
def without_database(work, gate):
    record(gate)
    wait_for(gate)


@job(owner="billing")
def opaque(work, gate, queries=False):
    if queries:
        import_module("billing.models").Invoice.objects.count()
    record(gate)
    wait_for(gate)


@job(owner="billing", lease=SHORT_LEASE)
def brief(work):
    Invoice.objects.count()


@job(owner="billing", lease=SHORT_LEASE)
async def brief_async(work):
    await Invoice.objects.acount()


@job(owner="billing", lease=SHORT_LEASE, same_database=True)
def brief_transaction(work):
    Invoice.objects.count()


@job(owner="billing")
def greedy(work):
    Invoice.objects.count()
    Invoice.objects.using("second").count()
    thread = threading.Thread(target=lambda: record("counted", number=Invoice.objects.count()))
    thread.start()
    thread.join()
    without_database.enqueue(key=work.key, gate="manage.py")


@job(owner="billing")
async def in_other_thread(work, gate):
    record(gate)
    await asyncio.to_thread(wait_for, gate)
    await asyncio.to_thread(Invoice.objects.count)


@job(owner="billing")
def queries_late(work, gate):
    record(gate)
    wait_for(gate)
    Invoice.objects.count()


@job(owner="billing")
def fails(work):
    record("fails")
    wait_for("fail")
    raise ValueError
"""
SETTINGS = """
DATABASES["default"]["CONN_MAX_AGE"] = None
DATABASES["second"] = {**DATABASES["default"]}
"""
PLACES = 3


@pytest.fixture
def shop(host):
    host.write_jobs(JOBS)
    host.append("shop/settings.py", SETTINGS)
    return host


def start(shop, *words):
    return shop.start_worker(*words, FENCEWATCH_WORKER_CONNECTIONS=str(PLACES))


def enqueue(shop, number, *jobs, **arguments):
    shop.as_view(f"""
        with transaction.atomic():
            for one in [{", ".join(jobs)}]:
                for number in range({number}):
                    one.enqueue(key=f"{arguments.get("gate", "")}-{{number}}", **{arguments!r})
    """)


def connected(shop, role="shop"):
    return shop.sql("SELECT count(*) FROM pg_stat_activity WHERE usename = %s", role)[0][0]


def begun(shop):
    return shop.sql("SELECT count(*) FROM fencewatch.work_item WHERE effect_fence IS NOT NULL")[0][0]


def test_jobs_of_all_kinds_share_the_budget_and_those_without_a_database_do_not(shop):
    start(shop)
    assert f"50 items at once. {PLACES} of them may use the database. It opens up to 10 connections" in shop.log
    enqueue(shop, 8, "in_thread", "in_loop", "in_transaction", gate="first")
    shop.wait(lambda: len(shop.records("first")) >= PLACES, "the budget is used")
    enqueue(shop, 20, "without_database", gate="second")
    shop.wait(lambda: len(shop.records("second")) == 20, "all jobs without a database run at once")
    assert len(shop.records("first")) == PLACES
    assert begun(shop) <= 20 + PLACES
    shop.wait(lambda: connected(shop) <= PLACES, "only the running jobs are connected")
    shop.write("first", "")
    shop.write("second", "")
    assert shop.final_states() == {"succeeded": 44}
    assert shop.sql("SELECT DISTINCT attempts - unspent_attempts FROM fencewatch.work_item") == [(1,)]

    # One job type leaves a connection to the others, even if they need more than one.
    enqueue(shop, 8, "in_thread", gate="third")
    shop.wait(lambda: len(shop.records("third")) == PLACES - 1, "the slow jobs run")
    enqueue(shop, 5, "greedy")
    assert shop.final_states("greedy") == {"succeeded": 5}
    assert (len(shop.records("counted")), len(shop.records("third"))) == (5, PLACES - 1)
    shop.wait(lambda: connected(shop) <= 2 * PLACES, "the connections of the jobs' own threads are closed")


def test_a_job_type_gets_all_slots_until_it_queries(shop):
    start(shop)
    enqueue(shop, 12, "opaque", gate="manage.py")
    assert shop.final_states() == {"succeeded": 12}
    enqueue(shop, 12, "opaque", gate="first")
    shop.wait(lambda: len(shop.records("first")) == 12, "all run at once")
    enqueue(shop, 12, "opaque", gate="second", queries=True)
    shop.wait(lambda: shop.records("second"), "a job has queried")
    shop.write("first", "")
    shop.wait(lambda: shop.states()["succeeded"] == 24, "the others have ended")
    assert len(shop.records("second")) <= PLACES
    shop.write("second", "")
    assert shop.final_states() == {"succeeded": 36}


def fill_server(shop):
    taken = []
    while True:
        try:
            taken.append(psycopg.connect(shop.url("shop")))
        except psycopg.OperationalError:
            return lambda: [connection.close() for connection in taken]


def limit_role(shop):
    shop.sql("ALTER ROLE shop CONNECTION LIMIT 0")
    return lambda: shop.sql("ALTER ROLE shop CONNECTION LIMIT -1")


def refuse_logins(shop):
    shop.sql("ALTER ROLE shop NOLOGIN")
    return lambda: shop.sql("ALTER ROLE shop LOGIN")


@pytest.mark.parametrize(
    "exhaust", [limit_role, *(pytest.param(one, marks=pytest.mark.long) for one in (fill_server, refuse_logins))]
)
def test_jobs_go_back_at_no_cost_while_a_database_refuses_them(shop, exhaust):
    shop.append("fencewatch.env", "FENCEWATCH_SAME_DATABASE_ROLE=project")
    worker = start(shop)
    shop.wait(lambda: connected(shop, "fencewatch_worker") >= 3, "the worker has its own connections")
    worker.send_signal(signal.SIGSTOP)
    enqueue(shop, 1, "brief", "brief_async", "brief_transaction")
    returned = "SELECT count(*) FROM fencewatch.work_item WHERE unspent_attempts > 0"
    with psycopg.connect(shop.url(), autocommit=True) as admin:
        free = exhaust(shop)
        worker.send_signal(signal.SIGCONT)
        shop.wait(lambda: admin.execute(returned).fetchone() == (3,), "all have gone back to the queue")
        assert admin.execute("SELECT count(effect_fence) FROM fencewatch.work_item").fetchone() == (0,)
        free()
    assert shop.log.count("jobs wait for a connection to the database default") == 1
    assert shop.final_states() == {"succeeded": 3}
    assert shop.sql("SELECT DISTINCT attempts - unspent_attempts FROM fencewatch.work_item") == [(1,)]


@pytest.mark.long
def test_jobs_wait_for_a_pool_that_is_smaller_than_the_budget(shop):
    pool = {"min_size": 1, "max_size": 1, "timeout": 1}
    shop.append("shop/settings.py", f'DATABASES["default"].update(CONN_MAX_AGE=0, OPTIONS={{"pool": {pool}}})')
    start(shop)
    enqueue(shop, 4, "in_thread", "in_loop", gate="gate")
    shop.wait(lambda: "jobs wait for a connection" in shop.log and shop.records("gate"), "the pool has timed out")
    assert begun(shop) == 1
    shop.write("gate", "")
    assert shop.final_states() == {"succeeded": 8}


@pytest.mark.long
def test_a_worker_that_stops_finishes_a_job_that_waits_at_its_first_query(shop):
    worker = start(shop)
    enqueue(shop, 4, "in_thread", "in_transaction", gate="gate")
    shop.wait(lambda: len(shop.records("gate")) == PLACES, "the budget is used")
    enqueue(shop, 1, "in_loop", gate="gate")
    stamped = "SELECT 1 FROM fencewatch.work_item WHERE job_type = 'billing.in_loop' AND effect_fence IS NOT NULL"
    shop.wait(lambda: shop.sql(stamped), "the new job type's first job has begun")
    leads = "SELECT 1 FROM pg_locks WHERE locktype = 'advisory'"
    shop.wait(lambda: shop.sql(leads), "the worker is the leader")
    worker.terminate()
    shop.wait(lambda: not shop.sql(leads), "the worker has begun to stop")
    shop.write("gate", "")
    assert worker.wait(60) == 0
    assert shop.states() == {"succeeded": PLACES + 1, "queued": 8 - PLACES}
    assert shop.sql("SELECT max(attempts - unspent_attempts) FROM fencewatch.work_item WHERE state = 'queued'") == [
        (0,)
    ]


@pytest.mark.long
def test_a_burst_of_failures_stays_within_the_stated_number_and_idle_connections_are_closed(shop):
    start(shop, "--concurrency", "80")
    own = int(re.search(r"opens up to (\d+) connections", shop.log)[1]) - PLACES
    shop.sql(f"ALTER ROLE fencewatch_worker CONNECTION LIMIT {own + 3}")  # a closed session counts for a moment longer
    enqueue(shop, 40, "fails")
    shop.wait(lambda: len(shop.records("fails")) == 40, "all run")
    shop.write("fail", "")
    assert shop.final_states() == {"unknown": 40}
    assert shop.sql("SELECT count(*) FROM fencewatch.handler_error") == [(40,)]
    enqueue(shop, 5, "in_thread", "in_transaction", gate="manage.py")
    assert shop.final_states("in_%") == {"succeeded": 10}
    shop.wait(lambda: (connected(shop), connected(shop, "fencewatch_worker")) == (0, 3), "idle connections are closed")


@pytest.mark.long
def test_a_worker_claims_nothing_until_it_can_write_stamps_and_outcomes(shop):
    shop.sql("ALTER ROLE fencewatch_worker CONNECTION LIMIT 2")
    enqueue(shop, 3, "without_database", gate="manage.py")
    start(shop)
    shop.wait(lambda: "the worker cannot claim now" in shop.log, "the worker was refused")
    assert shop.sql("SELECT DISTINCT attempts FROM fencewatch.work_item") == [(0,)]
    shop.sql("ALTER ROLE fencewatch_worker CONNECTION LIMIT -1")
    assert shop.final_states() == {"succeeded": 3}


@pytest.mark.long
def test_doctor_compares_the_workers_connections_with_the_limit_of_the_server(shop):
    assert re.search(
        r"ok +connections: one worker may open \d\d of the server's 97\n", shop.fencewatch("doctor", status=None)
    )
    for _ in range(2):
        shop.start_worker()
    shop.wait(lambda: shop.sql("SELECT count(*) FROM fencewatch.worker_presence") == [(2,)], "both have reported")
    said = shop.fencewatch("doctor", status=None, FENCEWATCH_WORKER_CONNECTIONS="40")
    assert re.search(r"note +connections: 2 workers may open 1\d\d .* Lower FENCEWATCH_WORKER_CONNECTIONS", said)


@pytest.mark.long
def test_the_connection_that_a_job_waited_for_serves_any_of_its_threads_and_is_replaced_if_it_ends(shop):
    start(shop)
    enqueue(shop, 1, "queries_late", gate="first")
    shop.wait(lambda: shop.records("first"), "the job runs")
    ended = shop.sql("SELECT pg_terminate_backend(pid, 30000) FROM pg_stat_activity WHERE usename = 'shop'")
    assert (True,) in ended
    shop.write("first", "")
    assert shop.final_states() == {"succeeded": 1}

    enqueue(shop, 4, "in_other_thread", gate="second")
    shop.wait(lambda: len(shop.records("second")) == connected(shop) == PLACES - 1, "each job has its connection")
    shop.sql(f"ALTER ROLE shop CONNECTION LIMIT {PLACES - 1}")
    shop.write("second", "")
    assert shop.final_states() == {"succeeded": 5}
