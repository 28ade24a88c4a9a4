"""Reads a profile from a TOML file, or from the package."""

from collections.abc import Collection, Iterator, Mapping
from pathlib import Path
from typing import Any

from fencewatch.workitems.mirror.table import sql_text
from fencewatch.workitems.mirror.table.connection import CannotWatch
from fencewatch.workitems.mirror.table.profile import LATE_WRITES, READ, RUN_NOW, WRITE, Library, Mistake, Profile
from fencewatch.workitems.text import toml
from fencewatch.workitems.text.files import BadText, read_path
from fencewatch.workitems.text.spelling import suggest

LIMIT_BYTES = 64 * 1024
_BUILT_IN = Path(__file__).with_name("libraries")
_TOP = ("extends", "table", "key", "late_writes", "read", "write")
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


def invalid_payload_example(name: str) -> str:
    """Return an example of `read.invalid_payload` for a built-in profile's table."""
    return str(_parse(name)["library"]["invalid_payload_example"])


def read_profile(source: str) -> tuple[Profile, list[Mistake]]:
    """Read a file, or the built-in profile of this name. Return all that is well-formed, and the mistakes in the rest.

    Raises CannotWatch if the file cannot be read or is not TOML.
    """
    values, mistakes = _parse(source), []
    library = None
    if source in built_in_names():
        library = _library(source, values.pop("library"), gives_late_writes=True)
    elif values.get("extends") in built_in_names():
        base = _parse(values["extends"])
        library = _library(values["extends"], base.pop("library"), gives_late_writes="late_writes" not in values)
        values = _over(values, base)
    elif "extends" in values:
        mistakes.append(Mistake("extends", f"must name a built-in profile: {', '.join(built_in_names())}"))
    mistakes += _unknown_keys(values, _TOP, prefix="")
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
    read, write = (_section(name, values.get(name, {}), mistakes) for name in _SECTIONS)
    for name, meaning in _REQUIRED.items():
        if name not in read and f"read.{name}" not in dict(mistakes):
            mistakes.append(Mistake(f"read.{name}", f"is missing. {meaning}"))
    key = tuple(map(str, key))
    profile = Profile(
        table=table, key=key, read=read, write=write, late_writes=late_writes, source=source, library=library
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
    )


def _parse(source: str) -> dict[str, Any]:
    path = _BUILT_IN / f"{source}.toml" if source in built_in_names() else Path(source)
    try:
        return toml.parse(read_path(path, most_bytes=LIMIT_BYTES))
    except BadText as error:
        raise CannotWatch(f"{source} {error}") from None
    except toml.BadToml as error:
        where = f"{source}, line {error.line}" if error.line else source
        raise CannotWatch(f"{where}: this is not valid TOML. {error}") from None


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


def _section(name: str, values: Any, mistakes: list[Mistake]) -> dict[str, str]:
    if not isinstance(values, dict):
        mistakes.append(Mistake(name, f"must be a section, which begins with [{name}]"))
        return {}
    mistakes += _unknown_keys(values, _SECTIONS[name], prefix=f"{name}.")
    found = {}
    for key in (key for key in values if key in _SECTIONS[name]):
        try:
            if not isinstance(values[key], str):
                raise sql_text.BadSql("must be SQL in quotes")
            found[key] = (sql_text.expression if name == "read" else sql_text.set_list)(values[key])
        except sql_text.BadSql as error:
            mistakes.append(Mistake(f"{name}.{key}", str(error)))
    return found


def _unknown_keys(values: Mapping[str, Any], known: Collection[str], *, prefix: str) -> Iterator[Mistake]:
    places = {**dict.fromkeys(_TOP, "before the first section")}
    places |= {key: f"under [{name}]" for name, keys in _SECTIONS.items() for key in keys}
    for key in [key for key in values if key not in known][:20]:
        advice = suggest(key.lower(), known) or f"The keys are {', '.join(known)}"
        cause = f"belongs {places[key]}" if key in places else f"is not a known key. {advice}"
        yield Mistake(prefix + (key if key.isprintable() else ascii(key))[:100], cause)
