"""Predicts whether Fencewatch's roles can sign in at their URLs, before a role is created or a password is set.

PostgreSQL asks for a password even if the role does not exist, and names the method that failed. So "password
authentication failed" proves that pg_hba.conf will accept the role once it has the password of its URL.
"""

import re
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass

import psycopg
from psycopg.conninfo import conninfo_to_dict

from fencewatch.workitems.conf import role_names
from fencewatch.workitems.db import poolers
from fencewatch.workitems.features.project import database_setup
from fencewatch.workitems.features.project.database_setup import VARIABLES, CannotSetUp

_MAY_USE_A_POOLER = ("web", "accounts", "intake")
_USED_BY_SET_UP = ("migrator", "accounts")
# Refusals of a role that no password mends. The server may speak another language, in which the names stay the same.
_OTHER_CAUSE = re.compile(r"pg_hba|Peer|Ident|LDAP|PAM|RADIUS|GSS|SSPI|certificate|not permitted to log in|too many")
_NEEDS_CONNECT = "permission denied for database"  # the password is right, and the roles script grants the rest


@dataclass(frozen=True, kw_only=True)
class Forecast:
    """The login roles that need the password of their URL, and whether the role fencewatch_migrator signs in now."""

    need_passwords: list[str]
    owner_signs_in: bool


def address(connection: Mapping[str, object]) -> tuple[str, str]:
    """Return the host and port of libpq parameters, for comparing them."""
    return str(connection.get("host") or ""), str(connection.get("port") or 5432)


def forecast(
    variables: Mapping[str, str], *, servers: Collection[tuple[str, str]], warn: Callable[[str], None]
) -> Forecast:
    """Try the URL of each role in `variables`. Raise CannotSetUp for one that the right password would not mend.

    `servers` holds the addresses that are known to lead to the server on which passwords will be set. If an
    installation works, a role that somebody has shut out and that set-up does not use only gets a warning.
    """
    need_passwords, owner_signs_in = [], False
    for role, variable in VARIABLES.items():  # the migrator comes first
        url = variables[variable]
        if role not in _MAY_USE_A_POOLER and poolers.is_pooler(url):
            raise CannotSetUp(f"{poolers.advice(variable)} Nothing was changed.")
        try:
            database_setup.connect(url).close()
            owner_signs_in |= role == "migrator"
        except psycopg.OperationalError as error:
            given = conninfo_to_dict(url)
            if _NEEDS_CONNECT in str(error):
                continue
            if _is_about_password(error, role_names.of(role)):
                if address(given) in servers or owner_signs_in:
                    need_passwords.append(role)
                    continue
                raise CannotSetUp(
                    f"{variable} does not sign in at {':'.join(address(given))}, which may be another server than the"
                    " one to set up. Correct the URL, or use its host and port in --admin-url. Nothing was changed."
                ) from None
            if not owner_signs_in or role in _USED_BY_SET_UP:
                raise CannotSetUp(f"{_explain(variable, error, servers)} Nothing was changed.") from None
            warn(f"  note: {_explain(variable, error, servers)}")
    return Forecast(need_passwords=need_passwords, owner_signs_in=owner_signs_in)


def _is_about_password(error: Exception, role: str) -> bool:
    """Return whether PostgreSQL refused the role's password, or trusts the role but does not know it yet."""
    answers = str(error).splitlines()  # one with TLS and one without
    return not poolers.has_refused(error) and any(role in one and not _OTHER_CAUSE.search(one) for one in answers)


def _explain(variable: str, error: Exception, servers: Collection[tuple[str, str]]) -> str:
    answers = re.findall(r"(?:FATAL|ERROR): +(.*)", str(error))
    answer = answers[0] if answers else str(error).partition("\n")[0].removeprefix("connection failed: ")
    if poolers.has_refused(error):
        fix = "A pooler such as PgBouncer refuses the role. Add it to auth_file, or use PostgreSQL's own host and port."
    elif "pg_hba.conf" in answer or ("authentication" in answer and not answer.startswith("password")):
        fix = f"Let pg_hba.conf accept passwords of the roles {role_names.prefix()}_* (scram-sha-256)."
    elif answers:
        fix = "Correct the URL or the role."
    else:
        fix = f"If the database is now at {' or '.join(sorted(map(':'.join, servers)))}, correct the URL."
    return f"{variable} cannot sign in: {answer.rstrip('.')}. {fix}"
