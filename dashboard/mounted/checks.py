"""System checks for a project that includes `fencewatch.urls`. They import nothing of the extra `mount`.

A gap in the environment is only a warning, so that tests and builds without Fencewatch's secrets keep running.
"""

import functools
from collections.abc import Iterator
from typing import Any
from urllib.parse import urlsplit

import django
from django.apps import apps
from django.conf import settings
from django.contrib.auth import get_user_model
from django.core import checks
from django.core.exceptions import ImproperlyConfigured
from django.http import HttpRequest
from django.shortcuts import resolve_url
from django.urls import NoReverseMatch, URLPattern, get_script_prefix, is_valid_path
from django.utils.module_loading import import_string

from fencewatch.dashboard.mounted import configuration
from fencewatch.workitems.db import stand_in
from fencewatch.workitems.management import extras

_SET_UP = "Run `fencewatch setup --people project --person NAME` in this folder."
_MIDDLEWARE = {
    "fencewatch.E040": "django.contrib.sessions.middleware.SessionMiddleware",
    "fencewatch.E041": "django.contrib.auth.middleware.AuthenticationMiddleware",
}


class CheckedPattern(URLPattern):
    """A URL pattern whose check covers the mounted dashboard. So only a project that mounts it runs these checks."""

    def check(self) -> list[checks.CheckMessage]:
        return [*super().check(), *_of_packages(), *_of_settings(), *_of_variables()]


def require_usable(request: HttpRequest) -> None:
    """Raise ImproperlyConfigured in the host's tests, if a package is missing, or if the request has no user."""
    if stand_in.in_test_database():
        raise ImproperlyConfigured("tests are running, and the dashboard's roles would connect to the real database.")
    if problems := _of_packages():
        raise ImproperlyConfigured(problems[0].msg)
    if not hasattr(request, "session") or not hasattr(request, "user"):
        raise ImproperlyConfigured("MIDDLEWARE needs Django's session and authentication middleware.")


@functools.cache
def _of_packages() -> list[checks.CheckMessage]:
    instead = "Or remove `fencewatch.urls`, and run `fencewatch web`."
    if django.VERSION < extras.OLDEST_DJANGO:
        message = f"the dashboard needs Django 5.2, and this project has {django.get_version()}."
        return [checks.Warning(message, hint=f"Upgrade Django. {instead}", id="fencewatch.W040")]
    if not extras.has("mount"):
        hint = f"Install it from your source of Fencewatch: pip install '/path/to/fencewatch[mount]'. {instead}"
        return [checks.Warning("the dashboard needs the extra `mount`.", hint=hint, id="fencewatch.W041")]
    return []


def _of_settings() -> Iterator[checks.CheckMessage]:
    if not apps.is_installed("fencewatch"):
        message = "`fencewatch` is not in INSTALLED_APPS, so `migrate` does not upgrade the dashboard's tables."
        yield checks.Warning(message, hint='Add "fencewatch" to INSTALLED_APPS.', id="fencewatch.W042")
    for code, path in _MIDDLEWARE.items():
        if not _has_middleware(path):
            message = "the dashboard uses this project's sessions and sign-in."
            yield checks.Error(message, hint=f'Add "{path}" to MIDDLEWARE.', id=code)
    if not _has_sign_in_page():
        yield checks.Warning(
            f"the dashboard sends signed-out users to LOGIN_URL, and {settings.LOGIN_URL} is no page of this project.",
            hint='Set LOGIN_URL to your sign-in page, such as "admin:login".',
            id="fencewatch.W043",
        )


def _has_middleware(path: str) -> bool:
    if not apps.is_installed("django.contrib.auth"):  # its middleware cannot even be imported
        return path in settings.MIDDLEWARE
    wanted = import_string(path)
    return any(isinstance(one, type) and issubclass(one, wanted) for one in map(import_string, settings.MIDDLEWARE))


def _has_sign_in_page() -> bool:
    try:
        url = urlsplit(resolve_url(settings.LOGIN_URL))
    except NoReverseMatch:
        return False
    path = "/" + url.path.removeprefix(get_script_prefix()).lstrip("/")
    matches: Iterator[Any] = filter(None, map(is_valid_path, (path, f"{path}/")))
    return bool(url.netloc) or any("fencewatch_path" not in match.kwargs for match in matches)  # ours takes any path


def _of_variables() -> Iterator[checks.CheckMessage]:
    try:
        found = configuration.read()
        configuration.databases_of(found)
    except ImproperlyConfigured as error:
        yield checks.Warning(f"the dashboard cannot start: {error}", id="fencewatch.W044")
        return
    if ignored := configuration.ignored(found):
        yield checks.Warning(
            f"the mounted dashboard uses this project's sign-in, and ignores {', '.join(ignored)}.",
            hint="Enforce the same in this project. Then remove the variable here, or silence this check.",
            id="fencewatch.W047",
        )
    if absent := configuration.missing(found):
        hint = f"{_SET_UP} It writes them to fencewatch.env. If that file is elsewhere, name it in FENCEWATCH_ENV_FILE."
        yield checks.Warning(f"the dashboard needs {', '.join(absent)}.", hint=hint, id="fencewatch.W045")
    elif apps.is_installed("django.contrib.auth"):
        given, own = found.options["PEOPLE_TABLE"], get_user_model()._meta.db_table
        if given.rpartition(".")[2] != own.replace('"', "").rpartition(".")[2]:
            message = (
                f"the dashboard's users must be those in {own}, but FENCEWATCH_PEOPLE_TABLE is {given or 'not set'}."
            )
            yield checks.Warning(message, hint=_SET_UP, id="fencewatch.W046")
