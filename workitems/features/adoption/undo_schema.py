"""The removal of the schema fencewatch by `adopt --undo`, after all its data is saved in a ZIP file.

While the schema exists, pg_dump fails under the team's own roles. They could dump it only if they were allowed to read
its keys and sessions, and if its tables had no row security.

The file is an export of the whole audit log, which audit/check_audit.py verifies, and also has each table as CSV.
"""

import datetime
import hashlib
import json
import os
import zipfile
from collections.abc import Iterable, Iterator
from itertools import batched
from pathlib import Path
from typing import IO, Any

from django.db import connections, transaction

from fencewatch.workitems.conf import role_names
from fencewatch.workitems.db.guards import PACKAGE, execute_script, locks
from fencewatch.workitems.features.adoption import undo_checks
from fencewatch.workitems.features.adoption.inspection import CannotAdopt, quoted
from fencewatch.workitems.features.adoption.locks import Say
from fencewatch.workitems.features.audit import exports, proofs, seals

FILES = "fencewatch-undo-*.zip"
CHECKER = "check_audit.py"
_AT_A_TIME = 500  # audit entries

_TABLES = """
SELECT relname, relispartition FROM pg_class
 WHERE relnamespace = 'fencewatch'::regnamespace AND relkind IN ('r', 'p')
 ORDER BY relname
"""
# What DROP SCHEMA ... CASCADE would take from others: objects elsewhere that need one in the schema, and their own
# objects in it. What belongs to an adopted table, or needs it, leaves the schema with that table.
_THEIRS = """
WITH adopted (oid) AS (
    SELECT to_regclass('fencewatch.work_item') WHERE %(is_moved)s),
leaving (classid, objid) AS (
    SELECT 'pg_class'::regclass::oid, oid::oid FROM adopted
    UNION ALL
    SELECT d.classid, d.objid FROM adopted a
      JOIN pg_depend d ON d.refclassid = 'pg_class'::regclass AND d.refobjid = a.oid AND d.deptype IN ('a', 'i')
    UNION ALL
    SELECT 'pg_class'::regclass, x.indexrelid FROM adopted a JOIN pg_index x ON x.indrelid = a.oid),
theirs (classid, objid) AS (
    SELECT d.classid, d.objid
      FROM pg_depend d
     WHERE CASE WHEN d.deptype = 'n' AND (d.refclassid, d.refobjid) NOT IN (TABLE leaving)
                THEN (pg_identify_object(d.refclassid, d.refobjid, 0)).schema = 'fencewatch'
                     AND coalesce((pg_identify_object(d.classid, d.objid, 0)).schema,
                                  (pg_identify_object_as_address(d.classid, d.objid, 0)).object_names[1])
                         <> 'fencewatch' END
    UNION
    SELECT d.classid, d.objid
      FROM pg_depend d
      LEFT JOIN pg_shdepend o ON (o.classid, o.objid, o.deptype) = (d.classid, d.objid, 'o')
                             AND o.dbid = (SELECT oid FROM pg_database WHERE datname = current_database())
     WHERE d.refclassid = 'pg_namespace'::regclass AND d.refobjid = to_regnamespace('fencewatch') AND d.deptype = 'n'
       AND coalesce(pg_get_userbyid(o.refobjid), '') !~ '^fencewatch_')
SELECT DISTINCT CASE WHEN r.rulename = '_RETURN' THEN pg_describe_object('pg_class'::regclass, r.ev_class, 0)
                     ELSE pg_describe_object(t.classid, t.objid, 0) END
  FROM theirs t
  LEFT JOIN pg_rewrite r ON t.classid = 'pg_rewrite'::regclass AND r.oid = t.objid
 ORDER BY 1
"""


def newest_file(folder: Path) -> Path | None:
    """Return the file that the latest `adopt --undo` in `folder` has saved, or None."""
    return max(folder.glob(FILES), default=None)


def obstacles(cursor: Any, folder: Path, *, is_moved: bool) -> list[str]:
    """Return a message for each reason why the schema cannot be saved in `folder` and dropped without a loss.

    `is_moved` says that fencewatch.work_item is still the adopted table.
    """
    cursor.execute(role_names.apply(_THEIRS), {"is_moved": is_moved})
    reasons = [
        f"The {what} would be dropped with the schema fencewatch: move it, or drop it yourself."
        for (what,) in cursor.fetchall()
    ]
    if not os.access(folder, os.W_OK | os.X_OK):
        reasons.append(f"The audit log cannot be saved in {folder}: make that folder writable.")
    return reasons


def save_and_drop(*, folder: Path, at: datetime.datetime, using: str, say: Say) -> None:
    """Save the schema's data in a file in `folder`, named after the time `at`, and drop the schema. Raises CannotAdopt.

    The tables stay locked from the first read to the drop, so the file lacks no write.
    """
    file = folder / FILES.replace("*", f"{at.astimezone(datetime.UTC):%Y%m%dT%H%M%S.%fZ}")

    def attempt() -> None:
        with transaction.atomic(using=using), connections[using].cursor() as cursor:
            cursor.execute("SET LOCAL search_path = pg_catalog; SET LOCAL lock_timeout = '300ms'")
            cursor.execute("SET LOCAL statement_timeout = 0; SET LOCAL idle_in_transaction_session_timeout = 0")
            tables = cursor.execute(_TABLES).fetchall()
            for name, _ in tables:  # this takes the locks too
                execute_script(cursor, f"ALTER TABLE fencewatch.{quoted(name)} DISABLE ROW LEVEL SECURITY")
            execute_script(cursor, "GRANT SELECT ON ALL TABLES IN SCHEMA fencewatch TO fencewatch_owner")
            if reasons := undo_checks.legal_holds(cursor) + obstacles(cursor, folder, is_moved=False):
                raise CannotAdopt("\n".join(["The table is back, and its programs go on.", *reasons]))
            _save(file, cursor, [name for name, is_partition in tables if not is_partition], using=using)
            cursor.execute("DROP SCHEMA fencewatch CASCADE")

    while "keeper" in connections.settings and seals.seal():
        pass
    locks.retrying(attempt, using=using)
    say(f"The audit log and Fencewatch's other tables are saved in {file}. Keep it private: it contains keys.")


def _save(file: Path, cursor: Any, tables: list[str], *, using: str) -> None:
    """Write the ZIP file. On return it is on the disk, and only its owner can read it."""
    partial = file.with_suffix(".part")
    try:
        with os.fdopen(os.open(partial, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as opened:
            _write_zip(opened, cursor, tables, using=using)
            opened.flush()
            os.fsync(opened.fileno())
        partial.replace(file)
        directory = os.open(file.parent, os.O_RDONLY)
        try:
            os.fsync(directory)
        finally:
            os.close(directory)
    except OSError as error:
        raise CannotAdopt(
            f"The table is back, and its programs go on. The schema fencewatch stays, because {file} cannot be written:"
            f" {error.strerror}. Correct that, and run this command again."
        ) from None
    finally:
        partial.unlink(missing_ok=True)


def _write_zip(opened: IO[bytes], cursor: Any, tables: list[str], *, using: str) -> None:
    rows, previous, note = cursor.execute(
        "SELECT (SELECT count(*) FROM fencewatch.audit_leaf),"
        "       (SELECT encode(previous, 'hex') FROM fencewatch.audit_seal ORDER BY seal_id LIMIT 1),"
        "       (SELECT note FROM fencewatch.audit_publication ORDER BY seal_id DESC LIMIT 1)"
    ).fetchone()
    members = {
        "entries.jsonl": _entries(cursor, using=using),
        "seals.jsonl": _seals(cursor),
        **{f"tables/{name}.csv": _csv(cursor, name) for name in tables},
    }
    with zipfile.ZipFile(opened, "w", zipfile.ZIP_DEFLATED) as archive:
        manifest = {
            "format": exports.MANIFEST,
            "reason": "fencewatch adopt --undo",
            "tenants": "every",
            "rows": rows,
            "files": {name: _add(archive, name, parts) for name, parts in members.items()},
            "previous": previous or bytes(32).hex(),
            "note": note,
            "restores": proofs.restores(using=using),
            "check": f"python3 {CHECKER} THIS.zip --key PUBLIC-LINE",
        }
        archive.writestr("manifest.json", json.dumps(manifest, indent=1, ensure_ascii=False) + "\n")
        archive.writestr(CHECKER, (PACKAGE / "audit" / CHECKER).read_bytes())


def _add(archive: zipfile.ZipFile, name: str, parts: Iterable[bytes]) -> dict[str, Any]:
    """Stream one member into the ZIP file, and return its line of the manifest."""
    digest, size = hashlib.sha256(), 0
    with archive.open(name, "w", force_zip64=True) as member:
        for part in parts:
            digest.update(part)
            size += member.write(part)
    return {"sha256": digest.hexdigest(), "bytes": size}


def _stream(cursor: Any, query: str) -> Iterator[tuple[Any, ...]]:
    with cursor.connection.cursor(name="saved") as rows:
        yield from rows.execute(query)


def _entries(cursor: Any, *, using: str) -> Iterator[bytes]:
    for chunk in batched(_stream(cursor, "SELECT entry_id FROM fencewatch.audit_leaf ORDER BY 1"), _AT_A_TIME):
        yield exports.as_jsonl(proofs.sealed([entry_id for (entry_id,) in chunk], using=using)).encode()


def _seals(cursor: Any) -> Iterator[bytes]:
    query = "SELECT seal_id, entries, entries_total, encode(root, 'hex') FROM fencewatch.audit_seal ORDER BY 1"
    for row in _stream(cursor, query):
        yield f"{json.dumps(row)}\n".encode()


def _csv(cursor: Any, table: str) -> Iterator[bytes]:
    with (
        cursor.connection.cursor() as raw,
        raw.copy(f"COPY (TABLE fencewatch.{quoted(table)}) TO STDOUT CSV HEADER") as copy,
    ):
        yield from map(bytes, copy)
