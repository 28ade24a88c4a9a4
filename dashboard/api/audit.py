"""Endpoints that list and read audit entries. The caller sees those that the dashboard's audit log would show."""

from collections.abc import Mapping
from typing import Annotated, Any, Literal, TypedDict

from ninja import Query
from ninja.params import functions
from pydantic import Field, WithJsonSchema, create_model

from fencewatch.dashboard.api.endpoints import ApiRequest, endpoint
from fencewatch.dashboard.api.fields import Listing, Omitted, Paging, one_of
from fencewatch.dashboard.api.problems import Problem, shard_down
from fencewatch.dashboard.api.tenants import MAX_NAME, digest_in
from fencewatch.dashboard.people.access import Person
from fencewatch.dashboard.people.names import names_of
from fencewatch.dashboard.services import audit_filters, merging
from fencewatch.dashboard.services.json_types import Digest, Fence, Time
from fencewatch.workitems.features.audit import entries
from fencewatch.workitems.features.cluster import shards

_LARGEST_SAFE = 2**53 - 1
EntryId = Annotated[int, WithJsonSchema({"type": "integer", "minimum": 1, "maximum": 10**18 - 1})]
SHARD: Any = functions.Query(shards.MAIN, description="The entry's `shard`. Each shard numbers its entries itself.")


def _parameter(one: audit_filters.Filter) -> tuple[Any, Any]:
    """Return the type and the pydantic field of a filter's query parameter."""
    if one.kind == "flag":
        return bool, Field(False, description=one.description)
    if one.name == "tenant":  # a name, until the endpoint resolves it
        return str | Omitted, Field(None, description=one.description, min_length=1, max_length=MAX_NAME)
    text: Any = Time if one.kind == "time" else Annotated[str, one_of(one.choices)] if one.choices else str
    return text | Omitted, Field(
        None,
        alias=one.parameter,
        description=one.description,
        max_length=one.max_length,
        pattern=f"^{one.pattern}$" if one.pattern else None,
        json_schema_extra={"format": "uuid"} if one.kind == "uuid" else None,
    )


_PARAMETERS: dict[str, Any] = {one.name: _parameter(one) for one in audit_filters.FILTERS if one.in_api}
_Filters: Any = create_model("_Filters", __base__=Paging, **_PARAMETERS)


class EntryQuery(_Filters):  # type: ignore[misc]
    """The query parameters of the audit log."""

    sort: Literal["-when", "when"] = Field("-when", description="`when` is oldest first.")

    def filters(self) -> entries.EntryFilters:
        """Return the parsed filters. Raise BadFilter."""
        given = self.model_dump(by_alias=True, exclude_defaults=True, include=set(_PARAMETERS))
        texts = {name: audit_filters.YES if value is True else value for name, value in given.items()}
        return audit_filters.FilterForm(texts).filters()


class AuditEntry(TypedDict):
    """An entry of the audit log."""

    entry: int
    shard: str | None
    at: Time
    verb: str
    outcome: str
    because: Annotated[str | None, Field(description="The code of a refusal.")]
    who: Annotated[
        int | None,
        Field(description="The user whose action it is, even if another approved it; null for a command or a process."),
    ]
    who_name: str | None
    actor: Annotated[int | None, Field(description="The user who sent the last form, as the seal records it.")]
    actor_name: str | None
    actor_rights: list[str]
    second_person: Annotated[int | None, Field(description="The other user of a decision that took two.")]
    requested_by: int | None
    approved_by: int | None
    job_type: str | None
    rests_on: Annotated[int | None, Field(description="The entry of the verdict or reconcile that allowed it.")]
    os_user: str | None
    db_role: str
    tenant: Annotated[str | None, Field(description="The tenant's label, or its short digest.")]
    tenant_digest: Digest | None
    item: Digest | None
    state_before: str | None
    state_after: str | None
    fence_before: Fence | None
    fence_after: Fence | None
    subject: Annotated[Any, Field(description="Details that depend on the verb. Integers above 2^53 are strings.")]
    reason: str | None
    evidence: str | None
    erased: Annotated[bool, Field(description="True if its reason and evidence have been erased.")]
    batch: str | None
    request_id: str | None
    software_version: str | None
    sealed_at: Time | None


class AuditEntryList(Listing):
    """A page of audit entries."""

    entries: list[AuditEntry]


@endpoint("GET", "audit-entries", name="audit-entries", response=AuditEntryList, tag="audit")
def list_audit_entries(request: ApiRequest, query: Query[EntryQuery]) -> AuditEntryList:
    """List audit entries.

    It needs the permission `read_audit`, and has the entries of the tenants in which the user has it.
    """
    if query.tenant:
        query.tenant = digest_in(request, query.tenant, at="query.tenant")
    filters, oldest_first = query.filters(), query.sort == "when"

    def read(_: Person) -> entries.EntryPage | None:
        scope = entries.audit_scope()
        if scope.is_empty:
            return None
        return entries.entries(scope, filters, query.cursor, query.limit, oldest_first=oldest_first)

    found, missing = request.caller.query_each(read), [*request.caller.missing]
    pages = [page for page in found.values() if page]
    if not pages:
        raise shard_down(missing) if missing else _not_permitted()
    rows, onward, _ = merging.one_page(
        [row for page in pages for row in page.rows],
        [(page.onward, page.backward) for page in pages],
        place=lambda row: entries.position_of((row.at, row.entry_id)),
        newest_first=not oldest_first,
        cursor=query.cursor,
        of_list=entries.list_name(filters, oldest_first=oldest_first),
        size=query.limit,
    )
    names = names_of(user for row in rows for user in (row.who, row.actor))
    return {"entries": [_as_json(row, names) for row in rows], "next": onward, "missing_shards": missing}


@endpoint("GET", "audit-entries/{entry:entry}", name="audit-entry", response=AuditEntry, tag="audit")
def get_audit_entry(request: ApiRequest, entry: EntryId, shard: str = SHARD) -> AuditEntry:
    """Read an audit entry.

    It needs the permission `read_audit` in the entry's tenant.
    """

    def read(_: Person) -> tuple[bool, entries.Entry | None]:
        scope = entries.audit_scope()
        return not scope.is_empty, entries.entry(scope, entry) if shards.current_shard() == shard else None

    found, missing = request.caller.query_each(read), [*request.caller.missing]
    for one in (one for _, one in found.values() if one):
        return _as_json(one, names_of([one.who, one.actor]))
    if shard in missing:
        raise shard_down([shard])
    if not any(audits for audits, _ in found.values()):
        raise _not_permitted()
    raise Problem(404, "no_such_entry", "There is no such entry, or you may not see it.")


def _not_permitted() -> Problem:
    return Problem(403, "not_permitted", "This needs the permission read_audit. Ask an administrator.")


def _as_json(entry: entries.Entry, names: Mapping[int, str]) -> AuditEntry:
    return {
        "entry": entry.entry_id,
        "shard": entry.database or None,
        "at": entry.at.isoformat(),
        "verb": entry.verb,
        "outcome": entry.outcome,
        "because": entry.outcome_reason,
        "who": entry.who,
        "who_name": names.get(entry.who or 0),
        "actor": entry.actor,
        "actor_name": names.get(entry.actor or 0),
        "actor_rights": entry.actor_rights or [],
        "second_person": entry.second_person,
        "requested_by": entry.requested_by,
        "approved_by": entry.approved_by,
        "job_type": entry.job_type,
        "rests_on": entry.rests_on,
        "os_user": entry.os_user,
        "db_role": entry.db_role,
        "tenant": entry.tenant if entry.tenant_digest else None,
        "tenant_digest": entry.tenant_digest.hex() if entry.tenant_digest else None,
        "item": entry.item or None,
        "state_before": entry.state_before,
        "state_after": entry.state_after,
        "fence_before": entry.fence_before,
        "fence_after": entry.fence_after,
        "subject": _without_large_numbers(entry.subject),
        "reason": entry.reason,
        "evidence": entry.evidence or None,
        "erased": entry.is_erased,
        "batch": str(entry.batch) if entry.batch else None,
        "request_id": entry.request_id,
        "software_version": entry.software_version,
        "sealed_at": entry.sealed_at.isoformat() if entry.sealed_at else None,
    }


def _without_large_numbers(value: Any) -> Any:
    if isinstance(value, dict):
        return {name: _without_large_numbers(part) for name, part in value.items()}
    if isinstance(value, list):
        return [_without_large_numbers(part) for part in value]
    return str(value) if isinstance(value, int) and abs(value) > _LARGEST_SAFE else value
