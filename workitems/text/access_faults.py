"""Why an action cannot reach the team's table. These texts name no role and no host, so anybody may read them."""

from typing import NamedTuple


class Reason(NamedTuple):
    """A kind of fault in words. `signs` are parts of the messages by which PostgreSQL or PgBouncer reports it."""

    cause: str
    next_step: str
    signs: tuple[str, ...] = ()


# The first that fits counts: libpq may try with and without TLS, and pg_hba.conf often rejects one of the two.
REASONS = {
    "password_refused": Reason(
        "The table's server refuses the password: it has changed or expired, or its role is gone.",
        "Restart Fencewatch with the current password in PGPASSWORD, or extend the role's VALID UNTIL.",
        ("password authentication failed", "SASL authentication failed", "no password supplied"),
    ),
    "login_disabled": Reason(
        "The role may not log in to the table's server.",
        "Allow it with ALTER ROLE … LOGIN.",
        ("is not permitted to log in",),
    ),
    "connect_denied": Reason(
        "The role may not connect to the table's database.",
        "Allow it with GRANT CONNECT ON DATABASE.",
        ("permission denied for database",),
    ),
    "connection_limit": Reason(
        "The table's server has no free connection for an action.",
        "Raise the connection limit of the role, the database, the server or its pooler.",
        (
            "too many connections",
            "too many clients",
            "connection slots are reserved",
            "no more connections allowed",
            "a pooler that is full",
        ),
    ),
    "host_refused": Reason(
        "The table's server rejects this host by its pg_hba.conf.",
        "Allow each host of Fencewatch there, and reload the server.",
        ("pg_hba.conf",),
    ),
    "unreachable": Reason(
        "A new connection to the table's database fails.",
        "Check the server, the network and the URL. `fencewatch doctor` has the error.",
    ),
    "read_only": Reason(
        "Fencewatch may not write to the table.",
        "Run `fencewatch doctor`, which names the privilege, policy or setting that is missing.",
    ),
    "unknown_schema": Reason(
        "The queue has migrated to a schema that this release of Fencewatch does not know.",
        "Upgrade Fencewatch, or run `fencewatch doctor`, which names the schema and the command that allows actions.",
    ),
    "other_url": Reason(
        "A process's URL leads to another database than the keeper's.",
        "Give each host the same FENCEWATCH_ATTACHED_DATABASE_URL, and restart it.",
    ),
}


class Fault(NamedTuple):
    """A code of `REASONS`, with the error itself and the process that met it. Those two may name roles and hosts."""

    code: str
    detail: str
    process: str = ""

    @property
    def reason(self) -> Reason:
        """The cause and the next step."""
        return REASONS.get(self.code, REASONS["unreachable"])


def code_of(error: Exception) -> str:
    """Return the code for a failed connection. It goes by the English message, because libpq gives no SQLSTATE."""
    found = (code for code, reason in REASONS.items() if any(sign in str(error) for sign in reason.signs))
    return next(found, "unreachable")
