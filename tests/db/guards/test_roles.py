import base64
from collections.abc import Iterator
from typing import Any

import psycopg
import pytest
from django.conf import settings
from django.core.management import call_command
from django.db import connections

from fencewatch.workitems.conf import role_names
from fencewatch.workitems.db.guards.role_script import script, verifier
from tests.fixtures.cluster import PASSWORDS, Cluster


def test_every_alias_connects_under_its_own_role_to_the_tests_own_database(database: Any) -> None:
    for alias, role in {
        "default": "fencewatch_web",
        "accounts": "fencewatch_accounts",
        "worker": "fencewatch_worker",
        "reconciler": "fencewatch_reconciler",
        "keeper": "fencewatch_keeper",
        "owner": "fencewatch_owner",
    }.items():
        with connections[alias].cursor() as cursor:
            cursor.execute(
                "SELECT current_user::text, current_database()::text, current_setting('transaction_isolation')"
            )
            assert cursor.fetchone() == (role, database.name, "read committed")


def test_no_login_role_has_special_attributes(superuser: Any) -> None:
    rows = superuser.execute(
        "SELECT rolname FROM pg_roles WHERE rolname LIKE 'fencewatch%'"
        " AND (rolsuper OR rolbypassrls OR rolcreaterole OR rolcreatedb OR rolreplication OR rolinherit)"
    ).fetchall()
    assert rows == []


def test_a_login_role_cannot_make_temporary_tables(database: Any) -> None:
    for variable in (
        "FENCEWATCH_WEB_DATABASE_URL",
        "FENCEWATCH_WORKER_DATABASE_URL",
        "FENCEWATCH_KEEPER_DATABASE_URL",
        "FENCEWATCH_ACCOUNTS_DATABASE_URL",
    ):
        with (
            psycopg.connect(database.url(variable)) as connection,
            pytest.raises(psycopg.errors.InsufficientPrivilege),
        ):
            connection.execute("CREATE TEMPORARY TABLE work_item ()")


def test_the_script_holds_verifiers_and_no_password() -> None:
    passwords = {name: f"secret-{name}" for name in ("web", "accounts", "worker", "keeper", "migrator")}
    text = script(passwords=passwords)
    assert "secret-" not in text
    assert "{{" not in text.partition("$roles$")[2]
    assert "ALTER ROLE fencewatch_reconciler PASSWORD" not in text
    assert text.count("SCRAM-SHA-256$4096:") == len(passwords)


def test_a_verifier_equals_the_servers_own(superuser: Any) -> None:
    superuser.execute("CREATE ROLE verifier_probe PASSWORD 'open-sesame'")
    try:
        (stored,) = superuser.execute("SELECT rolpassword FROM pg_authid WHERE rolname = 'verifier_probe'").fetchone()
    finally:
        superuser.execute("DROP ROLE verifier_probe")
    head, _, _ = stored.rpartition("$")
    salt = base64.b64decode(head.rpartition(":")[2])
    assert verifier("open-sesame", salt=salt) == stored


def test_a_role_without_a_given_password_keeps_its_own(dba: Any) -> None:
    stored = "SELECT rolname, rolpassword FROM pg_authid WHERE rolname ~ '^fencewatch_' AND rolcanlogin"
    run_script(dba)
    before = dict(dba.execute(stored).fetchall())
    dba.execute(script(passwords={"web": "another"}, iterations=1).encode())
    after = dict(dba.execute(stored).fetchall())
    assert None not in after.values()
    assert {role for role in after if after[role] != before[role]} == {"fencewatch_web"}


def test_the_command_sets_no_password_if_a_worker_uses_another_role(
    monkeypatch: pytest.MonkeyPatch, capsys: Any
) -> None:
    """A worker that is limited to some tenants has its own role."""
    monkeypatch.setitem(settings.DATABASES["worker"], "USER", "worker_eu")
    call_command("roles")
    text = capsys.readouterr().out
    assert "ALTER ROLE fencewatch_worker PASSWORD" not in text
    assert "ALTER ROLE fencewatch_web PASSWORD 'SCRAM" in text


@pytest.mark.parametrize("password", ["", "with space", "naïve", "new\nline"])
def test_a_password_that_clients_would_normalise_is_refused(password: str) -> None:
    with pytest.raises(ValueError, match="printable ASCII"):
        verifier(password)


# ---------------------------------------------------------------------------------------------------------------------
# The script in a database with other programs
# ---------------------------------------------------------------------------------------------------------------------
ALLOWED_BY_DEFAULT = (
    "SELECT pg_advisory_xact_lock(1)",
    "SELECT pg_notify('jobs', '')",
    "SELECT lo_creat(-1)",
    "CREATE TEMPORARY TABLE mine ()",
    "DO 'BEGIN END'",
)


@pytest.fixture
def dba(cluster: Cluster) -> Iterator[psycopg.Connection[Any]]:
    """A superuser's connection to a database in which the script never ran. Everything is rolled back."""
    with cluster.connect() as connection, connection.transaction(force_rollback=True):
        yield connection


def run_script(connection: psycopg.Connection[Any]) -> None:
    connection.execute(script(passwords=PASSWORDS, iterations=1).encode())


def allowed_statements(role: str, connection: psycopg.Connection[Any]) -> list[str]:
    """Those statements of ALLOWED_BY_DEFAULT that this role may run."""
    done = []
    for statement in ALLOWED_BY_DEFAULT:
        try:
            with connection.transaction(force_rollback=True):
                connection.execute(f"SET LOCAL ROLE {role}".encode())
                connection.execute(statement.encode())
                done.append(statement)
        except psycopg.errors.InsufficientPrivilege:
            pass
    return done


def test_other_programs_keep_their_rights_until_the_dba_takes_them(dba: Any) -> None:
    dba.execute("CREATE ROLE neighbour NOINHERIT")
    assert allowed_statements("neighbour", dba) == allowed_statements("fencewatch_web", dba) == list(ALLOWED_BY_DEFAULT)
    run_script(dba)
    dba.execute("CREATE ROLE latecomer")
    run_script(dba)
    assert allowed_statements("neighbour", dba) == list(ALLOWED_BY_DEFAULT)
    assert allowed_statements("latecomer", dba) == allowed_statements("fencewatch_web", dba) == []
    dba.execute("GRANT beside_fencewatch TO latecomer")
    assert allowed_statements("latecomer", dba) == list(ALLOWED_BY_DEFAULT)
    dba.execute("DROP OWNED BY beside_fencewatch")
    run_script(dba)
    assert allowed_statements("neighbour", dba) == []


def test_a_foreign_role_with_our_prefix_keeps_its_rights(dba: Any) -> None:
    run_script(dba)  # as for another database of this server, which creates some of our roles
    dba.execute("CREATE ROLE worker_eu; GRANT fencewatch_worker TO worker_eu WITH INHERIT TRUE, SET FALSE")
    dba.execute("CREATE ROLE fencewatch_reports; GRANT TEMPORARY ON DATABASE postgres TO PUBLIC")
    run_script(dba)
    assert allowed_statements("fencewatch_reports", dba) == list(ALLOWED_BY_DEFAULT)
    assert allowed_statements("worker_eu", dba) == []
    members = "SELECT m.member::regrole::text FROM pg_auth_members m WHERE m.roleid = 'beside_fencewatch'::regrole"
    ours = {name for (name,) in dba.execute(members).fetchall()} & {*map(role_names.of, role_names.ROLES)}
    assert ours == set()


def test_the_script_names_later_roles_with_the_statement_that_they_need(dba: Any) -> None:
    run_script(dba)
    dba.execute("CREATE ROLE latecomer")
    notices: list[str] = []
    dba.add_notice_handler(lambda notice: notices.append(str(notice.message_primary)))
    run_script(dba)
    assert [line for line in notices if "GRANT beside_fencewatch TO latecomer;" in line]
    dba.execute("DROP OWNED BY beside_fencewatch")
    notices.clear()
    run_script(dba)
    assert [line for line in notices if "latecomer" in line] == []


def test_running_the_script_again_changes_only_passwords(dba: Any) -> None:
    def everything() -> list[Any]:
        return [
            dba.execute(f"SELECT t::text FROM {table} t ORDER BY 1").fetchall()
            for table in ("pg_roles", "pg_auth_members", "pg_proc", "pg_language", "pg_namespace", "pg_database")
        ]

    run_script(dba)
    dba.execute("ALTER ROLE fencewatch_web CONNECTION LIMIT 7")
    before = everything()
    run_script(dba)
    assert everything() == before


def test_a_dba_who_is_no_superuser_is_told_what_stays_open(dba: Any) -> None:
    """On a managed server the DBA's role owns the database and has CREATEROLE."""
    dba.execute("CREATE ROLE managed CREATEROLE; ALTER DATABASE postgres OWNER TO managed")
    for (role,) in dba.execute("SELECT rolname FROM pg_roles WHERE rolname ~ 'fencewatch'").fetchall():
        dba.execute(f"GRANT {role} TO managed WITH ADMIN TRUE, INHERIT FALSE, SET FALSE")
    notices: list[str] = []
    dba.add_notice_handler(lambda notice: notices.append(f"{notice.severity}: {notice.message_primary}"))
    dba.execute("SET LOCAL SESSION AUTHORIZATION managed")
    run_script(dba)
    dba.execute("RESET SESSION AUTHORIZATION")
    (open_,) = [line for line in notices if "stop all others" in line]
    assert open_.startswith("NOTICE")
    assert "pg_advisory_lock(bigint)" in open_
    assert "TEMPORARY" not in open_
    assert [line for line in notices if line.startswith("WARNING")] == []
    assert allowed_statements("fencewatch_web", dba) == [
        statement for statement in ALLOWED_BY_DEFAULT if "TEMPORARY" not in statement
    ]
