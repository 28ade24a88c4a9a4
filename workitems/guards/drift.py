"""Drift: whether the database still has the rules of this version. It compares the live catalog with manifest.txt."""

from dataclasses import dataclass

from django.db import connections, transaction

from fencewatch.workitems.guards import HERE, sql

MANIFEST = HERE / "manifest.txt"
SEPARATOR = " :: "
HEAD = """\
# The catalog of a fresh database on PostgreSQL {server}
# Written by `fencewatch drift --write`. Its difference shows which rules a change moves: read it before you commit it.
"""


@dataclass(frozen=True, kw_only=True)
class Difference:
    """One object that differs from the repository. `live` or `wanted` is None if it is missing there."""

    object: str
    live: str | None
    wanted: str | None

    @property
    def sentence(self) -> str:
        """The difference, for a person who knows the database but not this project."""
        if self.live is None:
            return f"{self.object}: missing. The repository says: {self.wanted}"
        if self.wanted is None:
            return f"{self.object}: nothing of the repository's. The database says: {self.live}"
        return f"{self.object}: changed. The database says: {self.live}. The repository says: {self.wanted}"


@dataclass(frozen=True, kw_only=True)
class Manifest:
    """What the catalog of a fresh database says about each object, and the major version of its server."""

    server: int
    objects: dict[str, str]

    @property
    def text(self) -> str:
        """The text of the manifest's file."""
        return HEAD.format(server=self.server) + "".join(
            f"{name}{SEPARATOR}{detail}\n" for name, detail in sorted(self.objects.items())
        )


def manifest() -> Manifest:
    """The manifest of this version."""
    head, *lines = MANIFEST.read_text(encoding="utf-8").splitlines()
    parts = (line.partition(SEPARATOR) for line in lines if not line.startswith("#"))
    return Manifest(server=int(head.rpartition(" ")[2]), objects={name: detail for name, _, detail in parts})


def live(*, using: str = "owner") -> Manifest:
    """What the catalog of this database says. This reads only system tables, so it locks nothing."""
    with transaction.atomic(using=using), connections[using].cursor() as cursor:
        # What expressions are worded by, whatever the role's own settings are.
        cursor.execute("SET LOCAL search_path = fencewatch; SET LOCAL timezone = 'UTC'")
        cursor.execute(sql("guards/catalog.sql"), {})
        found = dict(cursor.fetchall())
        cursor.execute("SHOW server_version_num")
        return Manifest(server=int(cursor.fetchone()[0]) // 10_000, objects=found)


def differences(*, using: str = "owner") -> tuple[Difference, ...]:
    """Every object of this database that differs from the manifest, by name.

    The columns, indexes, views and rights that came with an adopted table are no differences.
    """
    wanted = manifest().objects
    with transaction.atomic(using=using), connections[using].cursor() as cursor:
        found = live(using=using).objects
        cursor.execute(sql("guards/adopted_objects.sql"))  # with the same search path
        for name in {name for (name,) in cursor.fetchall()} - wanted.keys():
            found.pop(name, None)
    return tuple(
        Difference(object=name, live=found.get(name), wanted=wanted.get(name))
        for name in sorted(found.keys() | wanted.keys())
        if found.get(name) != wanted.get(name)
    )
