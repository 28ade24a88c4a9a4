"""`same_database` jobs keep their fence under the project's role, however the project connects."""

import os
import shutil
import signal
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from fencewatch.dashboard.embedded.processes import await_answer
from fencewatch.demo import servers
from tests.factories.host_jobs import submit
from tests.fixtures.host import Host
from tests.fixtures.skips import require

JOBS = """
from pathlib import Path

from fencewatch import SideEffect, Target, job_type


def ask(statement, *parameters):
    with connection.cursor() as cursor:
        cursor.execute(statement, parameters or None)
        return cursor.fetchone()[0] if cursor.description else None


@job(same_database=True, owner="billing", max_attempts=1)
def book(work):
    record("session", found=ask(
        "SELECT ARRAY[current_user::text, current_setting('transaction_isolation'), current_setting('TimeZone'),"
        " pg_backend_pid()::text]"
    ))
    ask("INSERT INTO entry VALUES (%s)", work.key)
    ask("SELECT pg_sleep(0.02)")  # so that the transactions overlap
    transaction.on_commit(lambda: ask("INSERT INTO entry VALUES ('hook')"))


@job(same_database=True, owner="billing", max_attempts=1)
def travel(work):
    ask("SET timezone = 'Asia/Tokyo'")


@job(same_database=True, owner="billing")
def waits(work):
    ask("INSERT INTO entry VALUES (%s)", str(os.getpid()))
    if not Path("go").exists():
        record("idle timeout", found=ask("SHOW idle_in_transaction_session_timeout"))
        while not Path("go").exists():
            time.sleep(0.02)


@job(harmless=True, owner="billing")
def follow_up(work):
    record("follow-up", pair=[work.key, work.tenant_id])


@job_type(
    "billing.batch", target=Target.A, owner="billing", side_effect=SideEffect.IDEMPOTENT,
    schema={1: {"type": "object"}}, lease=60, max_attempts=1, together=True,
)
def batch(works):
    record("batch", size=len(works))
    for work in works:
        ask("INSERT INTO entry VALUES (%s)", work.key)
        if work.payload["hooks"]:
            transaction.on_commit(lambda key=work.key: follow_up.enqueue(key=key))
    return "done"
"""
KEYS = [f"key-{number}" for number in range(40)]
DEFAULT = 'DATABASES["default"]'


@pytest.fixture
def shop(host: Host) -> Host:
    host.environment["FENCEWATCH_SAME_DATABASE_ROLE"] = "project"
    host.sql("CREATE TABLE entry (text text)", role="shop")
    host.write_jobs(JOBS)
    return host


def entries(shop: Host, database: str = "shop") -> list[str]:
    return sorted(text for (text,) in shop.sql("SELECT text FROM entry", database=database))


def book_all(shop: Host) -> list[list[str]]:
    """Run overlapping jobs, which have one attempt each. Return role, isolation level, time zone and pid of each."""
    shop.start_worker()
    submit(shop, "travel", *KEYS[:10])
    assert shop.final_states() == {"succeeded": 10}
    submit(shop, "book", *KEYS)
    assert shop.final_states("book") == {"succeeded": len(KEYS)}, shop.log
    shop.wait(lambda: entries(shop).count("hook") == len(KEYS), "all hooks have committed")
    assert entries(shop) == sorted([*KEYS, *["hook"] * len(KEYS)])
    return [found["found"] for found in shop.records("session")]


def long(*values: object) -> object:
    return pytest.param(*values, marks=pytest.mark.long)


@pytest.mark.parametrize(
    ("settings", "sql", "role", "isolation"),
    [
        ('["OPTIONS"] = {"isolation_level": 4}', "", "shop", "serializable"),
        ('["AUTOCOMMIT"] = False', "", "shop", "read committed"),
        long('["OPTIONS"] = {"isolation_level": 3}', "", "shop", "repeatable read"),
        long("", "ALTER ROLE shop SET default_transaction_isolation = serializable", "shop", "serializable"),
        long('["OPTIONS"] = {"pool": {"min_size": 1, "max_size": 3}}', "", "shop", "read committed"),
        long('["OPTIONS"] = {"server_side_binding": True, "prepare_threshold": 0}', "", "shop", "read committed"),
        long('["CONN_MAX_AGE"] = None', "", "shop", "read committed"),
        long(
            '.update(USER="door", OPTIONS={"assume_role": "shop"})',
            "CREATE ROLE door LOGIN NOINHERIT PASSWORD 'secret' IN ROLE shop",
            "shop",
            "read committed",
        ),
    ],
)
def test_jobs_get_the_projects_session_and_reuse_connections(
    shop: Host, settings: str, sql: str, role: str, isolation: str
) -> None:
    shop.append("shop/settings.py", DEFAULT + settings)
    shop.sql(sql or "SELECT")

    sessions = book_all(shop)

    assert {tuple(session[:3]) for session in sessions} == {(role, isolation, "UTC")}
    assert len({session[3] for session in sessions}) <= 10


@pytest.fixture
def pooler(shop: Host) -> Iterator[int]:
    """The port of a PgBouncer in transaction mode, whose server connections have a setting of its own."""
    program, port = require("pgbouncer"), servers.free_port()
    os_user = "nobody" if os.geteuid() == 0 else None
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        (folder / "users").write_text('"shop" "secret"\n')
        (folder / "ini").write_text(
            f"[databases]\nshop = host=127.0.0.1 port={shop.server.port}"
            " connect_query='SET default_transaction_isolation = \"repeatable read\"'\n"
            f"[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\npool_mode = transaction\n"
            f"default_pool_size = 3\nauth_type = scram-sha-256\nauth_file = {folder / 'users'}\n"
        )
        if os_user:
            shutil.chown(folder, os_user)
        process = servers.spawn([program, folder / "ini"], log=folder / "log", os_user=os_user)
        try:
            await_answer(process, lambda: servers.port_is_taken(port), name="PgBouncer", log=folder / "log")
            yield port
        finally:
            servers.end(process)


@pytest.mark.long
def test_jobs_run_through_a_pooler_and_reset_none_of_its_sessions(shop: Host, pooler: int) -> None:
    shop.environment["SHOP_PORT"] = str(pooler)

    assert {tuple(session[:3]) for session in book_all(shop)} == {("shop", "repeatable read", "UTC")}


def test_a_frozen_worker_loses_its_lock_and_cannot_commit(shop: Host) -> None:
    first = shop.start_worker("--concurrency", "1")
    submit(shop, "waits", "secret-key")
    shop.wait(lambda: shop.records("idle timeout"), "the job has written")
    os.kill(first.pid, signal.SIGSTOP)
    try:
        assert shop.records("idle timeout") == [{"found": "90s"}]
        assert shop.sql("SELECT 1 FROM fencewatch.work_item FOR UPDATE SKIP LOCKED") == []
        # Do now what the server does after that time.
        shop.sql("SELECT pg_terminate_backend(pid, 30000) FROM pg_stat_activity WHERE usename = 'shop'")
        shop.sql("UPDATE fencewatch.work_item SET lease_expires_at = clock_timestamp() - interval '1 minute'")
        (shop.folder / "go").touch()
        second = shop.start_worker("--concurrency", "1")
        assert shop.final_states() == {"succeeded": 1}
    finally:
        os.kill(first.pid, signal.SIGCONT)

    shop.wait(lambda: " lost under fence" in shop.log, "the first worker has noticed")
    assert entries(shop) == [str(second.pid)]


@pytest.mark.long
def test_raw_ids_are_not_in_the_text_of_statements(shop: Host) -> None:
    shop.sql("ALTER ROLE shop SET log_statement = 'all'; ALTER ROLE shop SET log_parameter_max_length = 0")
    shop.start_worker()
    submit(shop, "travel", "secret-key")

    assert shop.final_states() == {"succeeded": 1}
    logged = "".join(file.read_text() for file in shop.server.folder.glob("*log"))
    assert "fencewatch.complete_claims" in logged
    assert "secret-key" not in logged


@pytest.mark.parametrize("hooks", [long(False), True])
def test_a_batch_of_two_tenants_shares_a_transaction_unless_it_has_hooks(shop: Host, hooks: bool) -> None:
    for tenant in ("north", "south"):
        shop.fencewatch("tenant", "add", tenant)
        submit(shop, "batch", tenant, tenant=tenant, hooks=hooks)
    shop.start_worker()

    assert shop.final_states("batch") == {"succeeded": 2}
    assert [batch["size"] for batch in shop.records("batch")] == ([2, 1, 1] if hooks else [2])
    assert entries(shop) == ["north", "south"]
    if hooks:
        shop.wait(lambda: len(shop.records("follow-up")) == 2, "both follow-ups ran")
        assert sorted(found["pair"] for found in shop.records("follow-up")) == [["north", "north"], ["south", "south"]]


def test_under_the_workers_role_a_permission_error_names_the_setting(shop: Host) -> None:
    shop.sql("REVOKE ALL ON entry FROM fencewatch_worker")
    shop.start_worker(FENCEWATCH_SAME_DATABASE_ROLE="worker")
    submit(shop, "book", "one")

    assert shop.final_states() == {"failed_terminal": 1}
    assert shop.records("session")[0]["found"][0] == "fencewatch_worker"
    assert "FENCEWATCH_SAME_DATABASE_ROLE=project" in shop.log


@pytest.mark.long
def test_items_wait_while_the_projects_role_may_not_lock_them(shop: Host) -> None:
    shop.start_worker()
    shop.sql("REVOKE fencewatch_producer FROM shop")
    submit(shop, "book", "one")
    shop.wait(lambda: ("queued", "away:database") in shop.items().values(), "the item was put back")
    assert "a member of fencewatch_producer" in shop.log

    shop.sql("GRANT fencewatch_producer TO shop")

    assert shop.final_states() == {"succeeded": 1}


@pytest.mark.long
def test_on_a_shard_the_job_and_its_hooks_use_the_projects_alias_for_it(shop: Host) -> None:
    shop.sql("CREATE DATABASE east OWNER shop")
    shop.fencewatch("shard", "add", "east", "--admin-url", shop.url(database="east"))
    shop.fencewatch("tenant", "add", "north", "--to", "east")
    shop.sql("CREATE TABLE entry (text text)", role="shop", database="east")
    submit(shop, "batch", "one", tenant="north", database="east", hooks=True)
    submit(shop, "book", "two", tenant="north", database="east")

    worker = shop.start_worker(FENCEWATCH_IN="east")
    shop.wait(lambda: "DATABASES has no alias default@east" in shop.log, "the worker has named the alias")
    shop.stop(worker)
    shop.append("shop/settings.py", f'DATABASES["default@east"] = {DEFAULT} | {{"NAME": "east"}}')
    shop.start_worker(FENCEWATCH_IN="east")

    shop.wait(lambda: shop.records("follow-up") and "hook" in entries(shop, "east"), "the hooks ran")
    assert (entries(shop, "east"), entries(shop)) == (["hook", "one", "two"], [])
    assert shop.records("follow-up") == [{"pair": ["one", "north"]}]
