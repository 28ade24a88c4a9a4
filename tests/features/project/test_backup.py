"""Dumps by a role that is no superuser, and their restore, with the real pg_dump and pg_restore."""

import os
import pty
import signal
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.factories.old_database import TABLE, fill
from tests.features.project.hosting import Service, dump_as_told, enqueue, moved, project_on, service
from tests.features.project.shop import Shop
from tests.fixtures.processes import wait_until

pytestmark = [pytest.mark.programs, pytest.mark.long]

type Start = Callable[..., subprocess.Popen[bytes]]
SUCCEEDED = "SELECT count(*) FROM fencewatch.work_item WHERE state = 'succeeded'"


@pytest.fixture
def hosted() -> Iterator[Service]:
    with service() as server:
        yield server


@pytest.fixture
def shop(hosted: Service, tmp_path: Path) -> Shop:
    made = project_on(hosted, tmp_path / "shop")
    made.run("python", "manage.py", "migrate")
    return made


def doctor_on(about: str, shop: Shop) -> str:
    return shop.run("sh", "-c", f"fencewatch doctor | grep -A1 ' {about}:'")


def restore(shop: Shop, server: Service, admin: str, *, database: str = "shop") -> Shop:
    shop.run("fencewatch", "backup", "restore", "shop.dump", "--admin-url", server.address(admin, database))
    return moved(shop, server, database=database)


@pytest.mark.parametrize(
    ("admin", "new_admin"), [("dba", "dba"), ("postgres", "postgres"), ("postgres", "dba"), ("dba", "postgres")]
)
def test_a_dump_restores_whole_on_the_same_and_on_a_new_server(
    shop: Shop, hosted: Service, start: Start, admin: str, new_admin: str
) -> None:
    (shop.folder / ".gitignore").write_text("")
    said = shop.run("fencewatch", "setup", "--admin-url", hosted.address(admin))
    assert (shop.folder / ".gitignore").read_text().split() == ["fencewatch.env", "fencewatch.mark"]
    assert (shop.folder / "fencewatch.mark").exists()
    assert said.index("pg_dump fails") < said.index("Making the roles")
    assert "permission denied" in shop.run("pg_dump", "--file=x", hosted.address("shop"), status=1)
    assert doctor_on("backup", shop).startswith("note   backup: pg_dump fails as shop")
    worker = start(shop, "fencewatch worker")
    enqueue(shop, "before")
    wait_until(lambda: hosted.ask(SUCCEEDED) == [(1,)], what="the job")
    allowed = shop.run("fencewatch", "backup", "allow", "backup", "--admin-url", hosted.address(admin))
    worker.terminate()
    worker.wait()
    shop.run("fencewatch", "drift", "--install")
    hosted.ask("CREATE SCHEMA later; CREATE TABLE later.t (n serial); INSERT INTO later.t DEFAULT VALUES", role="shop")
    assert doctor_on("backup", shop).startswith("ok     backup: pg_dump")
    assert ("--enable-row-security" in dump_as_told(shop, allowed)) == (admin == "dba")
    before = hosted.contents()
    assert all(before[f"fencewatch.{name}"] for name in ("work_item", "work_event", "audit_entry", "context_key"))

    hosted.make_database("copy")
    restore(shop, hosted, admin, database="copy").run("fencewatch", "drift")
    assert hosted.contents("copy") == before

    with service() as new:
        shop = restore(shop, new, new_admin)
        assert new.contents() == before
        shop.run("fencewatch", "setup", "--admin-url", new.address(new_admin))
        assert "WRONG  restore" in shop.run("fencewatch", "doctor", status=1)
        shop.run("fencewatch", "restored", "--reason", "the server was lost")
        shop.run("fencewatch", "drift")
        worker = start(shop, "fencewatch worker")
        enqueue(shop, "after")
        wait_until(lambda: new.ask(SUCCEEDED) == [(2,)], what="the job")
        assert "note   backup: pg_dump fails as shop" in shop.run("fencewatch", "doctor")
        worker.terminate()
        worker.wait()
        held = "SELECT roleid::regrole FROM pg_auth_members WHERE member = 'dba'::regrole AND inherit_option"
        assert set(new.ask(held)) <= {("beside_fencewatch",)}


def test_the_role_of_the_project_dumps_again_once_it_is_named(shop: Shop, hosted: Service) -> None:
    assert "pg_dump fails" in shop.run("fencewatch", "setup", "--print")
    shop.run("fencewatch", "setup", "--admin-url", hosted.address("dba"))
    assert "Backups: pg_dump fails as shop" in shop.run("fencewatch", "setup")
    assert "name an administrator" in shop.run("fencewatch", "backup", "allow", "shop", status=1)
    hosted.ask(shop.run("sh", "-c", "fencewatch backup allow shop --print 2>/dev/null"))
    said = shop.run("fencewatch", "backup", "allow", "shop")
    assert "also Fencewatch's keys and audit log" in said
    enqueue(shop, "one")
    assert "pg_dump" not in shop.run("fencewatch", "setup")
    dump_as_told(shop, said)
    hosted.make_database("copy")
    restore(shop, hosted, "dba", database="copy")
    assert hosted.contents("copy") == hosted.contents()


def test_at_a_terminal_set_up_speaks_of_backups_and_waits_before_it_changes_anything(
    shop: Shop, hosted: Service
) -> None:
    terminal, its_end = pty.openpty()
    command = ["fencewatch", "setup", "--admin-url", hosted.address("dba")]
    with subprocess.Popen(
        command, cwd=shop.folder, env=shop.environment, stdin=its_end, stdout=its_end, stderr=its_end
    ) as running:
        os.close(its_end)
        said = b""
        while b"[Y/n]" not in said:
            said += os.read(terminal, 4096)
        running.send_signal(signal.SIGTERM)
    os.close(terminal)
    assert b"fencewatch backup allow" in said
    assert hosted.our_roles() == []
    assert not (shop.folder / "fencewatch.env").exists()


@pytest.mark.parametrize("admin", ["dba", "postgres"])
def test_an_adopted_table_and_its_workers_come_back_on_a_new_server(
    hosted: Service, tmp_path: Path, admin: str
) -> None:
    shop = project_on(hosted, tmp_path / "shop")
    (shop.folder / "manage.py").unlink()
    hosted.ask(TABLE, role="shop")
    with hosted.connect("shop") as connection:
        fill(connection, rows=40)
    said = shop.run("fencewatch", "adopt", "--admin-url", hosted.address(admin), "--worker", "shop")
    assert said.index("fencewatch backup allow") < said.index("Making the roles")
    assert doctor_on("backup", shop).startswith("note")
    allowed = shop.run("fencewatch", "backup", "allow", "backup", "--admin-url", hosted.address(admin))
    dump_as_told(shop, allowed)
    with service() as new:
        there = restore(shop, new, admin)
        assert new.contents() == hosted.contents()
        there.run("fencewatch", "drift")
        assert new.ask("SELECT count(*) FROM work_item", role="shop") == [(40,)]
    shop = moved(shop, hosted)
    shop.run("fencewatch", "adopt", "--undo", "--admin-url", hosted.address(admin))
    dump_as_told(shop, allowed)
    shop.run("fencewatch", "adopt", "--admin-url", hosted.address(admin), "--worker", "shop")
    shop.run("fencewatch", "backup", "allow", "backup", "--admin-url", hosted.address(admin))
    dump_as_told(shop, allowed)
    shop.run("fencewatch", "drift")


def test_a_restore_that_cannot_finish_leaves_no_table_and_can_be_repeated(shop: Shop, hosted: Service) -> None:
    hosted.ask("CREATE SCHEMA shop; CREATE ROLE reports; GRANT SELECT ON billing_invoice TO reports")
    hosted.ask("ALTER SCHEMA shop OWNER TO shop")
    shop.run("pg_dump", "--format=custom", "--file=early.dump", hosted.address("shop"))
    shop.run("fencewatch", "setup", "--admin-url", hosted.address("dba"))
    dump_as_told(shop, shop.run("fencewatch", "backup", "allow", "backup", "--admin-url", hosted.address("dba")))
    whole = (shop.folder / "shop.dump").read_bytes()
    (shop.folder / "cut.dump").write_bytes(whole[:-2000])

    def refused(file: str, server: Service, **more: str) -> str:
        return shop.run("fencewatch", "backup", "restore", file, "--admin-url", server.address("dba"), status=1, **more)

    assert "Restore into a new, empty one" in refused("shop.dump", hosted)
    with service() as new:
        assert "has no schema fencewatch" in refused("early.dump", new)
        assert "No such file" in refused("missing.dump", new)
        assert "the new roles need their passwords" in refused("shop.dump", new, FENCEWATCH_ENV_FILE="lost.env")
        assert new.our_roles() == []
        assert 'role "reports" does not exist' in refused("shop.dump", new)
        new.ask("CREATE ROLE reports")
        assert "end of file" in refused("cut.dump", new)
        assert new.contents() == {"pg_sequences": []}
        shop = restore(shop, new, "dba")
        new.ask("GRANT fencewatch_producer TO shop WITH INHERIT TRUE, SET FALSE")  # as on the same server
        shop.run("fencewatch", "setup", "--admin-url", new.address("dba"))
        path = (
            "SELECT setconfig FROM pg_db_role_setting WHERE setrole = 'fencewatch_worker'::regrole AND setdatabase > 0"
        )
        assert new.ask(path) == hosted.ask(path) == [(["search_path=shop, public, fencewatch"],)]
        shop.run("fencewatch", "drift")
