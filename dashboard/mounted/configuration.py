"""Loads the mounted dashboard's options and connections, from the environment, fencewatch.env and the FENCEWATCH dict."""

import contextlib
import functools
import importlib.util
from collections.abc import Iterator
from dataclasses import replace
from typing import Any

from django.core.exceptions import ImproperlyConfigured

from fencewatch.workitems.conf import databases, environment, mount
from fencewatch.workitems.conf.mount import Mount
from fencewatch.workitems.features.project import environment_file, unknown_settings

REQUIRED = (
    "FENCEWATCH_WEB_DATABASE_URL",
    "FENCEWATCH_ACCOUNTS_DATABASE_URL",
    "FENCEWATCH_SECRET_KEY",
    "FENCEWATCH_CONTEXT_KEY",
)
_OF_OWN_SIGN_IN = ("FENCEWATCH_SECOND_FACTOR_ROLES", "FENCEWATCH_OIDC_ISSUER", "FENCEWATCH_PASSWORDS")


def read() -> Mount:
    """Return the options, without connections. Raise ImproperlyConfigured for an invalid value, but not a missing one."""
    unknown_settings.warn(with_file=True)
    found = Mount(variables=environment_file.needed_by("pages", environment_file.read()))
    with _applied(found):
        for module in ("work_settings", "page_settings"):  # run anew: the host's producers do not read fencewatch.env
            spec: Any = importlib.util.find_spec(f"fencewatch.workitems.conf.{module}")
            spec.loader.exec_module(fresh := importlib.util.module_from_spec(spec))
            found.options.update({name: value for name, value in vars(fresh).items() if name.isupper()})
    return found


def missing(found: Mount) -> list[str]:
    """Return the names of the required variables that are not set."""
    with _applied(found):
        return [name for name in REQUIRED if not environment.text(name)]


def ignored(found: Mount) -> list[str]:
    """Return the names of the variables that are set, but apply only to the sign-in of `fencewatch web`."""
    with _applied(found):
        return [name for name in _OF_OWN_SIGN_IN if environment.text(name)]


def databases_of(found: Mount) -> dict[str, dict[str, Any]]:
    """Return the settings of the dashboard's connections, on all shards and replicas. Raises ImproperlyConfigured."""
    with _applied(found):
        primaries = databases.with_others(databases.of_pages(pool=found.options["POOL_SIZE"]))
        return primaries | databases.replicas_of(primaries)


@functools.cache
def load() -> Mount:
    """Return the complete configuration. Raise ImproperlyConfigured if a part is missing or invalid."""
    from fencewatch.dashboard.mounted.connections import OwnConnections

    found = read()
    if absent := missing(found) + ["FENCEWATCH_PEOPLE_TABLE"] * (not found.options["PEOPLE_TABLE"]):
        raise ImproperlyConfigured(f"not set: {', '.join(absent)}.")
    return replace(found, connections=OwnConnections(databases_of(found)))


@contextlib.contextmanager
def _applied(found: Mount) -> Iterator[None]:
    token = mount.current.set(found)
    try:
        yield
    finally:
        mount.current.reset(token)
