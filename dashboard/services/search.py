"""Item search on all shards, by digest, link, operation id, idempotency key or provider reference."""

from dataclasses import dataclass, replace

from fencewatch.dashboard.people.access import Person
from fencewatch.dashboard.services import merging
from fencewatch.dashboard.services.caller import Caller
from fencewatch.workitems.conf import options
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.operations.search import Searched, search
from fencewatch.workitems.queries.work import find

# The HTTP status and message for each refusal code.
_REFUSALS = {
    "too_many": (429, "You searched thirty times within a minute. Try again in a minute."),
    "one_at_a_time": (409, "Your previous search is still running. Try again."),
    "not_permitted": (403, "You may not search by real ids. Enter a digest (op_…) or a link, or ask an administrator."),
    "not_understood": (400, "This is not a valid search. Enter one digest, link, id, key or reference."),
}


class SearchRefused(FencewatchError):
    """The database refused a search by a real id, with the code `because`."""

    def __init__(self, because: str) -> None:
        self.because, (self.status, message) = because, _REFUSALS[because]
        super().__init__(message)


class NoSuchTenant(FencewatchError):
    """There is no tenant that you see with this label or digest, or there are several."""


@dataclass(frozen=True, kw_only=True)
class Findings:
    """The items that a search found."""

    found: find.Found
    digest: find.DigestQuery | None = None  # set if the items were found by this digest, or by its start
    removed: Searched | None = None  # set if retention has removed the item


def by_digest(caller: Caller, wanted: find.DigestQuery) -> find.Found:
    """Find the items that a digest or its start names. This is not audited."""
    return merging.findings(list(caller.query_each(lambda person: find.named_by(person.scope, wanted)).values()))


def by_text(caller: Caller, text: str, *, tenant: str | None = None) -> Findings:
    """Find items by whatever a user pasted, in all of the user's tenants or in the one with the name or digest `tenant`.

    Text that is certainly the digest of an item is not taken for a real id. Any other search is audited.
    Raises: SearchRefused, NoSuchTenant, BadIdentifier.
    """
    if tenant is not None:
        caller = replace(caller, tenant=tenant_named(caller, tenant))
    wanted = find.parse_query(text)
    begins = by_digest(caller, wanted) if wanted else None
    if wanted and begins and begins.rows and (wanted.full or wanted.has_prefix):
        return Findings(found=begins, digest=wanted)

    def by_id(_: Person) -> tuple[Searched, find.Found]:
        answer = search(text, key=options.CONTEXT_KEY or b"")
        return answer, find.listed(answer.digests, more=answer.more)

    answers, parts = zip(*caller.query_each(by_id, writes=True, only_searches=True).values(), strict=True)
    if refused := next((one for one in answers if one.outcome != "applied"), None):
        raise SearchRefused(refused.because)
    named = merging.findings(parts)
    if not named.rows and begins and begins.rows:
        return Findings(found=begins, digest=wanted)
    return Findings(found=named, removed=next((one for one in answers if one.ended_state), None))


def tenant_named(caller: Caller, name: str) -> bytes:
    """Return the digest of the user's tenant with this label or digest. Raise NoSuchTenant unless there is just one."""
    found = {one.digest for one in caller.query_each(lambda person: person.find_tenant(name)).values() if one}
    if len(found) != 1:
        raise NoSuchTenant
    return found.pop()
