"""`fencewatch setup` as a guest: a refusal changes nothing, corrections stay, and nothing is granted unasked."""

import os
import pty
import re
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import psycopg
import pytest

from fencewatch.demo import servers
from tests.fixtures.host import RECORDS, Host, pgbouncer
from tests.fixtures.processes import ROOT, WAIT_SECONDS, wait_until
from tests.fixtures.warm import run_python

pytestmark = pytest.mark.programs
long = pytest.mark.long

USERS = """
INSERT INTO accounts_user (id, email, password, is_active)
SELECT gen_random_uuid(), name || '@shop.example', password, name <> 'gone'
  FROM (VALUES ('eve', 'md5$salt$hash'), ('gone', 'md5$salt$hash'), ('sso', '!unusable')) AS given (name, password)
"""
CATALOG = {
    "roles": "SELECT t::text FROM pg_authid t",
    "memberships": "SELECT (roleid, member, admin_option, inherit_option, set_option)::text FROM pg_auth_members",
    "settings": "SELECT t::text FROM pg_db_role_setting t",
    "defaults": "SELECT t::text FROM pg_default_acl t",
    "databases": "SELECT (datname, datacl)::text FROM pg_database",
    "schemas": "SELECT (nspname, nspacl)::text FROM pg_namespace",
    "relations": "SELECT (oid::regclass, relacl)::text FROM pg_class",
    "columns": "SELECT (attrelid, attname, attacl)::text FROM pg_attribute WHERE attacl IS NOT NULL",
    "functions": "SELECT (oid, proacl)::text FROM pg_proc WHERE proacl IS NOT NULL",
    "languages": "SELECT (lanname, lanacl)::text FROM pg_language",
}
TABLES = "SELECT format('%I.%I', schemaname, tablename) FROM pg_tables WHERE schemaname IN ('public', 'fencewatch')"
WITH_PSYCOPG2 = "import runpy, sys; sys.path.append('drivers'); runpy.run_module('fencewatch', run_name='__main__')"
OPEN_TABLES = """
SELECT tablename FROM pg_tables, unnest('{fencewatch_worker,fencewatch_reconciler}'::text[]) role
 WHERE schemaname = 'public' AND has_table_privilege(role, tablename, 'SELECT, INSERT, UPDATE, DELETE')
"""


def everything(host: Host, *, rows: bool = True) -> dict[str, Any]:
    """The server's roles and privileges; with `rows` also every row, and the project's folder."""
    with psycopg.connect(host.url()) as connection:
        queries = dict(CATALOG)
        if rows:
            queries |= {name: f"SELECT t::text FROM {name} t" for (name,) in connection.execute(TABLES.encode())}
        found: dict[str, Any] = {name: sorted(connection.execute(query.encode())) for name, query in queries.items()}
    files = [file for file in host.folder.iterdir() if file.is_file() and (rows or file.suffix == ".env")]
    return found | {file.name: (file.read_bytes(), file.stat().st_mode) for file in files}


def set_up(host: Host, *flags: str, **options: Any) -> str:
    return host.fencewatch("setup", "--admin-url", host.url(), *flags, **options)


def edit(host: Host, pattern: str, new: str) -> None:
    file = host.folder / "fencewatch.env"
    text, count = re.subn(pattern, new, file.read_text())
    assert count
    file.write_text(text)


@contextmanager
def _before_set_up(home: Path) -> Iterator[Host]:
    shutil.copytree(ROOT / "tests/host_project", home / "project", ignore=shutil.ignore_patterns("tests"))
    made = Host(home)
    try:
        made.sql("CREATE ROLE shop LOGIN PASSWORD 'secret'", database="postgres")
        made.sql("CREATE DATABASE shop OWNER shop", database="postgres")
        made.write("billing/records.py", RECORDS)
        made.write(".gitignore", "*.pyc\n")
        made.manage("migrate")
        made.sql(USERS)
        yield made
    finally:
        made.close()
        servers.erase_postgres(folder=home / "postgres")


@pytest.fixture
def new(tmp_path: Path) -> Iterator[Host]:
    """A project that has never seen Fencewatch."""
    with _before_set_up(tmp_path) as made:
        yield made


@pytest.fixture(scope="module")
def first(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Host]:
    """Like `new`, for tests that leave it so."""
    with _before_set_up(tmp_path_factory.mktemp("first")) as made:
        yield made


@pytest.fixture(scope="module")
def repeated(shared_host: Host) -> Host:
    """An installation that a successful set-up would change: it lacks a grant, a URL and a key."""
    shared_host.sql(f"{USERS}; REVOKE ALL ON billing_invoice FROM fencewatch_worker")
    edit(shared_host, r"FENCEWATCH_(KEEPER_DATABASE_URL|CONTEXT_KEY)=.*\n", "")
    return shared_host


@dataclass
class Attempt:
    """A call of set-up that an obstacle may change."""

    host: Host
    admin_url: str
    variables: dict[str, str] = field(default_factory=dict)


type Obstacle = Callable[[Attempt], Any]


@contextmanager
def nothing(attempt: Attempt) -> Iterator[None]:
    yield


def on_server(change: str, undo: str) -> Obstacle:
    @contextmanager
    def obstacle(attempt: Attempt) -> Iterator[None]:
        attempt.host.sql(change)
        try:
            yield
        finally:
            attempt.host.sql(undo)

    return obstacle


def in_file(line: str, *, mode: int = 0o600) -> Obstacle:
    @contextmanager
    def obstacle(attempt: Attempt) -> Iterator[None]:
        file = attempt.host.folder / "fencewatch.env"
        before = file.read_text() if file.exists() else ""
        file.write_text(f"{before}{line.format(port=attempt.host.server.port, closed=servers.free_port())}\n")
        file.chmod(mode)
        try:
            yield
        finally:
            file.unlink()
            if before:
                file.touch(0o600)
                file.write_text(before)

    return obstacle


def in_pg_hba(rule: str) -> Obstacle:
    @contextmanager
    def obstacle(attempt: Attempt) -> Iterator[None]:
        def load(text: str) -> None:
            before = attempt.host.sql("SELECT pg_conf_load_time()")
            file.write_text(text)
            attempt.host.sql("SELECT pg_reload_conf()")
            wait_until(lambda: attempt.host.sql("SELECT pg_conf_load_time()") != before, what="the reload")

        file = Path(attempt.host.sql("SHOW hba_file")[0][0])
        rules = file.read_text()
        load(f"{rule}\n{rules}")
        try:
            yield
        finally:
            load(rules)

    return obstacle


def behind_pgbouncer(**options: str) -> Obstacle:
    @contextmanager
    def obstacle(attempt: Attempt) -> Iterator[None]:
        with pgbouncer(attempt.host, **options) as port:
            attempt.admin_url = attempt.admin_url.replace(f":{attempt.host.server.port}/", f":{port}/")
            attempt.variables["SHOP_PORT"] = str(port)
            yield

    return obstacle


@contextmanager
def missing_folder(attempt: Attempt) -> Iterator[None]:
    attempt.variables["FENCEWATCH_ENV_FILE"] = "missing/fencewatch.env"
    yield


@contextmanager
def weak_administrator(attempt: Attempt) -> Iterator[None]:
    attempt.admin_url = attempt.host.url("shop")
    yield


@contextmanager
def another_server(attempt: Attempt) -> Iterator[None]:
    with _before_set_up(Path(attempt.host.home, "other")) as other:
        attempt.admin_url, before = other.url(), everything(other)
        yield
        assert everything(other) == before


FOREIGN_USERS = on_server(
    "ALTER TABLE accounts_user OWNER TO postgres; GRANT ALL ON accounts_user TO shop",
    "ALTER TABLE accounts_user OWNER TO shop",
)
FOREIGN_TABLE = on_server(
    "ALTER TABLE billing_invoice OWNER TO postgres; GRANT ALL ON billing_invoice TO shop",
    "ALTER TABLE billing_invoice OWNER TO shop",
)
HIDDEN_USERS = on_server(
    "ALTER TABLE accounts_user ENABLE ROW LEVEL SECURITY", "ALTER TABLE accounts_user DISABLE ROW LEVEL SECURITY"
)
FAILING_COMMIT = on_server(
    """
    CREATE TABLE granted ();
    CREATE FUNCTION note() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO granted DEFAULT VALUES; END';
    CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'not today'; END $$;
    CREATE CONSTRAINT TRIGGER refuse AFTER INSERT ON granted INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION refuse();
    CREATE EVENT TRIGGER note ON ddl_command_end WHEN TAG IN ('GRANT') EXECUTE FUNCTION note()
    """,
    "DROP FUNCTION note, refuse CASCADE; DROP TABLE granted",
)
NO_LOGIN = on_server("ALTER ROLE fencewatch_accounts NOLOGIN", "ALTER ROLE fencewatch_accounts LOGIN")
WEB_URL = "FENCEWATCH_WEB_DATABASE_URL=postgresql://fencewatch_web:{}@127.0.0.1:{{port}}/shop"
OWNER_URL = "FENCEWATCH_OWNER_DATABASE_URL=postgresql://fencewatch_migrator:x@127.0.0.1:{{closed}}/{}"
BOTH, FIRST, REPEATED = ("first", "repeated"), ("first",), ("repeated",)
# By name: the runs, the flags, the obstacle, and words of the refusal.
REFUSALS: dict[str, tuple[tuple[str, ...], str, Obstacle, str]] = {
    "unknown user": (BOTH, "--people project --person nobody", nothing, "no user whose email is nobody"),
    "inactive user": (BOTH, "--people project --person gone@shop.example", nothing, "is not active"),
    "unknown user, printed": (BOTH, "--print --people project --person nobody", nothing, "no user whose"),
    "foreign user table": (BOTH, "--people project --person eve@shop.example", FOREIGN_USERS, "GRANT SELECT ("),
    "hidden user table": (BOTH, "--people project --person eve@shop.example", HIDDEN_USERS, "row-level security"),
    "long user name": (BOTH, f"--person {'a' * 151}", nothing, "--person takes"),
    "empty user name": (BOTH, "--person=", nothing, "--person takes"),
    "long tenant": (BOTH, f"--tenant {'a' * 101}", nothing, "--tenant takes"),
    "empty tenant": (BOTH, "--tenant=", nothing, "--tenant takes"),
    "foreign table": (BOTH, "--tables yes", FOREIGN_TABLE, "may not grant privileges on billing_invoice"),
    "missing folder": (BOTH, "--new-passwords", missing_folder, "cannot be written"),
    "read-only file": (BOTH, "", in_file("# mine", mode=0o400), "it is read-only"),
    "read-only file, printed": (BOTH, "--print", in_file("# mine", mode=0o400), "it is read-only"),
    "bad key": (BOTH, "", in_file("FENCEWATCH_CONTEXT_KEY=xyz"), "FENCEWATCH_CONTEXT_KEY"),
    "bad URL": (BOTH, "", in_file("FENCEWATCH_WEB_DATABASE_URL=nonsense"), "is not a PostgreSQL URL"),
    "bad password": (BOTH, "--new-passwords", in_file(WEB_URL.format("%C3%A4")), "printable ASCII"),
    "password changed on the server": (REPEATED, "", in_file(WEB_URL.format("old")), "add --new-passwords"),
    "moved database": (BOTH, "", in_file(OWNER_URL.format("shop")), "If the database is now at"),
    "file of another server": (BOTH, "", in_file(OWNER_URL.format("live")), "For a second installation"),
    "shard away": (REPEATED, "", in_file("FENCEWATCH_OTHER_DATABASES=east=127.0.0.1:{closed}/x"), "database east"),
    "pg_hba rejects": (BOTH, "", in_pg_hba("host all fencewatch_accounts all reject"), "Let pg_hba.conf accept"),
    "pg_hba rejects workers": (FIRST, "", in_pg_hba("host all fencewatch_worker all reject"), "Let pg_hba.conf"),
    "role shut out": (REPEATED, "", NO_LOGIN, "not permitted to log in"),
    "weak administrator": (BOTH, "", weak_administrator, "may not create roles"),
    "another server": (FIRST, "", another_server, "leads to another server"),
    "failing commit": (FIRST, "", FAILING_COMMIT, "not today"),
    "pooler": (FIRST, "", behind_pgbouncer(), "such as PgBouncer"),
    "pooler, printed": (FIRST, "--print", behind_pgbouncer(more="auth_user = postgres"), "such as PgBouncer"),
    "lenient pooler": (
        FIRST,
        "",
        behind_pgbouncer(mode="session", more="auth_user = postgres\nignore_startup_parameters = options"),
        "such as PgBouncer",
    ),
}
QUICK = {"unknown user": BOTH, "pg_hba rejects": FIRST, "pooler": FIRST, "password changed on the server": REPEATED}


@pytest.mark.parametrize(
    ("case", "run"),
    [
        pytest.param(case, run, marks=[] if run in QUICK.get(case, ()) else [long])
        for case, (runs, *_) in REFUSALS.items()
        for run in runs
    ],
)
def test_a_refusal_changes_nothing(case: str, run: str, request: pytest.FixtureRequest) -> None:
    host: Host = request.getfixturevalue(run)
    _, flags, obstacle, words = REFUSALS[case]
    attempt = Attempt(host, host.url())
    with obstacle(attempt):
        before = everything(host)
        said = host.fencewatch("setup", "--admin-url", attempt.admin_url, *flags.split(), status=1, **attempt.variables)
        assert everything(host) == before
    assert words in said
    assert "Traceback" not in said


def at_a_terminal(host: Host, *answers: bytes | signal.Signals) -> tuple[int, str]:
    """Run set-up, give these answers to its questions, and return its exit status and output."""
    terminal, its_end = pty.openpty()
    command = [sys.executable, "-P", "-m", "fencewatch", "setup", "--admin-url", host.url()]
    pipes: dict[str, Any] = {"stdin": its_end, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    with subprocess.Popen(command, cwd=host.folder, env=host.environment, **pipes) as running:
        assert running.stdout
        said = b""
        for number, answer in enumerate(answers):
            while len(re.findall(rb"\[[yY]/[nN]\]", said)) == number:
                more = os.read(running.stdout.fileno(), 4096)
                assert more, said
                said += more
            # Python misses a signal that arrives between the prompt and the read.
            wait_until(lambda: b"S" in subprocess.check_output(["ps", "-ostat=", str(running.pid)]), what="it reads")
            running.send_signal(answer) if isinstance(answer, signal.Signals) else os.write(terminal, answer)
        said += running.communicate(timeout=WAIT_SECONDS)[0]
    os.close(terminal)
    os.close(its_end)
    return running.returncode, said.decode()


@long
@pytest.mark.parametrize("answer", [b"n\n", b"what?\n", b"\x04", signal.SIGINT], ids=["no", "other", "EOF", "Ctrl-C"])
def test_without_a_yes_at_the_terminal_nothing_changes(first: Host, answer: bytes | signal.Signals) -> None:
    before = everything(first)
    status, said = at_a_terminal(first, answer)
    assert (status, everything(first)) == (1, before)
    assert said.index("Set-up grants") < said.index("[Y/n]") < said.index("nothing was changed")


@long
def test_at_a_terminal_only_a_yes_gives_back_a_revoked_grant(host: Host) -> None:
    edit(host, r"(FENCEWATCH_SAME_DATABASE_ROLE=.*\n)?\Z", "")
    host.append("fencewatch.env", "FENCEWATCH_SAME_DATABASE_ROLE=worker")
    host.sql("REVOKE ALL ON accounts_user FROM fencewatch_worker, fencewatch_reconciler")
    for answer, is_open in ((b"\n", False), (b"y\n", True)):
        assert at_a_terminal(host, answer)[0] == 0
        assert (("accounts_user",) in host.sql(OPEN_TABLES)) == is_open


def test_behind_pgbouncer_and_unasked_it_opens_no_table_and_names_its_grants(new: Host) -> None:
    new.append("shop/settings.py", 'DATABASES["default"]["DISABLE_SERVER_SIDE_CURSORS"] = True')
    new.write_jobs("""
        @job(same_database=True, owner="billing")
        def add(work):
            Tenant.objects.create(name=work.key)
    """)
    new.write("drivers/psycopg2/__init__.py", "")
    with pgbouncer(new) as port:
        new.environment |= {"SHOP_PORT": str(port), "SHOP_DATABASE": "pool"}
        said = new.run("-c", WITH_PSYCOPG2, "setup", "--admin-url", new.url())
        assert "Django prefers psycopg 3" in said
        for words in (
            "connects directly",
            "membership in fencewatch_producer",
            "from PUBLIC",
        ):
            assert words in said.partition("Making the roles")[0]
        assert "Ready." in new.fencewatch("setup")
        new.sql("CREATE TABLE authtoken_token (key text)", role="shop")
        assert new.sql(OPEN_TABLES) == []
        new.as_view("add.enqueue(key='north')")
        new.start_worker()
        assert new.final_states() == {"succeeded": 1}
    assert new.sql("SELECT name FROM tenant") == [("north",)]


@long
@pytest.mark.parametrize(("flags", "grants"), [((), False), (("--tables", "no"), False), (("--tables", "yes"), True)])
def test_the_printed_script_opens_tables_only_on_request(new: Host, flags: tuple[str, ...], grants: bool) -> None:
    people = ("--people", "project", "--person", "eve@shop.example")
    words = ("-P", "-m", "fencewatch", "setup", "--print", *people, *flags)
    printed = run_python(*words, environment=new.environment, folder=new.folder)
    assert ("default privileges" in printed.stderr) == grants
    assert "_PEOPLE_" not in (new.folder / "fencewatch.env").read_text()
    assert (new.folder / ".gitignore").read_text().split() == ["*.pyc", "fencewatch.env", "fencewatch.mark"]
    new.sql(printed.stdout)
    assert "eve@shop.example has all roles" in new.fencewatch("setup", *people, *flags)
    assert (("django_session",) in new.sql(OPEN_TABLES)) == grants


def test_corrections_stay(host: Host) -> None:
    host.sql(f"""
        {USERS};
        ALTER ROLE fencewatch_web SET statement_timeout = '9s';
        ALTER ROLE fencewatch_web RESET lock_timeout;
        ALTER ROLE fencewatch_web SET log_min_error_statement = error;
        ALTER ROLE fencewatch_web CONNECTION LIMIT -1;
        ALTER ROLE fencewatch_intake NOLOGIN;
        ALTER ROLE fencewatch_worker IN DATABASE shop SET search_path = books, public, fencewatch;
        REVOKE ALL ON accounts_user FROM fencewatch_worker;
        REVOKE beside_fencewatch, fencewatch_producer FROM shop;
        GRANT TEMPORARY ON DATABASE shop TO PUBLIC
    """)
    edit(host, r"@127\.0\.0\.1(:\d+/shop)", r"@localhost\1?sslmode=disable")
    edit(host, r"FENCEWATCH_PROJECT=.*", "export FENCEWATCH_PROJECT='shop.live'  # in production")
    edit(host, r"FENCEWATCH_METRICS_TOKEN=.*", "# no metrics")
    edit(host, r"FENCEWATCH_CONTEXT_KEY=.*", f"FENCEWATCH_CONTEXT_KEY={'ab' * 32}")
    (host.folder / "fencewatch.env").rename(host.folder / "real.env")
    (host.folder / "fencewatch.env").symlink_to("real.env")
    before, keys = everything(host, rows=False), host.sql("SELECT * FROM fencewatch.context_key")

    said = set_up(host)
    assert (everything(host, rows=False), host.sql("SELECT * FROM fencewatch.context_key")) == (before, keys)
    for words in ("in host, sslmode", "stays shop.live", "shop may not enqueue", "keeps its key", "INTAKE"):
        assert words in said

    # A lost line costs one password. The new URL follows the corrected ones.
    edit(host, r"FENCEWATCH_KEEPER_DATABASE_URL=.*\n", "")
    assert "new password: fencewatch_keeper." in set_up(host)
    after = everything(host, rows=False)
    assert {name for name in before if before[name] != after[name]} == {"roles", "fencewatch.env", "real.env"}
    assert len(set(after["roles"]) - set(before["roles"])) == 1
    assert (host.folder / "real.env").read_text().count("?sslmode=disable") == 7


@long
def test_a_second_database_leaves_the_roles_of_the_server_as_they_are(host: Host) -> None:
    host.sql("ALTER ROLE fencewatch_web SET statement_timeout = '9s'; ALTER ROLE fencewatch_web CONNECTION LIMIT -1")
    host.sql("CREATE DATABASE staging OWNER shop")
    edit(host, r"/shop\n", "/shop?connect_timeout=9\n")
    before = everything(host, rows=False)
    assert "Its URLs will name staging" in set_up(host, SHOP_DATABASE="staging")
    after = everything(host, rows=False)
    assert set(after["roles"]) > set(before["roles"])
    assert set(after["settings"]) > set(before["settings"])
    assert after["fencewatch.env"][0].count(b"/staging?connect_timeout=9\n") == 7
    assert (host.folder / "fencewatch.env.former").read_bytes() == before["fencewatch.env"][0]


@long
def test_a_secret_that_has_moved_to_the_environment_is_not_replaced(host: Host) -> None:
    moved = r"(FENCEWATCH_(?:CONTEXT_KEY|WEB_DATABASE_URL))=(.*)\n"
    variables = dict(re.findall(moved, (host.folder / "fencewatch.env").read_text()))
    edit(host, moved, "")
    before, keys = everything(host, rows=False), host.sql("SELECT * FROM fencewatch.context_key")
    set_up(host, **variables)
    assert (everything(host, rows=False), host.sql("SELECT * FROM fencewatch.context_key")) == (before, keys)


@long
def test_no_change_of_accounts_locks_everybody_out_or_overrules_a_choice(new: Host) -> None:
    people = ("--people", "project", "--person", "eve@shop.example")
    assert "SELECT on the columns id,email,password,is_active of public.accounts_user" in set_up(new, *people)
    new.fencewatch("member", "remove", "eve@shop.example", "auditor", "--all-tenants")
    edit(new, r"(FENCEWATCH_PEOPLE_HASHERS=[^,]*),.*", r"\1")
    before = everything(new, rows=False)
    assert "stay as they are: FENCEWATCH_PEOPLE_HASHERS" in set_up(new, *people)
    assert "auditor" not in new.fencewatch("member", "list")
    assert "no user whose email is ben" in set_up(new, "--person", "ben", status=1)
    assert "nobody could sign in" in set_up(new, "--people", "own", status=1)
    assert everything(new, rows=False) == before
    assert "Sign in as ben" in set_up(new, "--people", "own", "--person", "ben")
    assert "_PEOPLE_" not in (new.folder / "fencewatch.env").read_text()


@pytest.mark.parametrize(
    "options",
    [
        {"more": "auth_user = postgres\nignore_startup_parameters = options"},
        pytest.param({"mode": "session"}, marks=long),
        pytest.param({"more": "ignore_startup_parameters = options"}, marks=long),
        pytest.param({}, marks=long),
    ],
    ids=["drops options", "session mode, unknown role", "unknown role", "plain"],
)
def test_commands_that_are_pointed_at_a_pooler_name_it(host: Host, options: dict[str, str]) -> None:
    with pgbouncer(host, **options) as port:
        edit(host, rf":{host.server.port}/", f":{port}/")
        for command in ("worker", "doctor", "setup"):
            said = host.fencewatch(command, status=1)
            assert "_DATABASE_URL leads to a connection pooler, such as PgBouncer" in said
            assert "pg_hba" not in said


@long
def test_a_refused_shard_changes_nothing(host: Host, new: Host) -> None:
    def refused(admin_url: str, *flags: str) -> str:
        before = everything(host, rows=False), everything(new)
        said = host.fencewatch("shard", "add", "east", "--admin-url", admin_url, *flags, status=1)
        assert (everything(host, rows=False), everything(new)) == before
        return said

    with pgbouncer(new) as port:
        assert "such as PgBouncer" in refused(new.url().replace(f":{new.server.port}/", f":{port}/"))
    with in_pg_hba("host all fencewatch_worker all reject")(Attempt(new, "")):
        assert "Let pg_hba.conf accept" in refused(new.url())
    with in_file("# mine", mode=0o400)(Attempt(host, "")):
        assert "read-only" in refused(new.url())
    set_up(new)
    assert "tenants or users of its own" in refused(new.url(), "--new-passwords")
