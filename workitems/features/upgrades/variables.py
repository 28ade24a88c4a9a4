"""Collects the passwords, keys and settings of a first-release installation, which kept them in its environment."""

import os
import re
from collections.abc import Mapping

import psycopg

from fencewatch.compat import CHECKOUT
from fencewatch.compat.variables import RENAMED
from fencewatch.workitems.features.project import database_setup
from fencewatch.workitems.features.project.database_setup import VARIABLES, CannotSetUp

KEYS = ("FENCEWATCH_SECRET_KEY", "FENCEWATCH_CONTEXT_KEY")
# The settings to keep. Omits the demo and debug switches, personal tokens and a superuser's DSN.
_SETTING = re.compile(
    r"FENCEWATCH_(\w+_(DATABASE_URL|SECONDS)|ALLOWED_HOSTS|AUDIT_KEY_FILE|AUDIT_PUBLISH|BIND|BROKER_URL|CONTEXT_KEY"
    r"|INSECURE_HTTP|JOB_MODULES|LOG_LEVEL|MESSAGES|NOTICES|PAYLOADS|PAYLOADS_ENDPOINT|POOL_SIZE|PROXY_ADDRESSES"
    r"|SCRIPT_NAME|SECRET_KEY|STATIC_ROOT|URL|WEB_PROCESSES|WEB_THREADS)"
)
_LISTS = ("FENCEWATCH_ALLOWED_HOSTS", "FENCEWATCH_JOB_MODULES", "FENCEWATCH_PROXY_ADDRESSES")


def of_environment(*, in_project: bool) -> dict[str, str]:
    """Return the first release's environment variables under today's names. With `in_project`, skip DATABASE_URL."""
    in_checkout = not in_project and CHECKOUT is not None
    renamed = {new: os.environ.get(old, "") for old, new in RENAMED.items() if in_checkout or old != "DATABASE_URL"}
    named = {name: value for name, value in os.environ.items() if _SETTING.fullmatch(name)}
    return {
        name: "".join(value.split()) if name in _LISTS else value.strip()
        for name, value in (*renamed.items(), *named.items())
        if value.strip()
    }


def inherit(
    environment: Mapping[str, str], file: Mapping[str, str], *, place: Mapping[str, str], may_replace: bool
) -> tuple[dict[str, str], dict[str, str]]:
    """Return the variables that an upgrade from the first release keeps, and a password for each role that needs one.

    `environment` takes precedence over `file`, the content of fencewatch.env, but a DSN is used only if it can log in
    to the database `place`. (The file exists after `setup --print`, or after a failed set-up that may have changed
    passwords.) A missing DSN or secret key raises CannotSetUp, unless `may_replace` allows new ones.
    """
    variables = {**file, **environment}
    sources = [
        database_setup.addresses(place, database_setup.passwords(known), known=known) for known in (environment, file)
    ]
    new_passwords, problems = {}, [f"{key} is not set" for key in KEYS if key not in variables]
    for role, name in VARIABLES.items():
        given = [source[name] for source, known in zip(sources, (environment, file), strict=True) if name in known]
        if working := next(filter(_signs_in, given), None):
            variables[name] = working
            continue
        variables[name] = given[0] if given else sources[0][name]
        new_passwords[role] = database_setup.passwords(variables)[role]
        problems.append(f"{_both_names(name)} {'does not sign in' if given else 'is not set'}")
    if problems and not may_replace:
        raise CannotSetUp(
            "the upgrade keeps the passwords and keys of format 1, and takes them from the environment:\n"
            + "".join(f"  {problem}\n" for problem in problems)
            + "Set these variables as the processes of format 1 have them. If one is lost or was never used, repeat"
            " this with --new-passwords, which replaces only these. Nothing was changed."
        )
    return variables, new_passwords


def _both_names(name: str) -> str:
    (former,) = (old for old, new in RENAMED.items() if new == name)
    return f"{name} (format 1: {former}{', which is read only in a checkout' if former == 'DATABASE_URL' else ''})"


def _signs_in(address: str) -> bool:
    try:
        database_setup.connect(address).close()
    except psycopg.OperationalError:
        return False
    return True
