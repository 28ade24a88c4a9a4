import json
import os
import subprocess
from pathlib import Path
from typing import Any

import pytest

from fencewatch import __version__
from fencewatch.workitems.db.guards.versions import SCHEMA
from tests.fixtures.warm import run_python

pytestmark = pytest.mark.programs

ROOT = Path(__file__).resolve().parents[3]
PRODUCTION = {
    "FENCEWATCH_WEB_DATABASE_URL": "postgresql://fencewatch_web:web-secret@db.example/fencewatch?sslmode=verify-full",
    "FENCEWATCH_ACCOUNTS_DATABASE_URL": "postgresql://fencewatch_accounts:accounts-secret@db.example/fencewatch",
    "FENCEWATCH_SECRET_KEY": "t7Zk0q" * 10,
    "FENCEWATCH_CONTEXT_KEY": "0123456789abcdef" * 4,
    "FENCEWATCH_ALLOWED_HOSTS": "ops.example",
    "FENCEWATCH_URL": "https://ops.example",
}
DUMP = """
import json
from django.conf import settings
print(json.dumps({name: getattr(settings, name) for name in dir(settings) if name.isupper()}, default=str))
"""


def run(*arguments: str, **changes: str | None) -> subprocess.CompletedProcess[str]:
    inherited = {
        name: value for name, value in os.environ.items() if not name.startswith(("FENCEWATCH_", "CELERY_", "DJANGO_"))
    }
    environment = inherited | {"DJANGO_SETTINGS_MODULE": "fencewatch.dashboard.settings"} | PRODUCTION | changes
    return run_python(*arguments, environment={name: value for name, value in environment.items() if value is not None})


def settings(**changes: str | None) -> dict[str, Any]:
    done = run("-c", DUMP, **changes)
    assert done.returncode == 0, done.stderr
    values: dict[str, Any] = json.loads(done.stdout)
    return values


def test_djangos_deployment_check_is_clean_with_production_settings() -> None:
    done = run("manage.py", "check", "--deploy", "--fail-level", "INFO")
    assert done.returncode == 0, done.stderr
    assert "no issues" in done.stdout


def test_the_command_line_says_the_version_of_fencewatch() -> None:
    for word in ("version", "--version"):
        assert run("manage.py", word).stdout == f"Fencewatch {__version__} (schema {SCHEMA})\n"


@pytest.mark.parametrize(
    ("variable", "value"),
    [
        ("FENCEWATCH_SECRET_KEY", None),
        ("FENCEWATCH_SECRET_KEY", "short"),
        ("FENCEWATCH_CONTEXT_KEY", None),
        ("FENCEWATCH_CONTEXT_KEY", "secret-not-hexadecimal"),
        ("FENCEWATCH_METRICS_TOKEN", "short-secret"),
        ("FENCEWATCH_ALLOWED_HOSTS", None),
        ("FENCEWATCH_ALLOWED_HOSTS", "*"),
        ("FENCEWATCH_URL", "http://ops.example"),
        ("FENCEWATCH_TRACE_URL", "http://secret.example/{trace_id}"),
        ("FENCEWATCH_TRACE_URL", "https://secret.example/traces"),
        ("FENCEWATCH_SCRIPT_NAME", "no-slash"),
        ("FENCEWATCH_PROXY_ADDRESSES", "*"),
        ("FENCEWATCH_PROXY_ADDRESSES", "secret.example"),
        ("FENCEWATCH_DEBUG", "perhaps"),
        ("FENCEWATCH_INSECURE_HTTP", "maybe"),
        ("FENCEWATCH_POOL_SIZE", "-1"),
        ("FENCEWATCH_LOG_LEVEL", "LOUD"),
        ("FENCEWATCH_ACCOUNTS_DATABASE_URL", None),
        ("FENCEWATCH_WEB_DATABASE_URL", "mysql://fencewatch_web:secret@db.example/fencewatch"),
        ("FENCEWATCH_WEB_DATABASE_URL", "postgresql://fencewatch_web:secret@db.example:port/fencewatch"),
        ("FENCEWATCH_WEB_DATABASE_URL", "postgresql://db.example/fencewatch"),
        ("FENCEWATCH_WORKER_DATABASE_URL", "postgresql://fencewatch_worker:secret@db.example?nonsense=1"),
        ("FENCEWATCH_BROKER_URL", "secret@broker"),
        ("FENCEWATCH_PAYLOADS", "secret"),
        ("FENCEWATCH_PAYLOADS", "s3://Secret/prefix"),
        ("FENCEWATCH_PAYLOADS", "s3://bucket/secret/../prefix"),
        ("FENCEWATCH_PAYLOADS", "s3://bucket/" + "secret" * 200),
        ("FENCEWATCH_PAYLOADS_ENDPOINT", "secret:9000"),
        ("FENCEWATCH_PEOPLE_TABLE", "secret"),
        ("FENCEWATCH_PEOPLE_TABLE", 'public."secret"'),
        ("FENCEWATCH_PEOPLE_COLUMNS", "id,secret"),
        ("FENCEWATCH_PEOPLE_HASHERS", "secret.hashers.Older"),
    ],
)
def test_a_missing_or_bad_value_stops_the_start_with_one_sentence_that_names_it(
    variable: str, value: str | None
) -> None:
    done = run("manage.py", "check", **{variable: value})
    assert done.returncode == 1
    assert done.stderr.startswith("Fencewatch cannot start: ")
    assert variable in done.stderr
    assert len(done.stderr.strip().splitlines()) == 1
    assert "secret" not in done.stderr


def test_gunicorn_stops_with_the_same_sentence_before_it_listens() -> None:
    done = run("-m", "gunicorn", "--config", "python:fencewatch.dashboard.gunicorn_pages", FENCEWATCH_CONTEXT_KEY=None)
    assert done.returncode == 1
    assert done.stderr.startswith("Fencewatch cannot start: FENCEWATCH_CONTEXT_KEY is missing")
    assert len(done.stderr.strip().splitlines()) == 1


@pytest.mark.parametrize("command", ["createsuperuser", "changepassword"])
def test_accounts_of_another_project_are_not_made_or_changed_here(command: str) -> None:
    done = run("manage.py", command, FENCEWATCH_PEOPLE_TABLE="public.auth_user")
    assert done.returncode == 1
    assert "in your own project" in done.stderr


def test_a_worker_needs_no_secret_of_the_pages_and_has_only_its_own_aliases() -> None:
    found = settings(
        **dict.fromkeys(PRODUCTION),
        FENCEWATCH_WORKER_DATABASE_URL="postgresql://fencewatch_worker:x@db.example/fencewatch",
        FENCEWATCH_KEEPER_DATABASE_URL="postgresql://fencewatch_keeper:x@db.example/fencewatch",
    )
    assert set(found["DATABASES"]) == {"default", "worker", "keeper"}
    assert found["DATABASES"]["default"]["ENGINE"] == "fencewatch.workitems.conf.no_database"
    assert found["CONTEXT_KEY"] is None
    for alias in ("worker", "keeper"):
        options = found["DATABASES"][alias]["OPTIONS"]
        session = found["DATABASES"][alias]["fencewatch_session"]
        assert (session["plan_cache_mode"], session["fencewatch.worker"]) == ("force_generic_plan", "stamps")
        assert options["prepare_threshold"] == 1


def test_using_the_pages_alias_without_its_url_says_which_variable_is_missing() -> None:
    done = run(
        "manage.py", "shell", "-c", "from django.db import connection; connection.cursor()", **dict.fromkeys(PRODUCTION)
    )
    assert "FENCEWATCH_WEB_DATABASE_URL is missing" in done.stderr


def test_the_commands_that_need_no_database_need_no_variable() -> None:
    done = run("manage.py", "makemigrations", "--check", "--dry-run", **dict.fromkeys(PRODUCTION))
    assert done.returncode == 0, done.stderr


def test_cookies_are_bound_to_the_host_and_the_policy_allows_only_our_own_files() -> None:
    found = settings()
    assert found["SESSION_COOKIE_NAME"].startswith("__Host-")
    assert found["CSRF_COOKIE_NAME"].startswith("__Host-")
    assert found["BROWSER_COOKIE_NAME"].startswith("__Host-")
    assert found["SECURE_CSP"]["default-src"] == ["'none'"]
    assert {tuple(sources) for sources in found["SECURE_CSP"].values()} == {("'none'",), ("'self'",)}


def test_a_url_may_contain_several_hosts_options_and_an_encoded_password() -> None:
    url = "postgresql://fencewatch_web:p%40ss@one.example:5432,two.example:5433/fencewatch?target_session_attrs=read-write"
    found = settings(FENCEWATCH_WEB_DATABASE_URL=url)["DATABASES"]["default"]
    assert (found["HOST"], found["PORT"], found["PASSWORD"]) == ("one.example,two.example", "5432,5433", "p@ss")
    assert found["OPTIONS"]["target_session_attrs"] == "read-write"
    assert found["OPTIONS"]["server_side_binding"] is True


def test_payloads_are_in_postgresql_unless_a_bucket_is_named() -> None:
    assert settings()["PAYLOADS"] == "postgresql"
    named = settings(
        FENCEWATCH_PAYLOADS="s3://payloads.example/fencewatch/eu/", FENCEWATCH_PAYLOADS_ENDPOINT="https://s3.example"
    )
    assert named["PAYLOADS"] == "s3://payloads.example/fencewatch/eu"
    assert named["PAYLOADS_ENDPOINT"] == "https://s3.example"
