"""Generator of the SQL script that creates the database roles, with their passwords as SCRAM hashes."""

import base64
import hashlib
import hmac
import re
import secrets
from collections.abc import Mapping

from fencewatch.workitems.conf import role_names
from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.guards import sql

# For each role in roles.sql, the Django alias whose settings hold its password.
ALIASES = {
    "migrator": "owner",
    "web": DASHBOARD,
    "accounts": "accounts",
    "worker": "worker",
    "reconciler": "reconciler",
    "keeper": "keeper",
    "intake": "intake",
}
ITERATIONS = 4096  # PostgreSQL's own default


def verifier(password: str, *, iterations: int = ITERATIONS, salt: bytes | None = None) -> str:
    """Return the SCRAM verifier (RFC 5803) of a password, so that no script or log contains the password itself.

    Raises: ValueError unless the password is printable ASCII. Clients would normalise other characters (RFC 4013).
    """
    if not re.fullmatch(r"[!-~]{1,200}", password):
        raise ValueError("A role's password must be 1 to 200 printable ASCII characters without spaces.")
    salt = salt or secrets.token_bytes(16)
    salted = hashlib.pbkdf2_hmac("sha256", password.encode(), salt, iterations)
    stored = hashlib.sha256(hmac.digest(salted, b"Client Key", "sha256")).digest()
    server = hmac.digest(salted, b"Server Key", "sha256")
    coded = [base64.b64encode(part).decode() for part in (salt, stored, server)]
    return f"SCRAM-SHA-256${iterations}:{coded[0]}${coded[1]}:{coded[2]}"


def script(*, passwords: Mapping[str, str | None], iterations: int = ITERATIONS) -> str:
    """Return SQL that creates the database roles and sets `passwords`. Roles not listed there keep their password."""

    def fill(found: re.Match[str]) -> str:
        password = passwords.get(found[2])
        if not password:
            return f"-- {role_names.of(found[2])} keeps its password: none was given"
        return f"{found[1]}'{verifier(password, iterations=iterations)}';"

    text = role_names.apply(sql("db/guards/roles.sql"))
    return re.sub(r"(ALTER ROLE \w+ PASSWORD )'\{\{(\w+)_password\}\}';", fill, text)


def without_passwords(text: str) -> str:
    """Return `text`, an SQL script that creates the database roles, without the statements that set passwords."""
    return re.sub(r"^ALTER ROLE \w+ PASSWORD '.*';$", "", text, flags=re.MULTILINE)
