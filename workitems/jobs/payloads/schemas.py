"""Checks of a job type's JSON schemas, which reject remote references, unchecked formats and slow keywords."""

from collections.abc import Iterator, Mapping
from typing import Any

from jsonschema.exceptions import SchemaError

from fencewatch.workitems.jobs.payloads.validator import FORMATS, TOO_SLOW, VALIDATOR

_LARGEST_VERSION = 1_000_000


def schema_faults(schemas: object) -> Iterator[str]:
    """Yield a message for each error in a job type's JSON schemas. The caller prefixes each with "schema"."""
    if not isinstance(schemas, Mapping) or not schemas:
        yield "must map each payload version to its JSON schema; without one no payload can be understood."
        return
    for version, schema in schemas.items():
        if not isinstance(version, int) or isinstance(version, bool) or not 1 <= version <= _LARGEST_VERSION:
            yield "has a version that is not a whole number from 1 up."
        yield from (f"of version {version} {fault}" for fault in faults_of_schema(schema))


def faults_of_schema(schema: Any) -> Iterator[str]:
    """Yield one message for each error in a single schema."""
    try:
        VALIDATOR.check_schema(dict(schema))
    except (SchemaError, TypeError, ValueError) as error:
        reason = error.message if isinstance(error, SchemaError) else "it is not a JSON object"
        yield f"is no JSON schema of draft 2020-12: {reason}."
    for keyword, value in keywords(schema):
        if keyword in TOO_SLOW:
            yield f"holds {keyword}, which takes hours on a large payload; use {TOO_SLOW[keyword]}."
        if keyword == "$ref" and isinstance(value, str) and not value.startswith("#"):
            yield "refers outside itself; nothing is fetched, so write it in."
        if keyword == "format" and isinstance(value, str) and value not in FORMATS.checkers:
            yield f"asks for the format {value}, which nobody here checks; use a pattern."


def keywords(schema: object) -> Iterator[tuple[str, object]]:
    """Yield every key of a schema with its value, at any depth."""
    if isinstance(schema, Mapping):
        for keyword, value in schema.items():
            yield keyword, value
            yield from keywords(value)
    elif isinstance(schema, list | tuple):
        for value in schema:
            yield from keywords(value)
