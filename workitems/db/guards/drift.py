"""Schema drift detection, which compares the live catalog with manifest.txt, the list of expected database objects."""

import re
from dataclasses import dataclass
from typing import Any

from django.db import connections, transaction

from fencewatch.workitems.conf import role_names
from fencewatch.workitems.db.guards import PACKAGE, backup, execute_script, sql

MANIFEST = PACKAGE / "db/guards/manifest.txt"
SEPARATOR = " :: "
HEAD = """\
# The catalog of a fresh database on PostgreSQL {server}
# Written by `fencewatch drift --write`. Its difference shows which rules a change moves: read it before you commit it.
"""
# The parts of db/guards/roles.sql that need a superuser.
_OF_SERVER = (
    "rights of fencewatch_owner on what the server brings",
    "rights of fencewatch_actions on what the server brings",
)
_NOT_IN_MIRROR = re.compile(
    r"trigger (?!never_truncated|count_|note_retrying)\w+ on work_item"
    r"|constraint (tenant_id_bounded|tenant_label_is_not_the_id) on tenant"
    r"|constraint (state_known|claimed_iff_leased|queued_has_attempts_left|\w+_not_negative) on work_item"
)
_IN_MIRROR = (
    *(f"trigger {name} on work_item" for name in ("guard_verb", "guard_write", "record_changed", "require_sent")),
    *(f"trigger {name} on work_item" for name in ("guard_delete", "bury_row", "note_job_types", "note_new_job_type")),
    "constraint require_sent on work_item",
)
_OF_LOG = re.compile(r"setting (log_\w+) of fencewatch\w+")
_HAS_PLAIN_ADMINISTRATOR = """
SELECT EXISTS (SELECT FROM pg_auth_members m JOIN pg_roles r ON r.oid = m.member
                WHERE m.roleid = 'fencewatch_owner'::regrole AND m.admin_option AND NOT r.rolsuper)
"""
OPEN_TO_ALL = (
    "no superuser made the roles, so any role can take advisory locks, and fill the disk with temporary files"
    " unless the server sets temp_file_limit. Tenants stay isolated, but any SQL session can block all others."
)


@dataclass(frozen=True, kw_only=True)
class Difference:
    """A database object that differs from the expected schema. `live` or `wanted` is None if that side lacks it."""

    object: str
    live: str | None
    wanted: str | None

    @property
    def sentence(self) -> str:
        """A sentence that tells a DBA how this database object differs from the expected schema."""
        if self.live is None:
            return f"{self.object}: missing. The repository says: {self.wanted}"
        if self.wanted is None:
            return f"{self.object}: not in the repository. The database says: {self.live}"
        return f"{self.object}: changed. The database says: {self.live}. The repository says: {self.wanted}"


@dataclass(frozen=True, kw_only=True)
class Manifest:
    """A description of every object in a database's catalog, plus the server's major version."""

    server: int
    objects: dict[str, str]

    @property
    def text(self) -> str:
        """The description of the database's objects as text, one line each, as stored in manifest.txt."""
        return HEAD.format(server=self.server) + "".join(
            f"{name}{SEPARATOR}{detail}\n" for name, detail in sorted(self.objects.items())
        )


def manifest() -> Manifest:
    """Load the database objects that this version of Fencewatch expects, from manifest.txt."""
    head, *lines = role_names.apply(MANIFEST.read_text(encoding="utf-8")).splitlines()
    parts = (line.partition(SEPARATOR) for line in lines if not line.startswith("#"))
    return Manifest(server=int(head.rpartition(" ")[2]), objects={name: detail for name, _, detail in parts})


def live(*, using: str = "owner") -> Manifest:
    """Describe the live database's catalog. This reads only system tables, so it locks no Fencewatch table."""
    with transaction.atomic(using=using), connections[using].cursor() as cursor:
        # These settings affect how PostgreSQL prints expressions, so override the role's own values.
        cursor.execute("SET LOCAL search_path = fencewatch; SET LOCAL timezone = 'UTC'")
        cursor.execute(role_names.apply(sql("db/guards/catalog.sql")), {"prefix": role_names.prefix()})
        found = dict(cursor.fetchall())
        cursor.execute("SHOW server_version_num")
        return Manifest(server=int(cursor.fetchone()[0]) // 10_000, objects=found)


def differences(*, using: str = "owner") -> tuple[Difference, ...]:
    """Return every object of this database that differs from the expected schema (manifest.txt), sorted by name."""
    return compare(using=using)[0]


def compare(*, using: str = "owner") -> tuple[tuple[Difference, ...], list[str]]:
    """Return the database's differences from the expected schema (manifest.txt), and a list of warnings.

    A missing protection that only a superuser can install is a warning, not a difference. Objects that belong to an
    adopted table or to the backup role are ignored.
    """
    wanted = manifest().objects
    with transaction.atomic(using=using), connections[using].cursor() as cursor:
        found = live(using=using).objects
        adopted = execute_script(cursor, sql("db/guards/adopted_objects.sql"))  # with the same search path
        for name in {name for (name,) in adopted} - wanted.keys():
            found.pop(name, None)
        found = {name: detail for name, detail in found.items() if not backup.is_expected(name, detail)}
        _excuse_mirror(cursor, found, wanted)
        weaker = _excuse_superuser_objects(cursor, found, wanted)
    differing = tuple(
        Difference(object=name, live=found.get(name), wanted=wanted.get(name))
        for name in sorted(found.keys() | wanted.keys())
        if found.get(name) != wanted.get(name)
    )
    return differing, weaker


def _excuse_mirror(cursor: Any, found: dict[str, str], wanted: dict[str, str]) -> None:
    """If the work table is a mirror, change `wanted` to what fencewatch.guard_mirror makes (mirror/writing/guard.sql)."""
    if "function is_attached()" not in found:
        return
    cursor.execute("SELECT fencewatch.is_attached()")
    if cursor.fetchone()[0]:
        for name in [name for name in wanted if _NOT_IN_MIRROR.fullmatch(name)]:
            del wanted[name]
        wanted |= {name: found.get(name, "a trigger of the mirror") for name in _IN_MIRROR}


def _excuse_superuser_objects(cursor: Any, found: dict[str, str], wanted: dict[str, str]) -> list[str]:
    """Return warnings about missing protections that need a superuser, if the roles were set up without one.

    `wanted` holds the expected database objects and `found` the actual ones. Each such protection is added to `found`,
    so that its absence is not also reported as a difference from the expected schema.
    """
    of_superuser = [role_names.apply(name) for name in _OF_SERVER]
    if any("()" in found.get(name, "") for name in of_superuser):
        return []
    of_log = {name: match[1] for name in wanted if (match := _OF_LOG.fullmatch(name))}
    unset = {name: setting for name, setting in of_log.items() if name not in found}
    cursor.execute(role_names.apply(_HAS_PLAIN_ADMINISTRATOR))
    if not (unset or cursor.fetchone()[0]):  # a superuser created the roles, so anything missing is real drift
        return []
    found |= {name: wanted[name] for name in (*of_superuser, *unset)}
    cursor.execute("SELECT name, boot_val, setting, source FROM pg_settings WHERE name = ANY (%s)", [[*unset.values()]])
    of_server = {name: default if "user" in source else value for name, default, value, source in cursor.fetchall()}
    to_set = sorted(
        {f"{setting} = {wanted[name]}" for name, setting in unset.items() if of_server[setting] != wanted[name]}
    )
    in_log = f"the server's log may quote identifiers and payloads. Set in your service: {', '.join(to_set)}."
    return [OPEN_TO_ALL, *([in_log] if to_set else [])]
