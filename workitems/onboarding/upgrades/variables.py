"""Format 1 had no fencewatch.env. Its passwords, keys and settings come from the environment."""

import os
import re
from collections.abc import Mapping

import psycopg

from fencewatch.compat import CHECKOUT
from fencewatch.compat.variables import RENAMED
from fencewatch.workitems.onboarding.project import database_setup
from fencewatch.workitems.onboarding.project.database_setup import VARIABLES, CannotSetUp

KEYS = ("FENCEWATCH_SECRET_KEY", "FENCEWATCH_CONTEXT_KEY")
# Without the switches for demo and debugging, a person's token and a superuser's address.
_SETTING = re.compile(
    r"FENCEWATCH_(\w+_(DATABASE_URL|SECONDS)|ALLOWED_HOSTS|AUDIT_KEY_FILE|AUDIT_PUBLISH|BIND|BROKER_URL|CONTEXT_KEY"
    r"|INSECURE_HTTP|JOB_MODULES|LOG_LEVEL|MESSAGES|NOTICES|PAYLOADS|PAYLOADS_ENDPOINT|POOL_SIZE|PROXY_ADDRESSES"
    r"|SCRIPT_NAME|SECRET_KEY|STATIC_ROOT|URL|WEB_PROCESSES|WEB_THREADS)"
)
_LISTS = ("FENCEWATCH_ALLOWED_HOSTS", "FENCEWATCH_JOB_MODULES", "FENCEWATCH_PROXY_ADDRESSES")


def of_environment(*, in_project: bool) -> dict[str, str]:
    """Format 1's variables in the environment, under today's names. Another project has a DATABASE_URL of its own."""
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
    """The variables to keep, and the passwords that have to be set, by role.

    The environment comes before the file, but an address counts only if its role can sign in. The file is there after
    `setup --print`, and after a set-up of format 2 that failed and may have set new passwords.
    Raises: CannotSetUp if an address or a key is missing, unless it may be replaced.
    """
    variables = {**file, **environment}
    sources = [
        database_setup.addresses(place, database_setup.passwords(known), known=known) for known in (environment, file)
    ]
    new_passwords, faults = {}, [f"{key} is not set" for key in KEYS if key not in variables]
    for role, name in VARIABLES.items():
        given = [source[name] for source, known in zip(sources, (environment, file), strict=True) if name in known]
        if working := next(filter(_signs_in, given), None):
            variables[name] = working
            continue
        variables[name] = given[0] if given else sources[0][name]
        new_passwords[role] = database_setup.passwords(variables)[role]
        faults.append(f"{_both_names(name)} {'does not sign in' if given else 'is not set'}")
    if faults and not may_replace:
        raise CannotSetUp(
            "the upgrade keeps the passwords and keys of format 1, and takes them from the environment:\n"
            + "".join(f"  {fault}\n" for fault in faults)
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
