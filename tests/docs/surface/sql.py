"""What producers and foreign workers use of the database, read from its catalog under the worker's role."""

from collections.abc import Iterator
from typing import Any

TABLES = ("work_item", "fencewatch.work_item", "fencewatch.payload")  # plain statements name no schema
FUNCTIONS = ["enqueue", "enqueue_many", "note_rejected", "timeline"]  # beside those of the role fencewatch_producer
ROLES = ["fencewatch_producer", "fencewatch_worker"]

_COLUMNS = """
SELECT attname, format_type(atttypid, atttypmod), attnotnull AND NOT atthasdef AND attidentity = '',
       ARRAY(SELECT p FROM unnest('{SELECT,INSERT,UPDATE}'::text[]) p WHERE has_column_privilege(attrelid, attnum, p))
  FROM pg_attribute WHERE attrelid = to_regclass(%s) AND attnum > 0 AND NOT attisdropped
"""
_KEYS = "SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE conrelid = to_regclass(%s) AND contype = 'p'"
_FUNCTIONS = """
SELECT proname, pronargdefaults, proretset, format_type(prorettype, NULL),
       coalesce(proargnames, '{}'), coalesce(proargmodes::text[], array_fill('i'::text, ARRAY[pronargs::int])),
       ARRAY(SELECT format_type(t, NULL) FROM unnest(coalesce(proallargtypes, proargtypes::oid[])) t),
       ARRAY(SELECT r FROM unnest(%s::text[]) r WHERE has_function_privilege(r, oid, 'EXECUTE'))
  FROM pg_proc
 WHERE pronamespace = 'fencewatch'::regnamespace
   AND (proname = ANY (%s) OR has_function_privilege('fencewatch_producer', oid, 'EXECUTE'))
"""


def lines(connection: Any) -> Iterator[str]:
    for table in TABLES:
        yield from _of_table(connection, table)
    for function in connection.execute(_FUNCTIONS, [ROLES, FUNCTIONS]).fetchall():
        yield from _of_function(*function)


def _of_table(connection: Any, table: str) -> Iterator[str]:
    subject = f"sql table {table}"
    for column, of_type, is_required, rights in connection.execute(_COLUMNS, [table]).fetchall():
        yield from (subject, f"{subject}: {column} is {of_type}")
        yield from (f"{subject}: {column}, workers may {right}" for right in rights)
        yield from [f"{subject}: requires {column}"] * is_required
    yield from (f"{subject}: {key}" for (key,) in connection.execute(_KEYS, [table]).fetchall())


def _of_function(
    name: str,
    defaults: int,
    is_set: bool,
    result: str,
    names: list[str],
    modes: list[str],
    types: list[str],
    roles: list[str],
) -> Iterator[str]:
    subject = f"sql function fencewatch.{name}"
    every = list(zip(names, modes, types, strict=True))
    arguments = {name: of_type for name, mode, of_type in every if mode in "ib"}
    columns = {name: of_type for name, mode, of_type in every if mode in "obt"}
    required = len(arguments) - defaults
    yield f"{subject}({', '.join(name if at < required else f'{name}=...' for at, name in enumerate(arguments))})"
    yield from (f"{subject}: argument {name} is {of_type}" for name, of_type in arguments.items())
    yield from (f"{subject}: result {at}, {name} is {of_type}" for at, (name, of_type) in enumerate(columns.items(), 1))
    yield f"{subject}: returns {'a set of ' * is_set}{result}"
    yield from (f"{subject}: {role} may call it" for role in roles)
