"""Temporary removal of the functions, policies and triggers that stop PostgreSQL from altering a column they use."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

# Each trigger, with the statements that drop and recreate it. A partition's triggers follow those of its parent table.
TRIGGERS = """
SELECT t.oid, t.tgrelid, t.tgtype, format('DROP TRIGGER %I ON %s', t.tgname, t.tgrelid::regclass) AS dropped,
       pg_get_triggerdef(t.oid)
       || CASE WHEN t.tgenabled <> 'O'
               THEN format('; ALTER TABLE %s %s TRIGGER %I', t.tgrelid::regclass,
                           CASE t.tgenabled WHEN 'A' THEN 'ENABLE ALWAYS' WHEN 'R' THEN 'ENABLE REPLICA' ELSE 'DISABLE' END,
                           t.tgname)
               ELSE '' END AS made
  FROM pg_trigger t
 WHERE NOT t.tgisinternal AND t.tgparentid = 0
"""
# A function is replaced by a stub instead of being dropped, so it keeps its privileges and waiting sessions do not
# fail.
_DEPENDENTS = f"""
WITH dependent AS (
    SELECT d.classid, d.objid
      FROM pg_depend d
      JOIN pg_class c ON c.oid = d.refobjid AND c.relnamespace = 'fencewatch'::regnamespace
     WHERE d.refclassid = 'pg_class'::regclass AND d.refobjsubid > 0)
SELECT format('CREATE OR REPLACE FUNCTION %s(%s) RETURNS %s LANGUAGE sql AS ''''',
              'fencewatch.' || quote_ident(p.proname), pg_get_function_arguments(p.oid), pg_get_function_result(p.oid)),
       pg_get_functiondef(p.oid)
  FROM pg_proc p
 WHERE ('pg_proc'::regclass, p.oid) IN (TABLE dependent) AND p.pronamespace = 'fencewatch'::regnamespace
UNION ALL
SELECT format('DROP POLICY %I ON %s', p.polname, p.polrelid::regclass),
       format('CREATE POLICY %I ON %s AS %s FOR %s TO %s', p.polname, p.polrelid::regclass, v.permissive, v.cmd,
              (SELECT string_agg(quote_ident(r), ', ') FROM unnest(v.roles) r))
       || coalesce(' USING (' || v.qual || ')', '') || coalesce(' WITH CHECK (' || v.with_check || ')', '')
  FROM pg_policy p
  JOIN pg_class c ON c.oid = p.polrelid
  JOIN pg_policies v ON (v.schemaname, v.tablename, v.policyname) = ('fencewatch', c.relname, p.polname)
 WHERE ('pg_policy'::regclass, p.oid) IN (TABLE dependent)
UNION ALL
SELECT t.dropped, t.made FROM ({TRIGGERS}) t WHERE ('pg_trigger'::regclass, t.oid) IN (TABLE dependent)
"""  # noqa: S608


@contextmanager
def without_dependents(cursor: Any) -> Iterator[None]:
    """Remove the functions, policies and triggers that use Fencewatch's columns, and recreate them after the block.

    This runs in the caller's transaction. If the block drops a column that one of them needs, recreating it fails and
    the transaction rolls back.
    """
    run = cursor.connection.execute
    found = run(_DEPENDENTS.encode()).fetchall()
    run(b"SET LOCAL check_function_bodies = off")
    run(";\n".join(taken_off for taken_off, _ in found).encode())
    yield
    run(";\n".join(put_back for _, put_back in found).encode())
