"""Payload checks for foreign job types: fetches a payload from its source, and verifies its hash and schema."""

import base64
import hashlib
import json
import re
from collections.abc import Mapping
from dataclasses import asdict, dataclass
from typing import Any, Self

from referencing import Registry
from referencing.exceptions import Unresolvable
from referencing.jsonschema import DRAFT202012

from fencewatch.workitems.features.foreign.sources import Bucket, Query, SourceError, TooLarge, Url, source_in
from fencewatch.workitems.features.foreign.templates import NotSent
from fencewatch.workitems.features.foreign.toml_file import BadFile, Table, read_text
from fencewatch.workitems.jobs.payloads import LIMIT_BYTES, JsonSchema, Unparseable, faults, parse
from fencewatch.workitems.jobs.payloads.differences import compare_with
from fencewatch.workitems.jobs.payloads.json_errors import ends_early, place_of
from fencewatch.workitems.jobs.payloads.schemas import faults_of_schema, keywords
from fencewatch.workitems.jobs.payloads.structure import encoding_of, region_of, structure
from fencewatch.workitems.operations.reveals import RevealedItem
from fencewatch.workitems.states import QuarantineReason
from fencewatch.workitems.worker.payload_checker import Checked, TakenCheck

HASHES = ("sha256", "sha512", "sha384", "sha224", "sha1", "md5", "sha3_256", "sha3_512", "blake2b", "blake2s")
_KEYS = (
    *("url", "headers", "database", "query", "bucket", "endpoint", "timeout"),
    *("strip_prefix", "hash", "schema", "max_bytes"),
)
_DRAFT = re.compile(r"https?://json-schema\.org/(draft-0[67]|draft/2019-09|draft/2020-12)/schema#?")
# Keywords of older drafts that draft 2020-12 silently ignores, with their replacements.
_OLD_KEYWORDS = {"dependencies": "dependentRequired", "$recursiveRef": "$ref"}


@dataclass(frozen=True, kw_only=True)
class Payloads:
    """Where to fetch a foreign worker's payloads, and how to validate them: a job type's TOML section `payloads`."""

    source: Url | Query | Bucket
    strip_prefix: str
    algorithm: str
    schema: JsonSchema | None  # without one, a payload need not be JSON
    max_bytes: int

    @classmethod
    def read(cls, table: Table) -> Self:
        """Parse `table`, the `payloads` section of a job type that is declared in a TOML file. Raises BadFile."""
        table.only(_KEYS, hints={"hash_format": "Bytes, hex digits and base64 in payload_hash are all recognised."})
        kinds = ("url", "query", "bucket")
        source = source_in(table, kinds, ("tenant_id", "operation_id", "payload_ref"))
        if not source.placeholders & {"payload_ref", "operation_id"}:
            wanted = ":payload_ref or :operation_id" if "query" in table else "{payload_ref} or {operation_id}"
            table.refuse(next(kind for kind in kinds if kind in table), f"must have {wanted}.")
        return cls(
            source=source,
            strip_prefix=table.text("strip_prefix"),
            algorithm=table.choice("hash", HASHES),
            schema=_schema(table) if "schema" in table else None,
            max_bytes=table.number("max_bytes", LIMIT_BYTES, maximum=16 * LIMIT_BYTES),
        )

    def fetch(self, item: TakenCheck | RevealedItem) -> bytes | None:
        """Fetch up to `max_bytes` + 1 bytes of a payload, or None if it is missing. Raises NotSent or SourceError."""
        reference = item.payload_ref.removeprefix(self.strip_prefix)
        identifiers = {"tenant_id": item.tenant_id, "operation_id": item.operation_id, "payload_ref": reference}
        return self.source.payload(identifiers, limit=self.max_bytes)

    def hash_of(self, body: bytes, *, like: bytes) -> bytes:
        """Return the hash of a payload, written as the stored hash `like` is."""
        return _written_like(like, hashlib.new(self.algorithm, body, usedforsecurity=False).digest())

    def check(self, taken: TakenCheck) -> Checked:
        """Fetch a work item's payload, and verify its size, hash and schema. The result quotes none of its values."""
        too_large = {"not_read": f"it is larger than {self.max_bytes:,} bytes"}
        try:
            body = self.fetch(taken)
        except TooLarge:
            return Checked(reason=QuarantineReason.UNPARSEABLE, findings=too_large)
        except NotSent as error:
            return Checked(reason=QuarantineReason.PAYLOAD_MISSING, findings={"not_read": str(error)})
        except SourceError as error:
            return Checked.unanswered(str(error))
        if body is None:
            return Checked(reason=QuarantineReason.PAYLOAD_MISSING, findings={})
        if len(body) > self.max_bytes:
            return Checked(reason=QuarantineReason.UNPARSEABLE, findings=too_large)
        reason, findings = self._content(body)
        found = self.hash_of(body, like=taken.payload_hash)
        return Checked(
            reason=reason if found == taken.payload_hash else QuarantineReason.HASH_MISMATCH,
            hash_found=found,
            size=len(body),
            findings={"encoding": encoding_of(body), **findings},
        )

    def _content(self, body: bytes) -> tuple[QuarantineReason | None, Mapping[str, Any]]:
        try:
            value = parse(body)
        except Unparseable as refused:
            if self.schema is None:
                return None, {}
            place = place_of(body, refused)
            where = {"region": region_of(refused.offset, len(body)), **(asdict(place) if place else {})}
            cut_off = {"ends_early": True} if refused.rule == "json" and ends_early(body) else {}
            return QuarantineReason.UNPARSEABLE, {"rule": refused.rule, **where, **cut_off}
        broken = [asdict(fault) for fault in faults(value, self.schema)] if self.schema else []
        findings = {"structure": structure(value, self.schema or {})}
        if not broken:
            return None, findings
        comparison = asdict(compare_with(value, self.schema or {}))
        return QuarantineReason.SCHEMA_INVALID, {**findings, "faults": broken, "comparison": comparison}


def _written_like(stored: bytes, digest: bytes) -> bytes:
    """Return `digest` in the same encoding as `stored`: raw bytes, hexadecimal or base64."""
    hexadecimal = digest.hex().encode()
    forms = (digest, hexadecimal, hexadecimal.upper(), base64.b64encode(digest))
    return stored if stored in forms else next((form for form in forms if len(form) == len(stored)), digest)


def _schema(table: Table) -> JsonSchema:
    """Load a job type's payload schema, given as a TOML table, a JSON string, or a path relative to the TOML file."""
    given = table.values["schema"]
    try:
        if not isinstance(given, str):
            given = json.dumps(given)
        elif not given.lstrip().startswith("{"):
            if "://" in given:
                table.refuse("schema", "is a URL, and nothing is fetched. Save the schema as a file.")
            given = _text_of_file(table)
        schema = json.loads(given)
        json.dumps(schema, allow_nan=False, ensure_ascii=False).encode()
        if not isinstance(schema, dict):
            table.refuse("schema", "must be a JSON object, or the name of a file that holds one.")
        fault = next(faults_of_schema(schema), None) or _unchecked_part(schema)
    except json.JSONDecodeError as error:
        table.refuse("schema", f"is not valid JSON at line {error.lineno}, column {error.colno} of the schema.")
    except TypeError, ValueError, RecursionError:
        table.refuse("schema", "is too deep, or has a value that JSON does not have, such as a date.")
    if fault:
        table.refuse("schema", fault)
    return {name: rule for name, rule in schema.items() if name != "$schema"}


def _text_of_file(table: Table) -> str:
    path = table.path.parent / table.text("schema", maximum=1_000)
    try:
        return read_text(path)
    except BadFile as error:
        table.refuse("schema", f"is not usable: {error}")


def _unchecked_part(schema: dict[str, Any]) -> str | None:
    resolver = Registry().resolver_with_root(DRAFT202012.create_resource(schema))
    for old, new in _OLD_KEYWORDS.items():
        if old in schema:
            return f"has {old}, which draft 2020-12 does not check; use {new}."
    for keyword, value in keywords(schema):
        if keyword == "$schema" and isinstance(value, str) and not _DRAFT.fullmatch(value):
            return "names an unknown $schema. It is read as draft 2020-12."
        if keyword in ("$ref", "$dynamicRef") and isinstance(value, str):
            try:
                resolver.lookup(value)
            except Unresolvable:
                return f"has a {keyword} that leads to no part of it."
    return None
