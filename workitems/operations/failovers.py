"""Records stating that a failover lost no commits. One user proposes a record with evidence; a second confirms it."""

from dataclasses import dataclass
from datetime import datetime

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all, fetch_row
from fencewatch.workitems.operations.messages import refusal_message
from fencewatch.workitems.operations.same_person import ONE_PERSON


@dataclass(frozen=True, kw_only=True, slots=True)
class FailoverResult:
    """The result of proposing, confirming or withdrawing the record that a failover lost no commits.

    `outcome` is `applied`, or else `changed`, `refused` or `busy` with a reason code in `because`.
    """

    outcome: str
    because: str | None
    failover_id: int | None = None

    @property
    def sentence(self) -> str:
        """The result as a message for the user, including the next step."""
        return "Done." if self.because is None else _SENTENCES.get(self.because, self.because)


@dataclass(frozen=True, slots=True)
class Failover:
    """A record stating that the failover between two PostgreSQL timelines was lossless."""

    failover_id: int
    from_timeline: int
    to_timeline: int
    proposed_at: datetime
    status: str  # proposed, expired, confirmed, withdrawn


_SENTENCES = {
    "not_permitted": "You may not do this. It needs a role for all tenants with this permission.",
    "reason_missing": "Enter a reason of 1 to 2,000 characters.",
    "reason_names_the_item": refusal_message("reason_names_the_item"),
    "evidence_names_the_item": refusal_message("evidence_names_the_item"),
    "evidence_missing": "Enter the evidence: where the old primary stopped and where the new one started. 1 to 8,000"
    " characters.",
    "no_such_failover": "There was no such failover. Give two timelines of this server, the earlier one first.",
    "no_such_proposal": "There is no such record. `fencewatch failover list` shows all.",
    "withdrawn": "It was withdrawn. Propose it again.",
    "confirmed_already": "It is already confirmed.",
    "expired": "The proposal expired after 24 hours. Propose it again.",
    "proposer_may_no_longer": "The user who proposed it no longer has the permission, or their account was reset or"
    " unconfirmed. Propose it yourself, and let another user confirm.",
    **ONE_PERSON,
    "same_person": "You proposed it yourself. Another person must confirm it.",
}


def propose(*, since: int, until: int, reason: str, evidence: str, using: str = DASHBOARD) -> FailoverResult:
    """Propose that the failover from timeline `since` to `until` lost no commits. Call inside `operator_context`."""
    sql = "SELECT * FROM fencewatch.propose_lossless(%s, %s, %s, %s)"
    outcome, because, failover_id = fetch_row(sql, [since, until, reason, evidence], using=using)
    return FailoverResult(outcome=outcome, because=because, failover_id=failover_id)


def confirm(failover_id: int, *, reason: str, using: str = DASHBOARD) -> FailoverResult:
    """Confirm another user's proposal that a failover lost no commits. Call inside `operator_context`."""
    return _decide("confirm_lossless", failover_id, reason, using)


def withdraw(failover_id: int, *, reason: str, using: str = DASHBOARD) -> FailoverResult:
    """Withdraw a record that a failover lost no commits. Items from before that failover then need a reconcile."""
    return _decide("withdraw_lossless", failover_id, reason, using)


def _decide(verb: str, failover_id: int, reason: str, using: str) -> FailoverResult:
    sql = f"SELECT * FROM fencewatch.{verb}(%s, %s)"  # noqa: S608 - two fixed names
    outcome, because = fetch_row(sql, [failover_id, reason], using=using)
    return FailoverResult(outcome=outcome, because=because)


def list_records(*, using: str = DASHBOARD) -> list[Failover]:
    """Return the newest 200 records of lossless failovers. The list is empty unless the user may see all tenants."""
    sql = (
        "SELECT f.failover_id, f.from_timeline, f.to_timeline, f.proposed_at,"
        " CASE WHEN f.withdrawn_at IS NOT NULL THEN 'withdrawn' WHEN f.confirmed_at IS NOT NULL THEN 'confirmed'"
        " WHEN f.expires_at <= (SELECT clock_timestamp()) THEN 'expired' ELSE 'proposed' END"
        " FROM fencewatch.lossless_failover f ORDER BY f.failover_id DESC LIMIT 200"
    )
    return [Failover(*row) for row in fetch_all(sql, using=using)]
