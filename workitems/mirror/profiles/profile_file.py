"""Reads a profile from a TOML file, or from the package."""

import re
from collections.abc import Callable, Collection, Iterator, Mapping
from pathlib import Path
from typing import Any

from fencewatch.workitems.mirror.table import sql_text
from fencewatch.workitems.mirror.table.connection import CannotWatch
from fencewatch.workitems.mirror.table.profile import (
    LATE_WRITES,
    READ,
    RUN_NOW,
    WHY_NOT,
    WRITE,
    Library,
    Mistake,
    Profile,
)
from fencewatch.workitems.mirror.table.statements import MOST_STATEMENTS, Statement, Write
from fencewatch.workitems.text import toml
from fencewatch.workitems.text.files import BadText, read_path
from fencewatch.workitems.text.spelling import suggest

LIMIT_BYTES = 64 * 1024
REMOVING = ("requeue", "succeed")  # the writes that may remove a row. A parked one must stay, to be run again
_BUILT_IN = Path(__file__).with_name("libraries")
_TOP = ("extends", "table", "key", "late_writes", "define", "read", "write")
TOP_KEYS = (*_TOP, "job_types")  # features/foreign/job_types.py reads that section
_SECTIONS: Mapping[str, Collection[str]] = {"read": READ, "write": (*WRITE, RUN_NOW)}
_REQUIRED = {
    "state": "It gives each row's state, such as CASE status WHEN 'todo' THEN 'queued' … END",
    "claimable": "It is the WHERE of your workers' claim",
}


def built_in_names() -> list[str]:
    """Return the names of the profiles in the package."""
    return sorted(path.stem for path in _BUILT_IN.glob("*.toml"))


def rank_of(name: str) -> int:
    """Return a built-in profile's rank. Of the queues that one database has, that with the lowest rank is attached.

    A new library gets a higher rank than all released ones, so that a command line keeps its meaning.
    """
    return int(_parse(name)["library"]["rank"])


def writes_for_its_name_only(name: str) -> list[str]:
    """Return the writes of a built-in profile that would go wrong on a table with another name than the library's."""
    return list(_parse(name)["library"].get("writes_for_this_name_only", ()))


def harmful_copies(name: str) -> dict[str, dict[str, str]]:
    """Return the writes of a built-in profile whose earlier version does `harm`, with the `sign` by which to know a copy."""
    return dict(_parse(name)["library"].get("harmful_copies", {}))


def invalid_payload_example(name: str) -> str:
    """Return an example of `read.invalid_payload` for a built-in profile's table."""
    return str(_parse(name)["library"]["invalid_payload_example"])


def read_profile(source: str) -> tuple[Profile, list[Mistake]]:
    """Read a file, or the built-in profile of this name. Return all that is well-formed, and the mistakes in the rest.

    Raises CannotWatch if the file cannot be read or is not TOML.
    """
    values, mistakes = _parse(source), []
    library, about, defined = None, {}, {}
    if source in built_in_names():
        library = _library(source, about := values.pop("library"), gives_late_writes=True)
        defined = values.pop("define", {})
    elif values.get("extends") in built_in_names():
        base = _parse(values["extends"])
        library = _library(
            values["extends"], about := base.pop("library"), gives_late_writes="late_writes" not in values
        )
        defined = base.pop("define", {})
        values = _over(values, _inherited(base, about, by=values))
    elif "extends" in values:
        mistakes.append(Mistake("extends", f"must name a built-in profile: {', '.join(built_in_names())}"))
    mistakes += _unknown_keys(values, TOP_KEYS, prefix="")
    table, key, late_writes = values.get("table"), values.get("key"), values.get("late_writes", LATE_WRITES[0])
    if not (isinstance(table, str) and table.isprintable() and table):
        table = ""
        mistakes.append(Mistake("table", 'must name your table as SQL does, such as "public.jobs"'))
    if not (isinstance(key, list) and key and all(isinstance(one, str) and key.count(one) == 1 for one in key[:33])):
        key = []
        mistakes.append(Mistake("key", 'must list the columns of a unique key, each once, such as ["id"]'))
    if late_writes not in LATE_WRITES:
        late_writes = LATE_WRITES[0]
        mistakes.append(Mistake("late_writes", f"""must be one of {", ".join(f'"{one}"' for one in LATE_WRITES)}"""))
    definitions = _definitions(defined, values.get("define", {}), mistakes)
    read = _section("read", _expanded(values.get("read", {}), definitions), _expression, mistakes)
    write = _section("write", _expanded(values.get("write", {}), definitions), _write, mistakes)
    for name, meaning in _REQUIRED.items():
        if name not in read and f"read.{name}" not in dict(mistakes):
            mistakes.append(Mistake(f"read.{name}", f"is missing. {meaning}"))
    key = tuple(map(str, key))
    profile = Profile(
        table=table,
        key=key,
        read=read,
        write=write,
        late_writes=late_writes,
        time_zone=about.get("time_zone", ""),
        source=source,
        library=library,
        allows_untested_worker=bool(library and not library.is_worker_tested and source != library.name),
    )
    return profile, mistakes


def _library(name: str, section: Mapping[str, Any], *, gives_late_writes: bool) -> Library:
    return Library(
        name=name,
        columns=section["columns"],
        known=sql_text.expression(section["known"]),
        notes=[sql_text.expression(note) for note in section["notes"]],
        has_lease=section.get("has_lease", True),
        gives_late_writes=gives_late_writes,
        version=sql_text.expression(section["version"]) if "version" in section else "",
        known_versions=section.get("known_versions", ""),
        is_worker_tested=section.get("is_worker_tested", True),
        unseen=section.get("unseen", ""),
        may_keep_failures=section.get("may_keep_failures", False),
    )


def _parse(source: str) -> dict[str, Any]:
    path = _BUILT_IN / f"{source}.toml" if source in built_in_names() else Path(source)
    try:
        return toml.parse(read_path(path, most_bytes=LIMIT_BYTES))
    except BadText as error:
        advice = "" if path.exists() else suggest(source.lower(), built_in_names())
        raise CannotWatch(f"{source} {error} {advice}".rstrip()) from None
    except toml.BadToml as error:
        where = f"{source}, line {error.line}" if error.line else source
        raise CannotWatch(f"{where}: this is not valid TOML. {error}") from None


def _inherited(base: Mapping[str, Any], about: Mapping[str, Any], *, by: Mapping[str, Any]) -> dict[str, Any]:
    """Return a built-in profile as the file with the values `by` inherits it.

    Some writes have statements on other rows in place of a former refusal. A file with its own version of such a write,
    or of its `why_not_…`, may rely on that refusal or lift it. So it inherits the refusal, and not those statements.
    But a reason that is copied from the present built-in one allows the write only because of them, and keeps them.
    """
    read, write = dict(base["read"]), dict(base.get("write", {}))
    own = {key: str(sql) for name in _SECTIONS if isinstance(by.get(name), dict) for key, sql in by[name].items()}
    for name, refusal in about.get("former_why_not", {}).items():
        sign = about.get("sign_of_copied_reason", {}).get(name)
        is_copied = sign is not None and sign in own.get(WHY_NOT[name], "").lower()
        if name in own or (WHY_NOT[name] in own and not is_copied):
            (write[name],) = (one.set_list for one in map(_statement, write[name]) if one.is_of_own_row)
            read[WHY_NOT[name]] = f"coalesce(({refusal}\n), ({read.get(WHY_NOT[name], 'NULL')}\n))"
    return {**base, "read": read, "write": write}


def _over(values: Mapping[str, Any], base: Mapping[str, Any]) -> dict[str, Any]:
    """Return `base` with the keys of `values`. An empty string removes a key of a section.

    A file with its own `requeue` inherits no `run_now`, for whose columns its role may lack the privilege.
    """
    if isinstance(values.get("write"), dict) and "requeue" in values["write"]:
        values = {**values, "write": {RUN_NOW: "", **values["write"]}}
    merged = {**base, **values}
    for name in _SECTIONS:
        if isinstance(values.get(name), dict):
            merged[name] = {key: text for key, text in (base.get(name, {}) | values[name]).items() if text != ""}
    return merged


def _definitions(built_in: Mapping[str, str], own: Any, mistakes: list[Mistake]) -> dict[str, str]:
    """Return the expressions of a built-in profile's `[define]`, with a file's `own` in their place.

    Each may use the names that the built-in profile defines before it.
    """
    if not isinstance(own, dict):
        mistakes.append(Mistake("define", "must be a section, which begins with [define]"))
        own = {}
    if built_in:
        mistakes += _unknown_keys(own, built_in, prefix="define.")
    elif own:
        mistakes.append(Mistake("define", "can only replace what a built-in profile defines, which `extends` names"))
    found: dict[str, str] = {}
    for name, sql in built_in.items():
        try:
            found[name] = _expression(name, _expanded(own.get(name, sql), found))
        except sql_text.BadSql as error:
            mistakes.append(Mistake(f"define.{name}", str(error)))
            found[name] = _expression(name, _expanded(sql, found))  # so that no key that uses it is blamed too
    return found


def _expanded(value: Any, definitions: Mapping[str, str]) -> Any:
    """Return a TOML value with each `$name` in its SQL replaced."""
    if isinstance(value, dict):
        return {key: _expanded(one, definitions) for key, one in value.items()}
    if isinstance(value, list):
        return [_expanded(one, definitions) for one in value]
    return sql_text.with_definitions(value, definitions) if isinstance(value, str) else value


def _section[Value](
    name: str, values: Any, parse: Callable[[str, Any], Value], mistakes: list[Mistake]
) -> dict[str, Value]:
    if not isinstance(values, dict):
        mistakes.append(Mistake(name, f"must be a section, which begins with [{name}]"))
        return {}
    mistakes += _unknown_keys(values, _SECTIONS[name], prefix=f"{name}.")
    found = {}
    for key in (key for key in values if key in _SECTIONS[name]):
        try:
            found[key] = parse(key, values[key])
        except sql_text.BadSql as error:
            mistakes.append(Mistake(f"{name}.{key}", str(error)))
    return found


def _expression(_key: str, value: Any) -> str:
    if not isinstance(value, str):
        raise sql_text.BadSql("must be SQL in quotes")
    return sql_text.expression(value)


def _write(key: str, value: Any) -> Write:
    if isinstance(value, str):
        if re.match(r"(?i)\s*(INSERT\s+INTO|DELETE\s+FROM|UPDATE\s+\S+\s+SET)\s", value):
            raise sql_text.BadSql('is a statement, so it must be in a list, as in ["DELETE FROM t"]')
        return sql_text.set_list(value)
    if not (isinstance(value, list) and 0 < len(value) <= MOST_STATEMENTS):
        raise sql_text.BadSql(f"must be SQL in quotes, or a list of 1 to {MOST_STATEMENTS} statements")
    statements = []
    for number, one in enumerate(value, start=1):
        try:
            statements.append(statement := _statement(one))
            if statement.removes_row and (number < len(value) or key not in REMOVING):
                raise sql_text.BadSql(f"removes the row, which only the last one of {' or '.join(REMOVING)} may do")
            if statement.removes_row and key == "requeue" and number == 1:
                raise sql_text.BadSql("removes the row, but no statement before it queues the job elsewhere")
        except sql_text.BadSql as error:
            raise sql_text.BadSql(f"statement {number} {error}") from None
    return tuple(statements)


def _statement(value: Any) -> Statement:
    parts = value if isinstance(value, dict) else {"sql": value}
    if parts.keys() - {"when"} != {"sql"} or not all(isinstance(one, str) for one in parts.values()):
        raise sql_text.BadSql('must be SQL in quotes, or { when = "…", sql = "…" }')
    return Statement.parse(**parts)


def _unknown_keys(values: Mapping[str, Any], known: Collection[str], *, prefix: str) -> Iterator[Mistake]:
    places = {**dict.fromkeys(_TOP, "before the first section")}
    places |= {key: f"under [{name}]" for name, keys in _SECTIONS.items() for key in keys}
    for key in [key for key in values if key not in known][:20]:
        advice = suggest(key.lower(), known) or f"The keys are {', '.join(known)}"
        cause = f"belongs {places[key]}" if key in places else f"is not a known key. {advice}"
        yield Mistake(prefix + (key if key.isprintable() else ascii(key))[:100], cause)
