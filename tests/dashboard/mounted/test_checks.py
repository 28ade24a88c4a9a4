"""`manage.py check` names what a mounted dashboard lacks, and the dashboard refuses to run without it."""

import json
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from tests.factories.people import add_person
from tests.fixtures.cluster import Cluster, Database
from tests.fixtures.mounted import make_project

pytestmark = pytest.mark.programs
CHECK_EACH = """
import json, os, sys
from unittest import mock
from django.conf import settings
from django.core import checks
from django.test import Client, override_settings
from fencewatch.dashboard.mounted import checks as own

def without(setting, word):
    return override_settings(**{setting: [one for one in getattr(settings, setting) if word not in one]})

def variable(name, value):
    return mock.patch.dict(os.environ, {f"FENCEWATCH_{name}": value})

found = {}
for name, change in {
    "nothing": override_settings(),
    "sessions": without("MIDDLEWARE", "Session"),
    "authentication": without("MIDDLEWARE", "Authentication"),
    "app": without("INSTALLED_APPS", "fencewatch"),
    "sign-in page": override_settings(LOGIN_URL="/nowhere/"),
    "sign-in page in the dashboard": override_settings(LOGIN_URL="/ops/sign-in/"),
    "sign-in elsewhere": override_settings(LOGIN_URL="https://sso.example/"),
    "django": mock.patch("django.VERSION", (5, 1, 0, "final", 0)),
    "oldest django": mock.patch("django.VERSION", (5, 2, 0, "final", 0)),
    "extra": mock.patch.object(own.extras, "has", lambda name: False),
    "bad key": variable("CONTEXT_KEY", "xyz"),
    "no role": variable("WEB_DATABASE_URL", ""),
    "second factor": variable("SECOND_FACTOR_ROLES", "operator"),
    "no table": variable("PEOPLE_TABLE", ""),
    "other table": variable("PEOPLE_TABLE", "public.customers"),
}.items():
    own._of_packages.cache_clear()
    with change:
        found[name] = [str(one) for one in checks.run_checks(tags=["urls"])]
imported = sorted({"ninja", "django_tables2", "django_htmx", "fencewatch.dashboard.pages"} & set(sys.modules))
with variable("WEB_DATABASE_URL", ""):
    status = Client(SERVER_NAME="127.0.0.1").get("/ops/").status_code
with variable("WEB_DATABASE_URL", os.environ["SUPERUSER_URL"]):
    client = Client(SERVER_NAME="127.0.0.1", raise_request_exception=False, HTTP_COOKIE=os.environ["COOKIE"])
    refused = client.get("/ops/work/")
print(json.dumps([found, imported, status, [refused.status_code, refused.text]]))
"""
EXPECTED = {
    "nothing": (),
    "sessions": ("E040", "SessionMiddleware"),
    "authentication": ("E041", "AuthenticationMiddleware"),
    "app": ("W042", 'Add "fencewatch" to INSTALLED_APPS'),
    "sign-in page": ("W043", "Set LOGIN_URL"),
    "sign-in page in the dashboard": ("W043", "Set LOGIN_URL"),
    "sign-in elsewhere": (),
    "django": ("W040", "Upgrade Django"),
    "oldest django": (),
    "extra": ("W041", "fencewatch[mount]"),
    "bad key": ("W044", "FENCEWATCH_CONTEXT_KEY", "openssl rand"),
    "no role": ("W045", "FENCEWATCH_WEB_DATABASE_URL", "fencewatch setup"),
    "second factor": ("W047", "FENCEWATCH_SECOND_FACTOR_ROLES"),
    "no table": ("W046", "--people project"),
    "other table": ("W046", "public.customers"),
}


def test_each_gap_is_named_and_an_unsafe_role_is_refused(cluster: Cluster, database: Database, tmp_path: Path) -> None:
    project = make_project(cluster, database, tmp_path)
    output = project.run(
        *("manage.py", "shell", "--verbosity", "0", "-c", CHECK_EACH),
        SUPERUSER_URL=urlsplit(cluster.superuser_url)._replace(path=database.name).geturl(),
        COOKIE=f"sessionid={project.cookies(add_person('ada', None))['sessionid']}",
    )
    found, imported, status, (refused, page) = json.loads(output.partition("\n")[0])
    for name, words in EXPECTED.items():
        assert len(found[name]) == bool(words), (name, found[name])
        assert all(word in found[name][0] for word in words), found[name]
    assert (imported, status) == ([], 503)
    assert "not set: FENCEWATCH_WEB_DATABASE_URL" in output
    assert (refused, "is a superuser" in output.partition("\n")[2]) == (500, True)
    assert "Fencewatch" in page
    assert "Traceback" not in page, "the project has DEBUG on, and its debug page would show the keys"
