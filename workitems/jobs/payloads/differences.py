"""Comparison of a payload's structure with the nearest schema of its job type.

A result names types, lengths and keys that a schema declares. It holds no value and no undeclared key.
"""

import json
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from jsonschema.exceptions import ValidationError

from fencewatch.workitems.jobs.payloads import JsonSchema, declared, version_of
from fencewatch.workitems.jobs.payloads.schemas import keywords
from fencewatch.workitems.jobs.payloads.validator import broken_rules, expected_by, shown_version

LIMIT = 30  # differences of one payload
VERSIONS = 5  # schemas compared with one payload, the closest version numbers first
ELEMENT = "[]"  # in a path: any element of an array
MASK = "*"  # in a path: a key that no schema declares

_PATH_CHARS = 300
_KEY_CHARS = 200  # a longer key is no misspelling of a declared one
_TYPES = {dict: "object", list: "array", str: "string", int: "integer", float: "number", bool: "boolean"}
_COUNTED = {
    **dict.fromkeys(("minLength", "maxLength"), "character"),
    **dict.fromkeys(("minItems", "maxItems"), "element"),
    **dict.fromkeys(("minProperties", "maxProperties"), "key"),
}


@dataclass(frozen=True, kw_only=True, slots=True)
class Difference:
    """One way in which a payload differs from a schema, at one path.

    `rule` is a keyword of JSON Schema, or `known` for an unsupported version. `required` stands for one missing key
    and `additionalProperties` for an extra one; the path then ends with that key.
    """

    path: str  # such as `/lines[]/amount`
    rule: str
    wanted: str = ""  # the schema's value, as JSON
    found: str = ""  # a type, a length or a version number
    times: int = 1  # in several elements of an array, or under several undeclared keys


@dataclass(frozen=True, kw_only=True, slots=True)
class Comparison:
    """A payload's differences from the schema of the version `nearest`, which is None for a schema without version."""

    nearest: int | None
    differences: tuple[Difference, ...]
    is_cut: bool = False  # there are more than LIMIT
    fits: int | None = None  # another version whose schema the payload follows, apart from its number


def known_keys(schemas: Iterable[JsonSchema]) -> frozenset[str]:
    """Return the keys that any of these schemas declares or requires. Any other key may itself be data."""
    keys: set[str] = set()
    for schema in schemas:
        lists = (names for keyword, names in keywords(schema) if keyword == "required" and isinstance(names, list))
        keys |= declared(schema) | {str(name) for names in lists for name in names}
    return frozenset(keys)


def compare(value: Mapping[str, Any], schemas: Mapping[int, JsonSchema]) -> Comparison:
    """Compare a payload with the schema of its version, or else with the one from which it differs least."""
    keys, own = known_keys(schemas.values()) | {"version"}, version_of(value, schemas)
    named = shown_version(value)
    closest = sorted(schemas, key=lambda version: (0 if named is None else abs(version - named), -version))[:VERSIONS]
    if own is not None:
        found = _differences(value, schemas[own], keys)
        others = (version for version in closest if found and version != own)
        fits = next((one for one in others if not broken_rules({**value, "version": one}, schemas[one])), None)
        return _comparison(own, found, fits=fits)
    tried = {version: _differences({**value, "version": version}, schemas[version], keys) for version in closest}
    nearest = min(tried, key=lambda version: len(tried[version]), default=None)
    kind = _type_of(value["version"]) if "version" in value else "missing"
    shown = kind if named is None else str(named)
    unsupported = Difference(path="/version", rule="known", wanted=json.dumps(sorted(schemas)), found=shown)
    return _comparison(nearest, [unsupported, *([] if nearest is None else tried[nearest])])


def compare_with(value: Any, schema: JsonSchema) -> Comparison:
    """Compare a payload with a job type's only schema, which has no version."""
    return _comparison(None, _differences(value, schema, known_keys([schema])))


def _comparison(nearest: int | None, found: Sequence[Difference], *, fits: int | None = None) -> Comparison:
    return Comparison(nearest=nearest, differences=tuple(found[:LIMIT]), is_cut=len(found) > LIMIT, fits=fits)


def _differences(value: Any, schema: JsonSchema, keys: frozenset[str]) -> list[Difference]:
    merged: dict[tuple[str, str, str], Difference] = {}
    for one in _Reader(keys).read(broken_rules(value, schema)):
        first = merged.get(name := (one.path, one.rule, one.wanted))
        if first is not None:
            one = replace(first, times=first.times + 1, found=first.found if first.found == one.found else "various")
        merged[name] = one
    return [merged[name] for name in sorted(merged)]


class _Reader:
    """The translation of a validator's errors into differences, in time linear in the errors and their objects."""

    def __init__(self, keys: frozenset[str]) -> None:
        self._keys = keys
        self._spellings: dict[int, set[str]] = {}  # the undeclared keys of each object, by its id

    def read(self, errors: Iterable[ValidationError]) -> Iterator[Difference]:
        for error in errors:
            rule, path = str(error.validator or "false"), self._path(error.absolute_path)
            if rule in ("anyOf", "oneOf") and error.context:
                yield from self._nearest_form(error, path)
            elif rule == "required":
                yield from self._missing(error)
            elif rule == "additionalProperties":
                yield from self._extra(error)
            else:
                yield Difference(path=path, rule=rule, wanted=expected_by(error), found=_found(rule, error.instance))

    def _path(self, steps: Iterable[str | int]) -> str:
        shown = (
            ELEMENT
            if isinstance(step, int)
            else f"/{step.replace('~', '~0').replace('/', '~1') if step in self._keys else MASK}"
            for step in steps
        )
        return "".join(shown)[:_PATH_CHARS] or "/"

    def _missing(self, error: ValidationError) -> Iterator[Difference]:
        listed: Any = error.validator_value
        members: Any = error.instance
        schema: Any = error.schema
        for name in listed:
            if error.message == f"{name!r} is a required property":
                rules = schema.get("properties", {}).get(name)
                kind = rules.get("type") if isinstance(rules, Mapping) else None
                yield Difference(
                    path=self._path([*error.absolute_path, name]),
                    rule="required",
                    wanted=json.dumps(kind) if kind else "",
                    found="spelt differently" if _spelling(name) in self._undeclared(members) else "",
                )

    def _undeclared(self, members: Mapping[str, Any]) -> set[str]:
        if id(members) not in self._spellings:
            names = (name for name in members if name not in self._keys and len(name) <= _KEY_CHARS)
            self._spellings[id(members)] = set(map(_spelling, names))
        return self._spellings[id(members)]

    def _extra(self, error: ValidationError) -> Iterator[Difference]:
        members: Any = error.instance
        schema: Any = error.schema
        steps = list(error.absolute_path)
        masked = self._path([*steps, MASK])
        for name, member in members.items():
            if name in schema.get("properties", ()):
                continue
            if any(re.search(pattern, name) for pattern in schema.get("patternProperties", ())):
                continue
            if name in self._keys:
                yield Difference(path=self._path([*steps, name]), rule="additionalProperties", found=_type_of(member))
            else:
                found = f"{_type_of(member)} under a key of {_count(len(name), 'character')}"
                yield Difference(path=masked, rule="additionalProperties", found=found)

    def _nearest_form(self, error: ValidationError, path: str) -> Iterable[Difference]:
        """Return the differences from the alternative of an `anyOf` or `oneOf` that the value comes closest to."""
        errors: dict[Any, list[ValidationError]] = defaultdict(list)
        for inner in error.context:
            errors[inner.relative_schema_path[0] if inner.relative_schema_path else None].append(inner)
        forms = [list(self.read(of_form)) for of_form in errors.values()]
        fitting = [form for form in forms if not _at(form, path, "type")]
        if not fitting:
            return [_either([_at(form, path, "type")[0] for form in forms], "type")]
        # A tag, such as pydantic's discriminator, is a constant in the value itself or in one of its keys.
        tags = [[one for one in form if one.rule in ("const", "enum") and _is_at_top(one, path)] for form in fitting]
        if len(fitting) > 1 and all(tags):
            for tag in tags[0]:
                same = [_at(of_form, tag.path, "const", "enum") for of_form in tags]
                if all(same) and len({of_form[0].wanted for of_form in same}) > 1:
                    return [_either([of_form[0] for of_form in same], "enum")]
        return min(zip(tags, fitting, strict=True), key=lambda pair: (len(pair[0]), len(pair[1])))[1]


def _at(differences: Iterable[Difference], path: str, *rules: str) -> list[Difference]:
    return [one for one in differences if one.path == path and one.rule in rules]


def _is_at_top(difference: Difference, path: str) -> bool:
    return difference.path == path or (difference.path.rpartition("/")[0] or "/") == path


def _either(alternatives: Sequence[Difference], rule: str) -> Difference:
    """Join differences at one path into one that accepts what any of them expects."""
    wanted: list[Any] = []
    for one in alternatives:
        try:
            values = json.loads(one.wanted)
        except ValueError:  # a long list was cut
            return replace(alternatives[0], rule=rule, wanted="")
        listed = values if isinstance(values, list) and one.rule != "const" else [values]
        wanted += [value for value in listed if value not in wanted]
    text = json.dumps(wanted)
    return replace(alternatives[0], rule=rule, wanted=text if len(text) <= _PATH_CHARS else "")


def _found(rule: str, value: Any) -> str:
    if rule in _COUNTED:
        return _count(len(value), _COUNTED[rule])
    return _type_of(value) if rule in ("type", "false") else ""


def _type_of(value: Any) -> str:
    return _TYPES.get(type(value), "null")


def _count(number: int, noun: str) -> str:
    return f"{number:,} {noun}{'' if number == 1 else 's'}"


def _spelling(key: str) -> str:
    """Reduce a key so that `accountId`, `account_id` and `Account-ID` are equal."""
    return re.sub(r"[-_ ]", "", key).casefold()
