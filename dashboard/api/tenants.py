"""The endpoint that lists tenants, whose digests the filters of other lists need."""

from typing import TypedDict

from ninja import Query

from fencewatch.dashboard.api.endpoints import ApiRequest, endpoint
from fencewatch.dashboard.api.fields import Listing, Paging
from fencewatch.dashboard.api.paging import NO_TIME, page_of, position_in
from fencewatch.dashboard.people.access import Person
from fencewatch.dashboard.services.json_types import Digest
from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all
from fencewatch.workitems.identifiers import show
from fencewatch.workitems.queries.common.cursors import Position


class Tenant(TypedDict):
    """A tenant, without its real id."""

    digest: Digest
    short: str
    label: str | None


class TenantList(Listing):
    """A page of tenants."""

    tenants: list[Tenant]


@endpoint("GET", "tenants", name="tenants", response=TenantList, tag="tenants")
def list_tenants(request: ApiRequest, query: Query[Paging]) -> TenantList:
    """List the tenants that the caller sees.

    They are in the order of their digests.
    """
    after = position_in(query, of_list="tenants")

    def read(person: Person) -> list[tuple[bytes, str]]:
        sql = (
            f"SELECT i.tenant_digest, i.label FROM fencewatch.tenant i WHERE {person.scope.condition}"  # noqa: S608
            " AND i.tenant_digest > %(after)s ORDER BY 1 LIMIT %(take)s"
        )
        params = {**person.scope.params, "after": after.digest if after else b"", "take": query.limit + 1}
        return [(bytes(digest), label) for digest, label in fetch_all(sql, params, using=DASHBOARD)]

    found, missing = request.caller.query_each(read), [*request.caller.missing]
    labels = dict(sorted((row for rows in found.values() for row in rows), key=lambda row: bool(row[1])))
    page, onward = page_of(labels, query, place=lambda one: Position(since=NO_TIME, digest=one), of_list="tenants")
    return {
        "tenants": [
            {"digest": one.hex(), "short": show(one, prefix="tn"), "label": labels[one] or None} for one in page
        ],
        "next": onward,
        "missing_shards": missing,
    }
