"""Keeps the passwords of the application's database out of a backup, and gets them back for a restore."""

import os
import re
import sys
from collections.abc import Collection, Mapping
from urllib.parse import quote

from fencewatch.dashboard.people.prompts import ask_secret
from fencewatch.workitems.mirror.table.connection import parse_url
from fencewatch.workitems.mirror.table.database_name import name_of
from fencewatch.workitems.mirror.table.url_syntax import SECRETS, as_url

# A password of any role: in a PostgreSQL URL of any client, as a parameter, or in a variable such as PGPASSWORD.
_ANY_PASSWORD = re.compile(r"(postg|pg|psql|ecto|timescale)[\w+-]*://[^\s/:]*:\S+@|password\s*=", re.IGNORECASE)


def taken_from(url: str) -> tuple[str, dict[str, str]]:
    """Return a database URL without its secrets, and those secrets by libpq's names."""
    address = parse_url(url)
    secrets = {name: value for name, value in address.items() if name in SECRETS and value}
    return as_url({name: value for name, value in address.items() if name not in SECRETS}), secrets


def is_in(line: str, secrets: Collection[str]) -> bool:
    """Return whether a line of fencewatch.env has one of the `secrets`, or seems to have another database password."""
    spellings = {spelling for secret in secrets for spelling in (secret, quote(secret, safe=""))}
    has_secret = any(re.search(rf"(?<!\w){re.escape(spelling)}(?!\w)", line) for spelling in spellings)
    return has_secret or bool(_ANY_PASSWORD.search(line))


def ask_for(names: Collection[str], url: str, *, administrator: Mapping[str, str] | None) -> dict[str, str]:
    """Return those of the secrets `names` of `url` that PGPASSWORD or the user at a terminal gives.

    PGPASSWORD belongs to the `administrator` of the restore, unless that one's URL has a password.
    """
    given = {}
    if "password" in names and (administrator is None or "password" in administrator):
        given["password"] = os.environ.get("PGPASSWORD", "")
    for name in names:
        if not given.get(name) and sys.stdin is not None and sys.stdin.isatty():
            database = name_of(parse_url(url))
            given[name] = ask_secret(f"The {name} for your application's database, {database} (Enter skips it): ")
    return {name: value for name, value in given.items() if value}


def how_to_add(names: Collection[str]) -> str:
    """Return what to do about the secrets `names`, which a restore did not get."""
    if set(names) == {"password"}:
        return "the password of your application's database is missing. Start once with: PGPASSWORD=… fencewatch attach"
    return f"the URL of your application's database lacks its {' and '.join(names)}. Give `fencewatch attach` a full --url."
