"""Finds the tenant that a user has named. Commands, files, pages and the API all resolve names here."""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Self

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.identifiers import full, show
from fencewatch.workitems.text.invisible import plain
from fencewatch.workitems.text.spelling import nearest

CANDIDATES_SHOWN = 10


class NoSuchTenant(FencewatchError):
    """The name is not that of exactly one tenant. The message never repeats it, since it may be a real id."""


class AmbiguousTenant(NoSuchTenant):
    """Several tenants have the name. The message lists their digests."""


@dataclass(frozen=True, kw_only=True)
class TenantNames:
    """The tenants among which a name is sought. No answer depends on any other tenant."""

    labels: Mapping[bytes, str]  # by digest; empty for a tenant without one
    ids: Mapping[str, bytes] = field(default_factory=dict)  # the dashboard's role cannot read them
    labelled_by_id: Collection[bytes] = ()  # for that role: the tenants whose label is another one's id

    @classmethod
    def for_dashboard(cls, labels: Mapping[bytes, str]) -> Self:
        """Collect the tenants with these `labels`, and ask the database which of the labels are also ids."""
        query = "SELECT fencewatch.labelled_by_id(%b::bytea[])"
        rows = fetch_all(query, [list(labels)], using=DASHBOARD) if len(labels) > 1 and any(labels.values()) else []
        return cls(labels=labels, labelled_by_id={bytes(digest) for (digest,) in rows})

    @classmethod
    def of(cls, rows: Iterable[tuple[bytes, str, str | None]]) -> Self:
        """Collect rows of digest, label and id. An id is None if the reader may not know it."""
        found = [(bytes(digest), label, tenant_id) for digest, label, tenant_id in rows]
        return cls(
            labels={digest: label for digest, label, _ in found},
            ids={tenant_id: digest for digest, _, tenant_id in found if tenant_id is not None},
        )

    def resolve(self, name: str) -> bytes:
        """Return the digest of the tenant with this id, label or digest. Raise NoSuchTenant or AmbiguousTenant.

        One tenant's label can be the id of another that appeared later. That name is ambiguous too.
        """
        found = self.printed_as(name)
        if by_id := self.ids.get(name) or (found and self.ids.get(plain(name))):
            found = list(dict.fromkeys([*found, by_id]))
        if len(found) > 1:
            shown = [self._words(digest) for digest in found[:CANDIDATES_SHOWN]]
            if len(found) > CANDIDATES_SHOWN:
                shown.append(f"and {len(found) - CANDIDATES_SHOWN:,} more")
            raise AmbiguousTenant(f"several tenants have this name: {', '.join(shown)}. Give the digest of one.")
        if not found:
            raise NoSuchTenant(f"there is no such tenant.{self._hint(name)}")
        if found[0] in self.labelled_by_id and plain(name) == plain(self.labels[found[0]]):
            # The other tenant's digest is not named, because that would reveal whose id this is.
            raise AmbiguousTenant(
                f"this name is the label of {show(found[0], prefix='tn')}, and the id of another tenant. Give the"
                " digest of the one that you mean."
            )
        return found[0]

    def printed_as(self, name: str) -> list[bytes]:
        """Return the tenants that Fencewatch prints with this name. Failing that, ignore what pasting may add."""
        printed = {digest: self._spellings(digest) for digest in sorted(self.labels)}
        if exact := [digest for digest, spellings in printed.items() if name in spellings]:
            return exact
        pasted = plain(name)
        return [digest for digest, spellings in printed.items() if pasted and pasted in map(plain, spellings)]

    def _spellings(self, digest: bytes) -> list[str]:
        spellings = (self.labels[digest], show(digest, prefix="tn"), full(digest), self._words(digest))
        return [one for one in spellings if one]

    def _words(self, digest: bytes) -> str:
        return tenant_words(digest, self.labels[digest])

    def _hint(self, name: str) -> str:
        known = {label: digest for digest, label in self.labels.items() if label} | dict(self.ids)
        close = nearest(name, known)
        if close:
            return f" Did you mean {self._words(known[close])}?"
        return " Give its label or its digest, not its id." if self.labels and not self.ids else ""


def tenant_words(digest: bytes | None, label: str | None) -> str:
    """Return a tenant as `North (tn_…)`, or `all tenants` if there is no digest."""
    if digest is None:
        return "all tenants"
    shown = show(bytes(digest), prefix="tn")
    return f"{label} ({shown})" if label else shown
