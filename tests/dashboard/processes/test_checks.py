"""A process does not start under a role that could bypass the database's rules. The message names the variable and the role."""

import re
import secrets
import threading
from collections.abc import Iterator
from typing import Any

import pytest
from django.core.checks import Error
from django.core.exceptions import ImproperlyConfigured
from django.core.management import call_command
from django.core.management.base import SystemCheckError
from django.db import connections

from fencewatch.dashboard.processes import checks
from fencewatch.dashboard.processes.checks import check_roles
from fencewatch.demo import servers
from fencewatch.workitems.db.guards import drift, safe_roles
from tests.fixtures.cluster import ADDRESS, Cluster, Database
from tests.fixtures.processes import StartProcess, wait_until
from tests.fixtures.warm import run_python

ALIASES = ("default", "accounts", "worker", "reconciler", "keeper", "intake")


@pytest.fixture(scope="module")
def database(cluster: Cluster) -> Iterator[Database]:
    """One database for all these tests. Each test drops its role with all rights, which is checked at the end."""
    with cluster.database() as shared:
        yield shared
        assert drift.differences() == ()


@pytest.fixture
def probe(superuser: Any, database: Database) -> Iterator[str]:
    """A new login role. Its password is its name."""
    name = f"probe_{secrets.token_hex(4)}"
    superuser.execute(f"CREATE ROLE {name} LOGIN NOINHERIT PASSWORD '{name}'")
    yield name
    connections.close_all()
    superuser.execute(
        f"ALTER DATABASE {database.name} OWNER TO CURRENT_USER; REASSIGN OWNED BY {name} TO fencewatch_owner;"
        f" DROP OWNED BY {name}; DROP ROLE {name}"
    )


@pytest.fixture
def signs_in(probe: str, monkeypatch: pytest.MonkeyPatch) -> Any:
    """``signs_in(alias)``: let the alias sign in as the new role."""

    def change(alias: str) -> None:
        connections[alias].close()
        for part in ("USER", "PASSWORD"):
            monkeypatch.setitem(connections.settings[alias], part, probe)
            monkeypatch.setitem(connections[alias].settings_dict, part, probe)

    return change


@pytest.mark.parametrize("alias", ALIASES)
def test_the_roles_of_the_script_are_accepted(database: Database, alias: str) -> None:
    assert safe_roles.role_problem(alias) is None
    assert check_roles(databases=[alias]) == []


@pytest.mark.parametrize("alias", ALIASES)
@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ("ALTER ROLE {role} SUPERUSER", "is a superuser"),
        ("ALTER ROLE {role} BYPASSRLS", "has BYPASSRLS"),
        ("ALTER ROLE {role} CREATEROLE", "has CREATEROLE"),
        ("ALTER ROLE {role} REPLICATION", "has REPLICATION"),
        ("GRANT fencewatch_owner TO {role} WITH INHERIT FALSE", "owns the work table"),
        ("GRANT fencewatch_migrator TO {role}", "owns the work table"),
        ("ALTER TABLE work_item OWNER TO {role}", "owns the work table"),
        ("ALTER DATABASE {database} OWNER TO {role}", "owns the database"),
        ("GRANT fencewatch_actions TO {role}", "is a member of fencewatch_actions"),
        ("GRANT fencewatch_keeper TO {role}", "is a member of fencewatch_keeper"),
        ("GRANT pg_write_all_data TO {role}", "is a member of pg_write_all_data"),
    ],
)
def test_a_role_that_could_bypass_the_rules_is_refused_by_name(
    superuser: Any, database: Database, probe: str, signs_in: Any, alias: str, change: str, reason: str
) -> None:
    superuser.execute(change.format(role=probe, database=database.name))
    signs_in(alias)
    wanted = f"the role {probe} in {safe_roles.VARIABLES[alias]} {reason}, so it could bypass the database's rules"
    with pytest.raises(ImproperlyConfigured, match=re.escape(wanted)):
        connections[alias].ensure_connection()
    with pytest.raises(ImproperlyConfigured):
        connections[alias].ensure_connection()


@pytest.mark.parametrize("right", ["UPDATE (outcome_code)", "INSERT (operation_id)", "DELETE", "TRUNCATE"])
@pytest.mark.parametrize("alias", ["default", "accounts"])
def test_the_pages_roles_may_not_write_the_work_table(
    superuser: Any, probe: str, signs_in: Any, alias: str, right: str
) -> None:
    superuser.execute(f"GRANT {right} ON work_item TO {probe}")
    signs_in(alias)
    with pytest.raises(ImproperlyConfigured, match="may write the work table"):
        connections[alias].ensure_connection()


def test_djangos_check_command_reports_an_unsafe_role(
    superuser: Any, database: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    sentence = "the role postgres in FENCEWATCH_WEB_DATABASE_URL is a superuser"
    monkeypatch.setattr(checks, "role_problem", lambda alias: sentence)
    assert check_roles(databases=["default"]) == [Error(sentence, id="fencewatch.E001")]
    with pytest.raises(SystemCheckError, match="the role postgres in"):
        call_command("check", databases=["default"])
    call_command("check")


def as_superuser(database: Database, probe: str) -> str:
    return f"postgresql://{probe}:{probe}@{ADDRESS}/{database.name}"


@pytest.mark.parametrize("variable", ["FENCEWATCH_WEB_DATABASE_URL", "FENCEWATCH_ACCOUNTS_DATABASE_URL"])
def test_gunicorn_does_not_start_under_a_superuser(
    superuser: Any, database: Database, probe: str, start_process: StartProcess, variable: str
) -> None:
    superuser.execute(f"ALTER ROLE {probe} SUPERUSER")
    port = servers.free_port()
    process, log = start_process(
        *("-m", "gunicorn", "--config", "python:fencewatch.dashboard.gunicorn_pages"),
        **{
            "DJANGO_SETTINGS_MODULE": None,
            "FENCEWATCH_BIND": f"127.0.0.1:{port}",
            variable: as_superuser(database, probe),
        },
    )
    wait_until(lambda: process.poll() is not None, what="gunicorn gave up")
    assert process.returncode != 0
    assert f"Fencewatch cannot start: the role {probe} in {variable} is a superuser" in log.read_text()
    assert "Traceback" not in log.read_text()


@pytest.mark.programs
@pytest.mark.parametrize("variable", ["FENCEWATCH_WORKER_DATABASE_URL", "FENCEWATCH_KEEPER_DATABASE_URL"])
def test_a_celery_worker_does_not_start_under_a_superuser(
    superuser: Any, database: Database, probe: str, variable: str
) -> None:
    superuser.execute(f"ALTER ROLE {probe} SUPERUSER")
    ended = run_python(
        *("-m", "celery", "-A", "fencewatch.dashboard", "worker"),
        environment={
            **database.environment,
            "FENCEWATCH_BROKER_URL": "redis://127.0.0.1:1/0",
            variable: as_superuser(database, probe),
        },
    )
    assert ended.returncode != 0
    assert f"Fencewatch cannot start: the role {probe} in {variable} is a superuser" in ended.stderr
    assert "Traceback" not in ended.stderr


@pytest.mark.usefixtures("database")
def test_the_check_of_the_roles_starts_no_thread(monkeypatch: pytest.MonkeyPatch) -> None:
    started: list[str] = []
    settings = connections["default"].settings_dict
    monkeypatch.setitem(settings, "CONN_MAX_AGE", 0)
    monkeypatch.setitem(settings["OPTIONS"], "pool", {"min_size": 0, "max_size": 2, "timeout": 0.1})
    monkeypatch.setattr(threading.Thread, "start", lambda thread: started.append(thread.name))

    safe_roles.require_safe_roles("default")

    assert started == []


def test_if_the_database_is_unreachable_at_the_start_the_first_connection_checks_the_role(
    superuser: Any, database: Database, probe: str, signs_in: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as away:
        away.setitem(connections["keeper"].settings_dict, "PORT", str(servers.free_port()))
        connections["keeper"].close()
        safe_roles.require_safe_roles("keeper")
    superuser.execute(f"ALTER ROLE {probe} BYPASSRLS")
    signs_in("keeper")
    with pytest.raises(ImproperlyConfigured, match="has BYPASSRLS"):
        connections["keeper"].ensure_connection()
    with pytest.raises(
        SystemExit, match=r"Fencewatch cannot start: the role .* in FENCEWATCH_KEEPER_DATABASE_URL has BYPASSRLS"
    ):
        safe_roles.require_safe_roles("keeper")
