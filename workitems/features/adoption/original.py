"""Saves the work table's definition before adoption, for `adopt --undo` to restore, or infers it if none was saved."""

import json
import textwrap
from typing import Any, TypedDict

from fencewatch.workitems.conf import role_names
from fencewatch.workitems.db.guards import drift, sql

RECORD = "fencewatch_original.record"
OUR_SETTINGS = ("fillfactor", "autovacuum_vacuum_scale_factor", "autovacuum_analyze_scale_factor")


class Column(TypedDict):
    """A work table column's attributes that an adoption may change, and that `adopt --undo` restores."""

    name: str
    not_null: bool
    is_identity: bool
    default: str | None


class Constraint(TypedDict):
    """A CHECK or PRIMARY KEY constraint of the work table, recorded so that `adopt --undo` can restore it."""

    name: str
    kind: str  # as in pg_constraint.contype
    definition: str
    comment: str | None


class Grant(TypedDict):
    """One role's privilege on the work table or one of its sequences, recorded for `adopt --undo` to restore."""

    relation: str  # the table, or one of its sequences
    column: str | None
    role: str | None  # None: PUBLIC
    grantor: str
    privilege: str
    is_grantable: bool


class Definition(TypedDict):
    """A table's definition and privileges, as returned by original_definition.sql."""

    owner: str
    settings: list[str]
    columns: list[Column]
    constraints: list[Constraint]
    indexes: list[str]
    grants: list[Grant]
    schema_users: list[str]  # roles with USAGE on the schema public
    temporary_users: list[str]  # roles with TEMPORARY on the database
    members: list[str]  # of fencewatch_worker


class Original(Definition):
    """A work table's definition before adoption, for `adopt --undo` to restore. `assumed` lists any guesses made."""

    workers: list[str]
    assumed: list[str]


def record() -> str:
    """Return SQL that saves the work table's definition for `adopt --undo`.

    Run this SQL right after the script that `fencewatch roles` prints.
    """
    query = textwrap.indent(sql("features/adoption/original_definition.sql").rstrip(), " " * 8)
    return sql("features/adoption/original.sql").replace(" {{definition}}", f"\n{query}")


def ours(kind: str) -> set[str]:
    """Return the names of the columns, constraints or indexes that Fencewatch puts on the work table."""
    before, after = ("column work_item.", "") if kind == "column" else (f"{kind} ", " on work_item")
    names = (name for name in drift.manifest().objects if name.startswith(before) and name.endswith(after))
    found = {name.removeprefix(before).removesuffix(after) for name in names}
    return found | {"constraint": {"adopting_item_id"}, "index": {"adopting_left", "undoing_left"}}.get(kind, set())


def definition(cursor: Any, relation: str) -> Definition:
    """Return a table's or view's current definition. Expressions are schema-qualified if the search path is empty."""
    query = role_names.apply(sql("features/adoption/original_definition.sql"))
    cursor.execute(f"SELECT d.definition::text FROM (SELECT %s::regclass AS work) w, LATERAL ({query}) d", [relation])
    found: Definition = json.loads(cursor.fetchone()[0])
    return found


def is_recorded(cursor: Any) -> bool:
    """Return whether the work table's pre-adoption definition is saved. The last step of `adopt --undo` deletes it."""
    return bool(cursor.execute("SELECT to_regnamespace('fencewatch_original') IS NOT NULL").fetchone()[0])


def read(cursor: Any, *, table: str) -> Original:
    """Return the work table's saved or inferred pre-adoption definition. Omit grants whose role or object is gone."""
    live, named = definition(cursor, table), definition(cursor, "public.work_item")
    workers = _workers(cursor, named)
    found: Original
    if is_recorded(cursor):
        cursor.execute(f"SELECT definition::text FROM {RECORD}")
        found = {"workers": workers, "assumed": [], **json.loads(cursor.fetchone()[0])}  # type: ignore[typeddict-item]
        if live["owner"] != role_names.of("owner"):  # already returned to its owner, who may have changed the grants
            found["owner"], found["grants"] = live["owner"], live["grants"]
    elif live["owner"] != role_names.of("owner"):  # the adoption has not changed the table yet
        found = {**live, "workers": [], "assumed": []}
    else:
        found = _guess(live, named, workers=workers, owner=_likely_owner(cursor, workers))
    cursor.execute("SELECT rolname FROM pg_roles")
    roles = {None, *(name for (name,) in cursor.fetchall())}
    if found["owner"] not in roles:
        owner = _likely_owner(cursor, workers)
        found["assumed"].append(f"Its owner {found['owner']} no longer exists, so {owner} becomes the owner.")
        found["grants"] = _with_owner(found["grants"], found["owner"], owner)
        found["owner"] = owner
    if live != named:
        found["grants"] += _given_later(cursor, found, live=live, view=named)
    relations = {grant["relation"] for grant in live["grants"]}
    columns = {None, *(column["name"] for column in (*live["columns"], *named["columns"]))}
    found["grants"] = [
        grant if grant["grantor"] in roles else grant | {"grantor": found["owner"]}
        for grant in found["grants"]
        if grant["role"] in roles and grant["relation"] in relations and grant["column"] in columns
    ]
    return found


def save(cursor: Any, original: Original) -> None:
    """Save the work table's pre-adoption definition, so that an interrupted `adopt --undo` can resume from it."""
    cursor.execute("CREATE SCHEMA IF NOT EXISTS fencewatch_original")
    cursor.execute(f"CREATE TABLE IF NOT EXISTS {RECORD} AS SELECT '{{}}'::jsonb AS definition")
    cursor.execute(f"UPDATE {RECORD} SET definition = %s::jsonb", [json.dumps(original)])


def _workers(cursor: Any, named: Definition) -> list[str]:
    """Return the roles given to `adopt --worker`. If none were stored, infer them from the grants in `named`."""
    if cursor.execute("SELECT to_regclass('fencewatch.adoption') IS NOT NULL").fetchone()[0]:
        cursor.execute("SELECT unnest(workers)::text FROM fencewatch.adoption")
        if listed := [name for (name,) in cursor.fetchall()]:
            return listed
    return sorted(set(named["members"]) & {grant["role"] or "" for grant in named["grants"]})


def _given_later(cursor: Any, original: Original, *, live: Definition, view: Definition) -> list[Grant]:
    """Return the extra grants that `adopt --undo` must make for roles and sequences added after the adoption."""
    had = {original["owner"], *(grant["role"] for grant in original["grants"] if grant["relation"] == "work_item")}
    given = {(grant["role"], grant["column"], grant["privilege"]) for grant in view["grants"]}
    given |= {
        (worker, None, privilege) for worker in original["workers"] for privilege in ("SELECT", "INSERT", "UPDATE")
    }
    cursor.execute(
        "SELECT rolname FROM pg_roles r WHERE NOT rolname ^@ %s AND NOT EXISTS ("
        "    SELECT FROM pg_roles o WHERE o.rolname = ANY (%s) AND pg_has_role(r.oid, o.oid, 'USAGE'))",
        [f"{role_names.prefix()}_", [role for role in had if role]],
    )
    later = {name for (name,) in cursor.fetchall()} | {None} - had
    owner = original["owner"]
    known = {grant["relation"] for grant in original["grants"]}
    return [
        Grant(relation="work_item", column=column, role=role, grantor=owner, privilege=privilege, is_grantable=False)
        for role, column, privilege in sorted(given, key=str)
        if role in later
    ] + [
        grant
        for grant in _with_owner(_of_sequences(live), role_names.of("owner"), owner)
        if grant["role"] in later or grant["relation"] not in known
    ]


def _of_sequences(live: Definition) -> list[Grant]:
    return [grant for grant in live["grants"] if grant["relation"] not in ("work_item", "work_item_item_id_seq")]


def _likely_owner(cursor: Any, workers: list[str]) -> str:
    """Guess who owned the work table before adoption: the first of `workers` with CREATE on the schema public.

    If none of those roles has that privilege, the guess is the database's owner.
    """
    cursor.execute(
        "SELECT coalesce((SELECT w.name FROM unnest(%s::text[]) WITH ORDINALITY w (name, place)"
        "                   JOIN pg_roles r ON r.rolname = w.name"
        "                  WHERE has_schema_privilege(r.oid, 'public', 'CREATE') ORDER BY w.place LIMIT 1),"
        "                pg_get_userbyid(datdba))"
        "  FROM pg_database WHERE datname = current_database()",
        [workers],
    )
    return str(cursor.fetchone()[0])


def _with_owner(grants: list[Grant], former: str, owner: str) -> list[Grant]:
    return [
        grant
        | {
            "role": owner if grant["role"] == former else grant["role"],
            "grantor": owner if grant["grantor"] == former else grant["grantor"],
        }
        for grant in grants
    ]


def _guess(live: Definition, named: Definition, *, workers: list[str], owner: str) -> Original:
    """Infer the work table's pre-adoption definition for `adopt --undo`, when none was saved.

    `live` is the table's current definition. `named` is that of public.work_item: the view with the original columns,
    or the table itself if the adoption has not moved it yet.
    """
    on_table = [grant for grant in named["grants"] if grant["relation"] == "work_item"]
    grants = _with_owner(on_table + _of_sequences(live), role_names.of("owner"), owner)
    found: Original = {
        **live,
        "owner": owner,
        "grants": [grant for grant in grants if not (grant["role"] or "").startswith(f"{role_names.prefix()}_")],
        "members": [],
        "workers": workers,
        "assumed": [
            f"Its owner was {owner}. If not, run ALTER TABLE public.work_item OWNER TO … afterwards.",
            "Each role had the privileges that it has on public.work_item now. Others must be granted again.",
        ],
    }
    if live == named:
        return found
    in_table = {column["name"]: column for column in live["columns"]}
    found["columns"] = []
    for column in named["columns"]:
        there = in_table.get(column["name"], column)
        default = column["default"] or there["default"]
        if column["name"] == "updated_at" and default == "clock_timestamp()":
            default = "now()"
        found["columns"].append(there | {"default": default, "is_identity": False})
    added = ours("constraint") - {"work_item_pkey"}
    found["constraints"] = [one for one in live["constraints"] if one["name"] not in added]
    for one in live["constraints"]:
        if one["name"] == "state_known" and all(k["name"] != "work_item_state_check" for k in found["constraints"]):
            definition_ = one["definition"].removesuffix(" NOT VALID")
            found["constraints"].append(one | {"name": "work_item_state_check", "definition": definition_})
    found["indexes"] = sorted(set(live["indexes"]) - ours("index") | {"work_item_pkey"})
    found["settings"] = [one for one in live["settings"] if one.partition("=")[0] not in OUR_SETTINGS]
    found["assumed"] += [
        "It had the columns of the view, their present defaults, and now() as the default of updated_at.",
        "It had the constraint work_item_state_check on the six states, and its primary key was work_item_pkey.",
        f"It had no setting for {', '.join(OUR_SETTINGS)}.",
    ]
    return found
