"""The operations of the HTTP API, from its OpenAPI document: parameters, members, types and the kind of token."""

from collections.abc import Iterator
from typing import Any

type Schema = dict[str, Any]


def lines(document: Schema) -> Iterator[str]:
    """
    An input's lines say what is accepted, and an output's what is sent.

    A member of a request is a subject of its own, so that a new optional object may have required members.
    """
    schemas = document["components"]["schemas"]
    for path, methods in document["paths"].items():
        for method, operation in methods.items():
            subject = f"api {method.upper()} {path}"
            yield from (subject, f"{subject}: id {operation['operationId']}")
            yield from (f"{subject}: token {name}" for one in operation["security"] for name in one)
            for one in operation.get("parameters", ()):
                name = f"{one['in']} {one['name']}"
                yield from [f"{subject}: requires {name}"] * one["required"]
                yield from _accepted(f"{subject} {name}", one["schema"], schemas)
            if body := operation.get("requestBody"):
                yield from _accepted(f"{subject} body", body["content"]["application/json"]["schema"], schemas)
            for status, answer in operation["responses"].items():
                for content in answer.get("content", {}).values():  # errors are references, and all alike
                    yield from _sent(f"{subject} {status}", "", content["schema"], schemas)
    yield from _sent("api problem", "", schemas["Problem"], schemas)


def _choices(schema: Schema, schemas: Schema) -> list[Schema]:
    if "$ref" in schema:
        return _choices(schemas[schema["$ref"].rpartition("/")[2]], schemas)
    return [one for part in schema["anyOf"] for one in _choices(part, schemas)] if "anyOf" in schema else [schema]


def _accepted(subject: str, schema: Schema, schemas: Schema) -> Iterator[str]:
    yield subject
    for one in _choices(schema, schemas):
        yield f"{subject}: takes {one.get('type', 'anything')}"
        yield from (
            f"{subject}: takes value={value}" for value in one.get("enum", ["*"] * (one.get("type") == "string"))
        )
        yield from (f"{subject}: requires {name}" for name in one.get("required", ()))
        for name, member in one.get("properties", {}).items():
            yield from _accepted(f"{subject}.{name}", member, schemas)
        if "items" in one:
            yield from _accepted(f"{subject}[]", one["items"], schemas)


def _sent(subject: str, path: str, schema: Schema, schemas: Schema) -> Iterator[str]:
    choices = _choices(schema, schemas)
    yield f"{subject}: {path or '.'} is {' or '.join(one.get('type', 'anything') for one in choices)}"
    for one in choices:
        for name, member in one.get("properties", {}).items():
            yield from _sent(subject, f"{path}.{name}", member, schemas)
        for step, inner in (("[]", one.get("items")), (".*", one.get("additionalProperties"))):
            if isinstance(inner, dict):
                yield from _sent(subject, path + step, inner, schemas)
