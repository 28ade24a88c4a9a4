"""Checks of the names that commands are given. A refusal has the nearest name that exists. Needs the owner role."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from django.core.management.base import CommandError

from fencewatch.workitems.db.statements import fetch_all, fetch_value
from fencewatch.workitems.identifiers import full, show
from fencewatch.workitems.text.spelling import did_you_mean, nearest


@dataclass(frozen=True, kw_only=True, slots=True)
class Names:
    """One kind of names: the query that lists them, and what to tell a user who gave another one."""

    noun: str
    query: str
    advice: str

    def known(self) -> list[str]:
        """Return the names that exist."""
        return [name for (name,) in fetch_all(self.query, using="owner")]

    def hint(self, name: str) -> str:
        """Return a question with the nearest name, to follow a sentence. Return "" if `name` exists or none is near."""
        known = self.known()
        return "" if name in known else did_you_mean(name, known)

    def no_such(self, name: str) -> CommandError:
        """Return the error for a name that does not exist."""
        return CommandError(f"there is no such {self.noun}.{self.hint(name)} {self.advice}")

    def require(self, *names: str) -> None:
        """Raise CommandError unless all these names exist."""
        known = set(self.known())
        for name in names:
            if name not in known:
                raise self.no_such(name)


class _Tenants(Names):
    def hint(self, name: str) -> str:
        """Name the nearest tenant by its label and digest, so that no real id gets into a log."""
        rows = fetch_all("SELECT tenant_id, tenant_digest, label FROM fencewatch.tenant", using="owner")
        shown = {tenant_id: tenant_words(digest, label) for tenant_id, digest, label in rows}
        if not name or name in shown:
            return ""
        for tenant_id, digest, label in rows:
            if name in (label, show(bytes(digest), prefix="tn"), full(bytes(digest))):
                return f" Give the id of {shown[tenant_id]}, not its label or digest."
        close = nearest(name, shown)
        return f" Did you mean the id of {shown[close]}?" if close else ""


TENANTS = _Tenants(
    noun="tenant", query="SELECT tenant_id FROM fencewatch.tenant", advice="`fencewatch tenant list` shows all."
)
USERS = Names(
    noun="user",
    query="SELECT username FROM fencewatch.auth_user",
    advice="`fencewatch member list` shows all users with a role.",
)
TEAMS = Names(
    noun="producer team",
    query="SELECT DISTINCT producer_team FROM fencewatch.job_type",
    advice="`fencewatch team list` shows all.",
)
JOB_TYPES = Names(
    noun="job type",
    query="SELECT name FROM fencewatch.job_type",
    advice="`fencewatch sync_job_types --check` lists them.",
)


def tenant_words(digest: bytes | None, label: str | None) -> str:
    """Return a tenant as `North (tn_…)`, or `all tenants` if there is no digest."""
    if digest is None:
        return "all tenants"
    shown = show(bytes(digest), prefix="tn")
    return f"{label} ({shown})" if label else shown


def require_tenant_for_role(tenant_id: str) -> None:
    """Raise CommandError if this is the placeholder for an attached table's rows without a tenant."""
    if fetch_value("SELECT fencewatch.is_no_tenant(%s)", [tenant_id], using="owner"):
        raise CommandError("rows without a tenant need a role in all tenants. Use --all-tenants.")


def is_offered(permission: str) -> bool:
    """Return whether this installation has the action. An attached table lacks some."""
    return not fetch_value("SELECT fencewatch.is_not_offered(%s)", [permission], using="owner")


def refuse_if_attached(message: str) -> None:
    """Raise CommandError with this message if the installation mirrors an attached table."""
    if fetch_value("SELECT fencewatch.is_attached()", using="owner"):
        raise CommandError(message)


def warnings_of_user(user_id: int) -> Iterator[str]:
    """Yield a warning if this user's account is closed."""
    query = "SELECT username FROM fencewatch.auth_user WHERE id = %s AND NOT is_active"
    for (name,) in fetch_all(query, [user_id], using="owner"):
        yield f"The account of {name} is closed, so this has no effect until it is reopened."


def warnings_of_job_types(names: Iterable[str]) -> Iterator[str]:
    """Yield a warning for each of these job types that is retired."""
    query = "SELECT name FROM fencewatch.job_type WHERE name = ANY (%s) AND retired_at IS NOT NULL ORDER BY 1"
    for (name,) in fetch_all(query, [list(names)], using="owner"):
        yield f"{name} is retired, so no worker runs its items."
