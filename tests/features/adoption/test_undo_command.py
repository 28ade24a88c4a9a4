"""`fencewatch adopt --undo`, typed on a server that has no other database of Fencewatch."""

import time
from concurrent.futures import ThreadPoolExecutor, wait

import psycopg
import pytest

from tests.factories.old_database import MakeOld, OldWorker
from tests.factories.plain_shop import Shop, addresses
from tests.features.adoption.undoing import adopt, archive, undo
from tests.fixtures.threads import in_thread

pytestmark = [pytest.mark.programs, pytest.mark.long, pytest.mark.xdist_group("undo by one command")]
MEMBERS = """
SELECT roleid::regrole::text, member::regrole::text, grantor::regrole::text, admin_option, inherit_option, set_option
  FROM pg_auth_members
 WHERE member::regrole::text !~ '^fencewatch_' AND (inherit_option OR set_option OR roleid = 'app'::regrole)
 ORDER BY 1, 2, 3"""


@pytest.mark.parametrize("admin", ["dba", "postgres"])
def test_the_database_comes_back_and_the_commands_say_what_happened(shop: Shop, admin: str) -> None:
    def theirs() -> list[str]:
        return [line for line in shop.dump("--create") if line and not line.startswith("--")]

    assert "folder with the fencewatch.env" in shop.run("adopt", "--undo", status=1)
    before, members = theirs(), shop.ask(MEMBERS)
    for _ in range(2):
        shop.adopt("--person", "ann", admin=admin)
        said = shop.run("adopt", "--admin-url", shop.url(admin), "--worker", "app", "--person", "ann", "--undo")
        assert "belongs to app again" in said
        assert "refused" not in said
        assert shop.ask(MEMBERS) == members
        assert theirs() == before
        assert shop.ask("SELECT has_language_privilege('public', 'plpgsql', 'USAGE')") == [(True,)]
        shop.as_app("CREATE TEMPORARY TABLE t (); SELECT pg_advisory_xact_lock(1); ALTER TABLE work_item OWNER TO app")
        assert "undone already" in shop.run("adopt", "--undo")
        assert "adopt" in shop.run("setup", "--admin-url", shop.url(admin), status=1)


@pytest.mark.parametrize(
    ("admin", "owner", "afterwards"),
    [("postgres", "app", "app"), ("dba", "app", "fencewatch_owner"), ("postgres", "postgres", "fencewatch_owner")],
)
def test_an_undo_without_an_administrator_gives_a_worker_its_table(shop: Shop, admin, owner, afterwards) -> None:
    now = "SELECT tableowner FROM pg_tables WHERE tablename = 'work_item' AND schemaname = 'public'"
    shop.as_app("GRANT SELECT (state) ON work_item TO PUBLIC")
    if owner != "app":
        shop.superuser.execute("ALTER TABLE work_item OWNER TO postgres; GRANT ALL ON work_item TO app")
    before, members = shop.dump("-t", "public.work_item"), shop.ask(MEMBERS)
    shop.adopt(admin=admin)
    assert ("The adoption is undone" in shop.run("adopt", "--undo")) == (afterwards == "app")
    assert shop.ask(now) == [(afterwards,)]
    if afterwards == "app":  # the dump also has the rights on PL/pgSQL, which only an administrator can restore
        dumped = shop.dump("-t", "public.work_item")
        assert [line for line in dumped if line not in before and "plpgsql" not in line] == []
        assert set(before) <= set(dumped)
    shop.run("adopt", "--undo", "--admin-url", shop.url(admin))
    assert (shop.dump("-t", "public.work_item"), shop.ask(MEMBERS)) == (before, members)
    assert shop.ask("SELECT to_regnamespace('fencewatch_original')") == [(None,)]


def test_later_workers_readers_and_columns_stay(shop: Shop) -> None:
    shop.adopt()
    shop.superuser.execute(
        "CREATE ROLE later LOGIN PASSWORD 'secret'; CREATE ROLE reader LOGIN PASSWORD 'secret';"
        " GRANT SELECT (state) ON public.work_item TO reader; ALTER TABLE fencewatch.work_item ADD note text"
    )
    shop.adopt("--worker", "later")
    shop.run("adopt", "--undo", "--admin-url", shop.url())
    with psycopg.connect(shop.url("later")) as later, psycopg.connect(shop.url("reader")) as reader:
        assert later.execute("UPDATE work_item SET note = 'kept'").rowcount == 40
        assert reader.execute("SELECT state FROM work_item").rowcount == 40
        assert reader.execute("SELECT has_column_privilege('work_item', 'note', 'SELECT')").fetchone() == (False,)


def test_the_script_of_the_roles_alone_can_be_undone(shop: Shop) -> None:
    variables = addresses(shop)
    before, members = shop.dump("--create"), shop.ask(MEMBERS)
    shop.superuser.execute(shop.run("roles", **variables).encode())
    shop.run("adopt", "--undo", "--admin-url", shop.url(), **variables)
    assert (shop.dump("--create"), shop.ask(MEMBERS)) == (before, members)


@pytest.mark.parametrize("lock_timeout", ["60s", pytest.param("1s", marks=pytest.mark.bench)])
def test_a_large_table_comes_back_while_its_worker_goes_on(make_old: MakeOld, lock_timeout: str) -> None:
    old = make_old(300_000)
    adopt(old)
    with old.superuser() as superuser:
        archived = archive(superuser)
    worker = OldWorker(old.address, lock_timeout=lock_timeout)
    waits = []
    with worker.working(), ThreadPoolExecutor(1) as threads, psycopg.connect(old.address, autocommit=True) as probe:
        started = time.monotonic()
        undone = threads.submit(in_thread, lambda: undo(old))
        while wait([undone], timeout=0.005).not_done:
            asked = time.monotonic()
            probe.execute("SELECT FROM work_item WHERE tenant_id = 'tenant-0' AND operation_id = 'op-1'")
            waits.append(time.monotonic() - asked)
        undone.result()
        print(f"{archived:,} archived rows: {time.monotonic() - started:.0f} s; the longest wait {max(waits):.2f} s")
        assert probe.execute("SELECT count(*) FROM work_item WHERE operation_id ^@ 'op-'").fetchone() == (300_000,)
    assert (worker.error, worker.lost) == (None, 0)
