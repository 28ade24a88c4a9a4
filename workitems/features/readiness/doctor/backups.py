"""The `fencewatch doctor` check that some database role can dump the whole database."""

import shlex

from django.db import connections

from fencewatch.workitems.conf import role_names
from fencewatch.workitems.features.project import backup
from fencewatch.workitems.features.readiness.doctor.findings import Finding, Findings, ask, some


def backups() -> Findings:
    """Report the roles that can take a complete pg_dump, or how to create one. Does not check that dumps are taken."""
    with connections["owner"].cursor() as cursor:
        readers = backup.readers(cursor)
    for reader in readers:
        flag = "" if reader.bypasses_policies else " with --enable-row-security"
        yield from list(faults_of(reader)) or [Finding("ok", f"pg_dump{flag} reads everything as {reader.name}")]
    if readers:
        return
    owners = role_names.apply(backup.OWNERS)
    (others,) = ask(f"SELECT ARRAY(SELECT rolname::text FROM ({owners}) o WHERE NOT rolsuper ORDER BY 1)")  # noqa: S608
    if others:
        yield Finding(
            "note",
            f"pg_dump fails as {some(others)}, since Fencewatch's tables are closed to other roles. Snapshots and dumps"
            " by a superuser work. This creates a role for dumps, or uses one that you name:",
            backup.ALLOW,
        )


def faults_of(reader: backup.Reader) -> Findings:
    """Yield a `fencewatch doctor` result for each reason why a pg_dump by the role `reader` would fail or lack rows."""
    allow = backup.ALLOW.replace("allow backup", f"allow {shlex.quote(reader.name)}")
    theirs = [name for name in reader.filtered if not name.startswith("fencewatch.")]
    if closed := sorted({*reader.closed, *reader.filtered} - {*theirs}):
        yield Finding(
            "WRONG",
            f"{reader.name} cannot read {some(closed)}, so it gets no complete dump. Let their owner grant it, or:",
            allow,
        )
    if theirs:
        yield Finding(
            "WRONG",
            f"row security may hide rows of {some(theirs)} from {reader.name}, and its dump would lack them without an"
            " error. Give that role BYPASSRLS, or for each table:",
            f"CREATE POLICY backup_read ON {theirs[0]} FOR SELECT TO {role_names.of('backup')} USING (true);",
        )
