"""The URLs that applications have. Each connects to a real server or names its fault, and no password is printed."""

import itertools
import re
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import httpx
import psycopg
import pytest
from psycopg import sql
from psycopg.conninfo import conninfo_to_dict

from fencewatch.compat import variables
from fencewatch.dashboard.embedded import second_table
from fencewatch.dashboard.embedded.their_table import Checked
from fencewatch.dashboard.embedded.their_url import TheirUrl
from fencewatch.demo import servers
from fencewatch.workitems.features.project.attached_url import under_environment
from fencewatch.workitems.features.setup.setup_steps import ATTACHED, place_of
from fencewatch.workitems.mirror.table import connection, trusted_roots
from fencewatch.workitems.mirror.table.connection import CannotWatch, connect, parse_url
from tests.factories.plain_table import KEY, TABLE
from tests.fixtures.attach_folder import Folder, User
from tests.fixtures.cluster import ADDRESS
from tests.fixtures.processes import WAIT_SECONDS, wait_until
from tests.mirror.libraries.river import River
from tests.mirror.procrastinate_queue import Queue
from tests.mirror.starting import given
from tests.mirror.team import Team
from tests.mirror.tls_servers import PASSWORD, TlsServer, pooler_with_tls, postgres_with_tls

AT = "{role}:{password}@127.0.0.1:{port}/{role}"
JDBC = "jdbc:postgresql://127.0.0.1:{port}/{role}?user={role}&password={password}"
IGNORES, UNVERIFIED = "only for your application: ", "does not make Fencewatch verify"


class Row(NamedTuple):
    url: str
    sslmode: str = "prefer"
    schema: str = "public"
    ignored: str = ""
    is_warned: bool = False


CLIENTS = {
    "libpq": Row(f"postgresql://{AT}"),
    "Prisma": Row(
        f"postgresql://{AT}?schema=jobs&pgbouncer=true&connection_limit=1",
        schema="jobs",
        ignored="pgbouncer, connection_limit",
    ),
    "Prisma, strict": Row(f"postgresql://{AT}?sslmode=require&sslaccept=strict&sslcert={{ca}}", "verify-full"),
    "Prisma, lax": Row(f"postgresql://{AT}?sslmode=require&sslaccept=accept_invalid_certs", "require"),
    "Rails": Row(
        f"postgres://{AT}?pool=5&encoding=unicode&schema_search_path=gone,jobs,public",
        schema="jobs",
        ignored="pool, encoding",
    ),
    "Rails, more": Row(
        f"postgres://{AT}?variables[search_path]=jobs&variables%5Btimezone%5D=UTC&database_tasks=false",
        ignored="variables[search_path], variables[timezone], database_tasks",
    ),
    "Django": Row(f"postgis://{AT}?currentSchema=jobs&conn_max_age=60", schema="jobs", ignored="conn_max_age"),
    "SQLAlchemy": Row(f"postgresql+psycopg2://{AT}?sslmode=require", "require"),
    "SQLAlchemy, asyncpg": Row(f"postgresql+asyncpg://{AT}?ssl=verify-full", "verify-full"),
    "SQLAlchemy, one mode twice": Row(f"postgresql+asyncpg://{AT}?ssl=require&sslmode=REQUIRE", "require"),
    "SQLAlchemy, hosts": Row(
        "postgresql+psycopg://{role}:{password}@/{role}?host=127.0.0.1:{port}&host=127.0.0.1:{port}"
    ),
    "Doctrine": Row(f"pdo-pgsql://{AT}?serverVersion=16&charset=utf8", ignored="serverVersion, charset"),
    "Symfony's line": Row(f'DATABASE_URL="postgresql://{AT}?serverVersion=16" # main', ignored="serverVersion"),
    "Laravel": Row(
        f"DB_URL=pgsql://{AT}?charset=utf8&search_path=jobs&sslmode=prefer", schema="jobs", ignored="charset"
    ),
    "Ecto": Row(f"ecto://{AT}?ssl=true&pool_size=10", "verify-full", ignored="pool_size"),
    "JDBC": Row(f"{JDBC}&currentSchema=JOBS&prepareThreshold=0", schema="jobs", ignored="prepareThreshold"),
    "JDBC, ssl": Row(f"{JDBC}&ssl=true&sslrootcert={{ca}}&targetServerType=master", "verify-full"),
    "JDBC, bare ssl": Row(f"spring.datasource.url={JDBC}&ssl", "verify-full"),
    "JDBC, require": Row(f"{JDBC}&ssl=true&sslmode=require", "require"),
    "JDBC, Java's roots": Row(
        f"{JDBC}&sslmode=require&sslfactory=org.postgresql.ssl.DefaultJavaSSLFactory", "verify-full"
    ),
    "JDBC, no roots": Row(f"{JDBC}&ssl=true&sslfactory=org.postgresql.ssl.NonValidatingFactory", "require"),
    "node, ssl=true": Row(f"postgres://{AT}?ssl=true", "require", is_warned=True),
    "node, ssl=true and more": Row(f"postgres://{AT}?ssl=true&max=5", "require", ignored="max", is_warned=True),
    "node, ssl=1": Row(f"postgres://{AT}?ssl=1", "verify-full"),
    "node, ssl=false": Row(f"postgres://{AT}?ssl=false"),
    "node, no-verify": Row(f"postgres://{AT}?sslmode=no-verify", "require"),
    "node, an authority": Row(f"postgres://{AT}?sslrootcert={{ca}}", is_warned=True),
    "node, like libpq": Row(f"postgres://{AT}?uselibpqcompat=true&sslmode=require", "require"),
    "pgx": Row(f"postgres://{AT}?sslmode=verify-full&pool_max_conns=10", "verify-full", ignored="pool_max_conns"),
    "Go, keywords": Row(
        "host=127.0.0.1 port={port} user={role} password='{password}' sslmode=disable search_path=jobs TimeZone=UTC",
        "disable",
        schema="jobs",
        ignored="TimeZone",
    ),
    "Supabase": Row(f"postgres://{AT}?sslmode=require&supa=base-pooler.x", "require", ignored="supa", is_warned=True),
    "Neon": Row(f"psql 'postgresql://{AT}?sslmode=require&channel_binding={{binding}}'", "require", is_warned=True),
    "PlanetScale": Row(f"postgresql://{AT}?sslmode=verify-full&sslrootcert=system", "verify-full"),
    "the system's roots alone": Row(f"postgresql://{AT}?sslrootcert=system", "verify-full"),
    "spaces": Row(f"  postgresql://{AT} \n"),
    "quotes": Row(f"export DATABASE_URL='postgresql://{AT}'"),
}
FAULTS = {
    "sesame": ["must have the form postgresql://"],
    "postgresql://ops:sesame/shop": ["must have the form postgresql://"],
    "host=sesame@db": ["must have the form postgresql://"],
    "mysql://ops:sesame@db/shop": ["begins with mysql://"],
    "prisma+postgres://db/?api_key=sesame": ["Give the direct URL"],
    "postgresql://ops:sesame%40%zz@db/shop": ["Write that % as %25"],
    "postgresql://ops:a@b?sesame=c@db/shop": ["or else a password"],
    "postgresql://ops:sesame\nopen@db/shop?pool=1": ["line break"],
    "postgresql://ops:[YOUR-PASSWORD]@db/shop": ["placeholder"],
    "jdbc:postgresql://db/shop?user=ops&password=open&sesame": ["at position 3", "write & as %26"],
    "jdbc:postgresql://db:1/shop?user=ops&password=a&:@/sesame": ["& as %26"],
    "postgresql://ops:sesame@db/shop?pool=5?sslmode=verify-full": ["second ? after pool"],
    "jdbc:postgresql://db/shop&user=ops&password=sesame": ["must have the form postgresql://"],
    "jdbc:postgresql://db/shop?user=ops;password=sesame": ["must have the form postgresql://"],
    "postgresql://db/shop;user=ops;password=sesame": ["must have the form postgresql://"],
    "postgresql://ops@db/shop?schema=public;password=sesame": ["must have the form postgresql://"],
    "postgresql://ops@db/shop?application_name=a;password%3Dsesame": ["must have the form postgresql://"],
    "host=db;username=ops;Pwd=sesame;database=shop": ["must have the form postgresql://"],
    "postgresql://ops:sesame@db/shop?SSLMODE=verify-full": ["or write sslmode"],
    "postgresql://ops:sesame@db/shop?sslmode=verify&ssl=true": ["unknown value for sslmode"],
    "ecto://ops:sesame@db/shop?socket=/run/db.sock": ["socket_dir"],
    "host=db password=open sesame=1": ["at position 3", "single quotes"],
    "jdbc:postgresql://db/shop?sslfactory=our.Own&socketFactory=our.Own": ["2 faults", "sslfactory", "socketFactory"],
    "postgresql://ops:sesame@db/shop?sslidentity=me.p12&sslpassword=sesame": ["openssl pkcs12"],
    "postgres://ops:sesame@db:99999/shop?sslmod=require&colour=1&channel_binding=yes&ssl=on&connect_timeout=5s": [
        "--url has 6 faults",
        "sslmod. Remove it, or write sslmode",
        "unknown parameter colour",
        "value for channel_binding",
        "value for ssl.",
        "between 1 and 65535",
        "connect_timeout",
    ],
}
MODES = ("disable", "allow", "prefer", "require", "verify-ca", "verify-full")
TLS_OPTIONS = {
    **{f"{name}={mode}": mode for name in ("sslmode", "ssl") for mode in MODES},
    **dict.fromkeys(("sslmode=no-verify", "ssl=no-verify", "requiressl=1"), "require"),
    **dict.fromkeys(("ssl=1", "sslmode=VERIFY_FULL", "sslaccept=strict", "sslrootcert=system"), "verify-full"),
    "sslfactory=org.postgresql.ssl.NonValidatingFactory": "require",
    "sslfactory=org.postgresql.ssl.DefaultJavaSSLFactory": "verify-full",
}
SILENT_OPTIONS = ("ssl=false", "sslaccept=accept_invalid_certs", "uselibpqcompat=true", "pool=5")


def chosen(url: str) -> TheirUrl:
    return TheirUrl.choose(flag=url, exported=None, stored=None, libpq={})


def checked(url: str, *words: str, **more) -> Checked:
    theirs = chosen(url)
    return given("--url", url, *words).check(theirs.address, schemas=theirs.schemas, acts=False, **more)


def refusal(url: str, *words: str) -> str:
    with pytest.raises(CannotWatch) as refused:
        checked(url, *words)
    assert "sesame" not in str(refused.value)
    return str(refused.value)


@pytest.fixture(autouse=True)
def _plain_machine(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """No variable or file of this machine names an authority, drafts go to the test's folder, and no read pauses."""
    for name in ("SSL_CERT_FILE", "SSL_CERT_DIR", "PGSSLROOTCERT", "PGSSLMODE"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(connection, "PAUSE_FACTOR", 0)


@pytest.fixture
def two_tables(team: Team) -> Team:
    team.run(f"CREATE SCHEMA jobs; SET search_path = jobs; {TABLE}; {KEY}; RESET search_path")
    return team


@pytest.fixture(scope="module")
def tls_pooler(their_database: Team) -> Iterator[TlsServer]:
    with pooler_with_tls(their_database) as server:
        yield server


def filled(url: str, server: TlsServer, *, binding: str = "prefer") -> str:
    return url.format(role=server.role, password=PASSWORD, port=server.port, ca=server.authority, binding=binding)


def assert_connects(url: str, row: Row) -> None:
    theirs, (table, notes) = chosen(url), checked(url)
    assert table.name == f"{row.schema}.work_item"
    with connect(parse_url(url)) as made:  # as a keeper does that is given the same URL
        assert made.pgconn.ssl_in_use == (row.sslmode != "disable")
        assert made.info.get_parameters().get("sslmode", "prefer") == row.sslmode
    said = "\n".join(theirs.notes)
    assert (re.findall(rf"{IGNORES}(.*)\.", said) or [""], UNVERIFIED in said) == ([row.ignored], row.is_warned)
    assert conninfo_to_dict(theirs.url) == theirs.address, "an earlier release reads the stored URL by libpq alone"

    next_command = given("--url", url)._command([])
    assert "sesame" not in "".join((said, theirs.origin, repr(theirs), next_command, *notes))
    again = TheirUrl.choose(flag=shlex.split(next_command)[3], exported=None, stored=None, libpq={"password": PASSWORD})
    assert (again.address, again.schemas) == (theirs.address, theirs.schemas)


@pytest.mark.programs
@pytest.mark.parametrize("client", CLIENTS)
def test_each_clients_url_connects_through_a_transaction_pooler(
    two_tables: Team, tls_pooler: TlsServer, monkeypatch: pytest.MonkeyPatch, client: str
) -> None:
    monkeypatch.setattr(trusted_roots, "BUNDLES", ("/no/such/file", str(tls_pooler.authority)))
    assert_connects(filled(CLIENTS[client].url, tls_pooler), CLIENTS[client])


@pytest.mark.long
@pytest.mark.programs
def test_each_clients_url_connects_to_postgresql_with_tls(monkeypatch: pytest.MonkeyPatch) -> None:
    direct = Row(f"postgresql://{AT}?sslmode=verify-full&sslrootcert=system&sslnegotiation=direct", "verify-full")
    with postgres_with_tls() as server:
        monkeypatch.setattr(trusted_roots, "BUNDLES", (str(server.authority),))
        for row in (*CLIENTS.values(), direct):
            assert_connects(filled(row.url, server, binding="require"), row)


@pytest.mark.parametrize("url", FAULTS)
def test_a_faulty_url_is_refused_with_all_its_faults_and_without_its_password(url: str) -> None:
    with pytest.raises(CannotWatch) as refused:
        chosen(url)
    assert [fault for fault in FAULTS[url] if fault not in str(refused.value)] == []
    assert "sesame" not in str(refused.value)


@pytest.mark.programs
@pytest.mark.parametrize(
    ("url", "remedy"),
    [
        (f"postgresql://{AT}?sslrootcert=system", "sslrootcert=/path/to/ca.pem"),
        (f"postgresql://{AT}?sslmode=verify-ca", "sslrootcert=/path/to/ca.pem"),
        (f"{JDBC}&ssl=true", "sslrootcert=/path/to/ca.pem"),
        (f"postgresql://{AT}?sslaccept=strict", "sslrootcert=/path/to/ca.pem"),
        (f"postgresql://{AT}?sslaccept=strict&sslcert=missing.pem", "full path of a PEM file"),
        (f"postgresql://{AT}?sslmode=require&sslcert={{ca}}", "write sslrootcert in its place"),
        (
            f"postgresql://{AT}?sslmode=verify-full&sslrootcert={{ca}}&host=other&hostaddr=127.0.0.1",
            "certificate's name",
        ),
        (f"postgresql://{AT}?options=-c%20search_path%3Djobs", "schema=NAME"),
    ],
)
def test_a_failed_connection_names_a_remedy_that_keeps_verification_on(
    tls_pooler: TlsServer, url: str, remedy: str
) -> None:
    said = refusal(filled(url, tls_pooler))
    assert remedy in said
    assert not re.search("disable|sslmode|no-verify", said)


@pytest.mark.parametrize(
    ("start", "separator", "of_ssl_true"),
    [
        ("postgres://db/shop?", "&", "require"),
        ("ecto://db/shop?", "&", "verify-full"),
        ("host=db ", " ", "verify-full"),
    ],
)
def test_of_two_tls_options_the_stricter_wins_in_either_order(start: str, separator: str, of_ssl_true: str) -> None:
    modes = TLS_OPTIONS | {"ssl=true": of_ssl_true}
    for pair in itertools.permutations([*modes, *SILENT_OPTIONS], 2):
        if asked := [modes[option] for option in pair if option in modes]:
            theirs = chosen(start + separator.join(pair))
            assert conninfo_to_dict(theirs.url)["sslmode"] == max(asked, key=MODES.index), pair
            assert ("TLS options differ" in " ".join(theirs.notes)) == (len(set(asked)) > 1), pair
            assert "verify-full" not in asked or UNVERIFIED not in " ".join(theirs.notes), pair


@pytest.mark.parametrize(
    ("strict", "lax"),
    [
        ("channel_binding=require", "channelBinding=disable"),
        ("channel_binding=require", "channel_binding=prefer"),
        ("gssencmode=require", "gssEncMode=allow"),
        ("ssl_min_protocol_version=TLSv1.3", "ssl_min_protocol_version=TLSv1.2"),
    ],
)
def test_the_stricter_of_two_other_security_options_wins(strict: str, lax: str) -> None:
    for query in (f"{strict}&{lax}", f"{lax}&{strict}"):
        assert parse_url(f"postgres://db/shop?{query}") == parse_url(f"postgres://db/shop?{strict}")


def test_the_stricter_tls_option_wins_in_the_administrators_url_too() -> None:
    assert place_of("postgresql://admin@db/own?sslmode=verify-full&ssl=true")["sslmode"] == "verify-full"


def test_a_url_that_was_stored_with_two_tls_options_verifies_also_under_pgpassword(monkeypatch) -> None:
    monkeypatch.setenv("PGPASSWORD", "new")
    address = parse_url(under_environment("postgresql://ops:old@db/shop?sslmode=verify-full&ssl=true"))
    assert (address["password"], address["sslmode"]) == ("new", "verify-full")


@pytest.mark.programs
@pytest.mark.parametrize("command", ["attach", "watch"])
def test_a_command_refuses_an_unknown_server_although_a_later_option_is_laxer(
    team: Team, tls_pooler: TlsServer, tmp_path: Path, command: str
) -> None:
    team.run("DROP TABLE work_item")  # so that a start that connects ends too
    (folder := Folder(tmp_path / "ops")).path.mkdir()
    url, port = filled(f"postgresql://{AT}?sslmode=verify-full&ssl=true", tls_pooler), str(servers.free_port())
    said = folder.refusal(command, "--port", port, DATABASE_URL=url)
    assert ("certificate verify failed" in said, UNVERIFIED in said) == (True, False)
    assert "no table in the database" in refusal(f"{url}&sslrootcert={tls_pooler.authority}")


@pytest.mark.programs
def test_the_users_own_authorities_come_before_the_systems(
    tls_pooler: TlsServer, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    address = parse_url(filled(f"postgresql://{AT}?sslmode=verify-full", tls_pooler))
    with pytest.raises(psycopg.OperationalError, match="certificate verify failed"):
        connect(address)
    for variable in ("SSL_CERT_FILE", "PGSSLROOTCERT"):
        with monkeypatch.context() as changed:
            changed.setenv(variable, str(tls_pooler.authority))
            connect(address).close()
    (tmp_path / ".postgresql").mkdir()
    tls_pooler.authority.copy(tmp_path / ".postgresql/root.crt")
    connect(address).close()


def test_this_machines_bundle_of_authorities_is_found() -> None:
    bundle = trusted_roots.with_system_roots({"sslrootcert": "system"})["sslrootcert"]
    assert Path(bundle).read_text().count("BEGIN CERTIFICATE") > 50


@pytest.mark.parametrize(
    ("url", "password"),
    [
        *(
            (f"postgresql://{{role}}:{password}@{{address}}/{{role}}{query}", password)
            for password in ("p@ss", "12/34", "a@b/c:d", "100%", "50%face", "a b", "a#b?c", "a+b&c=ü")
            for query in ("", "?pool=5")
        ),
        ("postgresql+psycopg://{role}:a%40b%25@{address}/{role}", "a@b%"),
        ("postgresql://{role}:a%40b@c@{address}/{role}?application_name=x@y", "a@b@c"),
        ("jdbc:postgresql://{address}/{role}?user={role}&password=a@b=c/d+e%2B", "a@b=c/d e+"),
    ],
)
def test_a_password_with_special_characters_signs_in(team: Team, url: str, password: str) -> None:
    change = sql.SQL("ALTER ROLE {} PASSWORD {}")
    team.superuser.execute(change.format(sql.Identifier(team.role), password))
    try:
        theirs = chosen(url := url.format(role=team.role, address=ADDRESS))
        psycopg.connect(theirs.url).close()
    finally:
        team.superuser.execute(change.format(sql.Identifier(team.role), PASSWORD))
    assert "password" not in parse_url(shlex.split(given("--url", url)._command([]))[3])


@pytest.mark.parametrize(
    "url",
    [
        "postgres://ops:a%2Fb+c@db1:1,[::1]:2/shop?target_session_attrs=read-write&ssl=true",
        "postgresql:///shop?host=/run/postgresql&options=endpoint%3Dep-1",
        "postgresql://ops@db/shop?sslmode=verify-ca&sslcert=me.pem",
        "service=shop password='a b' connect_timeout=0",
        "host=db password='my pwd=1' options='-c app.needs_password=off'",
    ],
)
def test_a_url_that_libpq_reads_is_stored_as_it_is(url: str) -> None:
    assert (chosen(url).url, parse_url(url)) == (url, conninfo_to_dict(url))


@pytest.mark.parametrize(
    ("url", "port"),
    [
        ("ecto://ops@localhost/shop?socket_dir=/run/db", None),
        ("postgres://ops@localhost:6432/shop?socket_dir=%2Frun%2Fdb&hostname=other", "6432"),
        ("ecto://ops@localhost:1/shop?socket=/run/db/.s.PGSQL.6432&socket_dir=/tmp", "6432"),
    ],
)
def test_ectos_socket_takes_the_place_of_the_host(url: str, port: str | None) -> None:
    address = chosen(url).address
    assert (address["host"], address.get("port"), address["dbname"]) == ("/run/db", port, "shop")


def test_the_queue_in_the_urls_schema_is_taken_among_several(team: Team, tmp_path: Path) -> None:
    with Queue.installed(team, tmp_path) as queue:
        queue.create_tables('"Shop"')
        team.run("CREATE SCHEMA go; SET search_path = go")
        with River.installed(team, tmp_path):
            for query in ("currentSchema=go,public", "options=-c+search_path%3Dgo"):
                assert checked(f"{team.url}?{query}").table.name == "go.river_job"
            for words in ((), ("--profile", "procrastinate"), ("--table", "procrastinate_jobs")):
                assert checked(f"{team.url}?schema=Shop", *words).table.name == '"Shop".procrastinate_jobs'


def test_a_queue_with_a_schema_of_its_own_is_found_although_the_url_names_another(team: Team, tmp_path: Path) -> None:
    team.run("DROP TABLE work_item; CREATE SCHEMA app; CREATE SCHEMA go; SET search_path = go")
    team.run(
        "CREATE TABLE app.deliveries (id serial PRIMARY KEY, status text, attempts int, last_error text,"
        " created_at timestamptz, updated_at timestamptz)"  # looks like a queue, but River's table is one
    )
    with River.installed(team, tmp_path):
        for schema, is_warned in (("public", False), ("app", True)):
            table, notes = checked(f"{team.url}?schema={schema}")
            assert (table.name, "but the table is go.river_job" in notes[0]) == ("go.river_job", is_warned)


def test_a_schema_that_does_not_exist_is_refused_unless_it_is_in_libpqs_options(team: Team) -> None:
    assert 'names the schema "jbos", which its database does not have' in refusal(f"{team.url}?schema=jbos")
    url = f"{team.url}?options=-csearch_path%3Djbos"
    assert checked(url, "--table", "public.work_item").table.name == "public.work_item"


def test_a_later_start_keeps_its_table_and_knows_it_by_its_bare_name(two_tables: Team, attach, superuser) -> None:
    url = f"{two_tables.url}?schema=jobs"
    table, notes = checked(url, stored=checked(two_tables.url).table.resolved)
    assert (table.name, notes[0]) == (
        "public.work_item",
        f"Warning: the URL names the schema jobs, but the table is {table.name}.",
    )
    attach(table="jobs.work_item")
    for later in (url, two_tables.url):  # the stored URL has no schema
        second_table.refuse(superuser, chosen(later), "work_item")
        again = checked(later, "--table", "work_item", stored=checked(url).table.resolved)
        assert again.table.name == "jobs.work_item"


def test_database_url_counts_only_if_no_other_url_is_given_or_stored() -> None:
    urls = {name: f"postgresql://ops:sesame@db/{name}" for name in ("flag", "exported", "stored", "of_application")}
    for first in list(urls):
        theirs = TheirUrl.choose(**urls, libpq={})
        assert (theirs.address["dbname"], bool(theirs.notes)) == (first, first == "of_application")
        urls[first] = None
    assert theirs.notes == ["Using DATABASE_URL, which leads to of_application on db."]
    with pytest.raises(CannotWatch, match=f"--url .*{ATTACHED} or DATABASE_URL"):
        TheirUrl.choose(**urls, libpq={})


@pytest.mark.parametrize(("role", "adopted"), [("fencewatch_web", set()), ("web", {"DATABASE_URL"})])
def test_the_first_releases_database_url_is_not_taken_for_the_applications(monkeypatch, role: str, adopted) -> None:
    monkeypatch.setattr(variables, "used", adopted)
    with pytest.raises(CannotWatch, match="seems to be Fencewatch's own"):
        TheirUrl.choose(flag=None, exported=None, stored=None, of_application=f"postgres://{role}@db/own", libpq={})


@pytest.mark.programs
@pytest.mark.parametrize("command", ["attach", "watch"])
def test_a_command_drafts_the_table_in_the_schema_of_database_url(
    two_tables: Team, tmp_path: Path, command: str
) -> None:
    two_tables.run("ALTER TABLE jobs.work_item RENAME state TO status; ALTER TABLE jobs.work_item RENAME TO tasks")
    (folder := Folder(tmp_path / "ops")).path.mkdir()
    port = servers.free_port()
    said = folder.refusal(command, "--port", str(port), DATABASE_URL=f"{two_tables.url}?schema=jobs&pool=5")
    assert said.startswith(f"Using DATABASE_URL, which leads to {two_tables.role} on {ADDRESS}.\n")
    for part in (
        f"{IGNORES}pool.",
        "jobs.tasks needs a profile",
        f"{command} --port {port} --profile",
        "--table chooses",
    ):
        assert part in said
    assert "sesame" not in said


@pytest.mark.long
@pytest.mark.programs
def test_attach_stores_database_url_in_libpqs_form_and_its_keeper_scans_by_it(
    two_tables: Team, tls_pooler: TlsServer, tmp_path: Path
) -> None:
    two_tables.run("SET search_path = jobs")
    two_tables.add("unknown", 2)
    url = filled(f"{JDBC}&currentSchema=jobs&ssl=true&sslrootcert={{ca}}", tls_pooler)
    (folder := Folder(tmp_path / "ops")).path.mkdir()
    try:
        for exported in ({"DATABASE_URL": url}, {"DATABASE_URL": "mysql://elsewhere/shop"}, {ATTACHED: url}):
            running = folder.attach(**exported)
            wait_until(lambda: folder.ask("SELECT count(*) FROM fencewatch.work_item") == [(2,)], what="the first scan")
            assert "jobs.work_item" in folder.run("doctor", **exported)
            running.stop()
            assert ("Attached to jobs.work_item" in running.said, "sesame" in running.said) == (True, False)
            assert conninfo_to_dict(folder.variables[ATTACHED]) == parse_url(url)
    finally:
        folder.close()


@pytest.mark.long
@pytest.mark.programs
def test_watch_serves_the_table_of_an_exported_url(two_tables: Team, tls_pooler: TlsServer, tmp_path: Path) -> None:
    two_tables.run("SET search_path = jobs")
    two_tables.add("unknown", 2)
    url, port = filled(f"postgresql://{AT}?schema=jobs&pgbouncer=true", tls_pooler), servers.free_port()
    (folder := Folder(tmp_path / "ops")).path.mkdir()
    try:
        running = folder.start("watch", "--port", str(port), **{ATTACHED: url})
        wait_until(lambda: "with the password" in running.said, what="it is ready", process=running.process)
        with httpx.Client(base_url=f"http://127.0.0.1:{port}", timeout=WAIT_SECONDS, trust_env=False) as client:
            User(client).sign_in("operator", re.findall(r"with the password (\S+)", running.said)[0])
            wait_until(lambda: re.search(r"s-unknown.*?<b[^>]*>2<", client.get("/").text, re.DOTALL), what="two rows")
        assert ("Watching jobs.work_item" in running.said, "sesame" in running.said) == (True, False)
    finally:
        folder.close()
