"""Fencewatch on servers that behave as hosted ones do: no superuser, refused functions, no hashed passwords."""

import re
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

import psycopg
import pytest

from fencewatch.workitems.features.project import database_setup
from fencewatch.workitems.features.project.plain_passwords import NotPrivate
from fencewatch.workitems.features.readiness.controls import ATTESTATIONS
from tests.features.project.hosting import Service, dump_as_told, enqueue, moved, project_on, service
from tests.fixtures.conda import from_conda_forge
from tests.fixtures.processes import ROOT, wait_until

pytestmark = pytest.mark.programs

type Start = Callable[..., subprocess.Popen[bytes]]
PASSWORDS = {role: f"plain-'{role}" for role in database_setup.VARIABLES}
FUNCTIONS = (
    *("pg_current_wal_lsn", "pg_current_wal_insert_lsn"),
    *("pg_walfile_name", "pg_control_system", "pg_postmaster_start_time"),
)
# As at Neon: a transaction that has stored a hash from the client fails at its commit. The server's own hashes have
# another number of iterations.
NO_HASHES = """
CREATE SCHEMA service;
CREATE TABLE service.change ();
CREATE FUNCTION service.note() RETURNS event_trigger LANGUAGE plpgsql SECURITY DEFINER
    AS 'BEGIN INSERT INTO service.change DEFAULT VALUES; END';
CREATE FUNCTION service.refuse() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
BEGIN
    IF EXISTS (SELECT FROM pg_authid WHERE rolname ~ '^(fencewatch|backup)' AND rolpassword ^@ 'SCRAM-SHA-256$4096:') THEN
        RAISE 'Received HTTP code 400 from control plane: {"error":"Neon only supports being given plaintext passwords"}';
    END IF;
    RETURN NULL;
END $$;
CREATE CONSTRAINT TRIGGER refuse AFTER INSERT ON service.change INITIALLY DEFERRED
    FOR EACH ROW EXECUTE FUNCTION service.refuse();
GRANT USAGE ON SCHEMA service TO PUBLIC;
GRANT SELECT ON service.change TO PUBLIC;
CREATE EVENT TRIGGER note ON ddl_command_end WHEN TAG IN ('GRANT') EXECUTE FUNCTION service.note();
"""
LOGS_ALL = {"scram_iterations": "5", "log_statement": "all", "log_min_duration_statement": "0"}


def refusing(function: str) -> str:
    """Statements after which a function fails as it does on Aurora."""
    return f"""
        ALTER FUNCTION pg_catalog.{function} RENAME TO real_one;
        CREATE FUNCTION pg_catalog.{function}(lsn pg_lsn DEFAULT NULL) RETURNS text LANGUAGE plpgsql
            AS $$ BEGIN RAISE 'wal_level must be set to ''logical''' USING ERRCODE = '55000'; END $$
    """


@pytest.fixture(scope="module")
def unchanged() -> Iterator[Service]:
    """One server for tests that leave it without our roles."""
    with service(shared_preload_libraries="pg_stat_statements", **LOGS_ALL) as server:
        server.ask(NO_HASHES)
        yield server


@pytest.fixture(scope="module")
def conda_forge() -> Iterator[Callable[[str], Path]]:
    """``conda_forge("postgresql=16")``: the programs of a package."""
    with TemporaryDirectory(prefix="fencewatch-hosted-") as name:
        Path(name).chmod(0o755)

        def programs(package: str) -> Path:
            folder = Path(name, re.sub(r"\W", "-", package))
            return folder / "bin" if folder.exists() else from_conda_forge(package, folder)

        yield programs


def make_roles(connection: psycopg.Connection) -> None:
    owner = database_setup.check(connection, knows_passwords=True)
    scripts = database_setup.statements(None, PASSWORDS, database="shop")
    database_setup.commit(connection, scripts, as_member_of=owner, passwords=PASSWORDS)


@pytest.mark.parametrize("package", ["postgresql=16", "postgresql=18"])
@pytest.mark.long
def test_without_a_superuser_all_is_green_until_something_drifts(
    package: str, conda_forge: Callable[[str], Path], tmp_path: Path, start: Start
) -> None:
    with service(conda_forge(package), createrole_self_grant="set,inherit") as server:
        shop = project_on(server, tmp_path / "shop")
        shop.run("python", "manage.py", "migrate")
        shop.run("fencewatch", "setup", "--admin-url", server.address("dba"))
        worker = start(shop, "fencewatch worker")
        enqueue(shop, "one")
        wait_until(lambda: server.ask("SELECT state FROM fencewatch.work_item") == [("succeeded",)], what="the job")
        said = shop.run("fencewatch", "doctor")
        assert "note   rules: no superuser made the roles" in said
        assert "note   rules: the server's log may quote" in said
        assert "no differences" in shop.run("fencewatch", "drift")
        shop.run("fencewatch", "drill", "billing.count", "--place", "staging", "--yes")
        shop.run("fencewatch", "job_type", "confirm", *(f"--{kind.replace('_', '-')}=billing" for kind in ATTESTATIONS))
        assert shop.run("fencewatch", "readiness").startswith("GO ")

        for setting in re.findall(r"log_\w+ = \w+", said):
            server.ask(f"ALTER SYSTEM SET {setting}")
        server.ask("SELECT pg_reload_conf()")
        assert "the server's log" not in shop.run("fencewatch", "doctor")

        server.ask(
            "GRANT SELECT ON fencewatch.context_key TO fencewatch_web; GRANT TEMPORARY ON DATABASE shop TO PUBLIC"
        )
        server.ask("ALTER ROLE fencewatch_web SET log_error_verbosity = verbose")
        assert "3 differences" in shop.run("fencewatch", "drift", status=1)
        assert shop.run("fencewatch", "readiness", status=1).startswith("NO-GO ")
        assert "WRONG  rules" in shop.run("fencewatch", "doctor", status=1)
        worker.terminate()
        worker.wait()


@pytest.mark.long
def test_a_dump_of_postgresql_16_restores_on_a_newer_server(conda_forge: Callable[[str], Path], tmp_path: Path) -> None:
    with service(conda_forge("postgresql=16")) as old, service() as new:
        shop = project_on(old, tmp_path / "shop")
        shop.run("fencewatch", "setup", "--admin-url", old.url)
        enqueue(shop, "one")
        dump_as_told(shop, shop.run("fencewatch", "backup", "allow", "backup", "--admin-url", old.url))
        path = f"{new.programs}:{shop.environment['PATH']}"
        shop.run("fencewatch", "backup", "restore", "shop.dump", "--admin-url", new.address("postgres"), PATH=path)
        assert new.contents() == old.contents()
        moved(shop, new).run("fencewatch", "drift")


@pytest.mark.long
def test_after_pg_upgrade_from_postgresql_16_work_goes_on_as_the_page_says(
    conda_forge: Callable[[str], Path], tmp_path: Path, start: Start
) -> None:
    (before,) = re.findall(r"```sql\n(.*?)```", (ROOT / "docs/operate/backup-and-restore.md").read_text(), re.DOTALL)
    with service(conda_forge("postgresql=16")) as old:
        shop = project_on(old, tmp_path / "shop")
        shop.run("python", "manage.py", "migrate")
        shop.run("fencewatch", "setup", "--admin-url", old.url)
        done = "SELECT count(*) FROM fencewatch.work_item WHERE state = 'succeeded'"
        worker = start(shop, "fencewatch worker")
        enqueue(shop, "one")
        wait_until(lambda: old.ask(done) == [(1,)], what="the first job")
        worker.terminate()
        worker.wait()
        enqueue(shop, "two")
        old.ask(before)
        with service(conda_forge("postgresql=18"), upgrades=old) as new:
            shop = moved(shop, new)
            shop.run("sh", "-c", f"fencewatch roles | psql {new.address('postgres')}")
            assert "proves that no work was lost" in shop.run("fencewatch", "restored")
            worker = start(shop, "fencewatch worker")
            wait_until(lambda: new.ask(done) == [(2,)], what="the second job")
            assert "no differences" in shop.run("fencewatch", "drift")
            shop.run("fencewatch", "doctor")
            worker.terminate()
            worker.wait()


@pytest.mark.long
def test_the_database_of_a_project_may_be_named_postgres(tmp_path: Path) -> None:
    with service() as server:
        server.ask("ALTER DATABASE postgres OWNER TO shop")
        shop = project_on(server, tmp_path / "shop", database="postgres")
        assert "Ready." in shop.run("fencewatch", "setup", "--admin-url", server.address("dba", "postgres"))
        enqueue(shop, "one")
        assert server.ask("SELECT state FROM fencewatch.work_item", database="postgres") == [("queued",)]
        for name in ("manage.py", "fencewatch.env"):
            (shop.folder / name).unlink()
        assert "has to name the database" in shop.run("fencewatch", "setup", "--admin-url", server.url, status=1)


@pytest.mark.parametrize("function", FUNCTIONS)
def test_a_refused_function_is_named(unchanged: Service, function: str) -> None:
    for change, why in (
        (refusing(function), "wal_level must be set to 'logical'"),
        (f"REVOKE ALL ON FUNCTION {function} FROM PUBLIC", "PUBLIC may not call it"),
    ):
        with unchanged.connect("shop") as connection, connection.transaction(force_rollback=True):
            connection.execute(change.encode())
            with pytest.raises(database_setup.CannotSetUp, match=rf"needs the function {function}\(\).*{why}"):
                database_setup.check(connection, knows_passwords=True)


@pytest.mark.long
def test_set_up_changes_nothing_where_a_function_is_refused_and_doctor_notices_it_later(tmp_path: Path) -> None:
    with service() as server:
        server.ask(refusing("pg_current_wal_lsn"))
        shop = project_on(server, tmp_path / "shop")
        assert "On Aurora" in shop.run("fencewatch", "setup", "--admin-url", server.address("dba"), status=1)
        assert not (shop.folder / "fencewatch.env").exists()
        with pytest.raises(psycopg.Error, match="needs the function"):
            server.ask(shop.run("sh", "-c", "fencewatch setup --print 2>/dev/null"))
        assert server.our_roles() == []
        server.ask("DROP FUNCTION pg_current_wal_lsn; ALTER FUNCTION real_one RENAME TO pg_current_wal_lsn")
        shop.run("fencewatch", "setup", "--admin-url", server.address("dba"))
        server.ask(refusing("pg_current_wal_lsn"))
        assert "WRONG  database: Fencewatch needs the function" in shop.run("fencewatch", "doctor", status=1)


def test_plain_passwords_are_not_sent_without_tls(unchanged: Service) -> None:
    with database_setup.connect(unchanged.address("dba")) as connection, pytest.raises(NotPrivate, match="over TLS"):
        make_roles(connection)
    assert unchanged.our_roles() == []


def test_plain_passwords_are_not_sent_where_statistics_would_keep_them(unchanged: Service) -> None:
    with psycopg.connect(unchanged.address("postgres"), host=str(unchanged.folder), autocommit=True) as connection:
        connection.execute("SET pg_stat_statements.track = 'all'")
        with pytest.raises(NotPrivate, match="would record them"):
            make_roles(connection)
    assert unchanged.our_roles() == []


def test_plain_passwords_go_through_a_local_socket_and_into_no_log() -> None:
    with service(shared_preload_libraries="pg_stat_statements", **LOGS_ALL) as server:
        server.ask(f"CREATE EXTENSION pg_stat_statements; {NO_HASHES}")
        with psycopg.connect(server.address("postgres"), host=str(server.folder), autocommit=True) as connection:
            connection.execute("LOAD 'passwordcheck'")  # it refuses a password that has the name of its role
            with pytest.raises(psycopg.Error, match="must not contain user name"):
                database_setup.commit(
                    connection,
                    database_setup.statements(None, {}, database="shop"),
                    as_member_of=None,
                    passwords={"web": "plain-fencewatch_web"},
                )
        with psycopg.connect(server.address("dba"), host=str(server.folder), autocommit=True) as connection:
            make_roles(connection)
        for role, password in PASSWORDS.items():
            psycopg.connect(server.address(f"fencewatch_{role}"), password=password).close()
        log = (server.folder / "log").read_text()
        assert "COPY pg_temp.passwords" in log
        assert "plain-" not in log + str(server.ask("SELECT query FROM pg_stat_statements"))


@pytest.mark.long
def test_set_up_sends_plain_passwords_over_tls(conda_forge: Callable[[str], Path], tmp_path: Path) -> None:
    with service(conda_forge("postgresql=18"), tls=True, **LOGS_ALL) as server:
        server.ask(NO_HASHES)
        shop = project_on(server, tmp_path / "shop")
        admin = server.address("dba")
        assert "over TLS" in shop.run("fencewatch", "setup", "--admin-url", f"{admin}?sslmode=disable", status=1)
        said = shop.run("fencewatch", "setup", "--admin-url", f"{admin}?sslmode=require")
        enqueue(shop, "one")
        allowed = shop.run("fencewatch", "backup", "allow", "backup", "--admin-url", admin)
        dump_as_told(shop, allowed)
        passwords = re.findall(r":([\w-]+)@", (shop.folder / "fencewatch.env").read_text())
        passwords += re.findall(r"with the password (\S+)", allowed)
        assert len(passwords) == len(PASSWORDS) + 1
        assert [one for one in passwords if one in said + (server.folder / "log").read_text()] == []
