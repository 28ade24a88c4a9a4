"""Records that a failover lost nothing. One person proposes a record with evidence, and another confirms it."""

from dataclasses import dataclass
from datetime import datetime

from django.db import connections


@dataclass(frozen=True, kw_only=True, slots=True)
class FailoverResult:
    """The outcome `applied`, `changed`, `refused` or `busy`, and a code for the reason if nothing was done."""

    outcome: str
    because: str | None
    failover_id: int | None = None

    @property
    def sentence(self) -> str:
        """The answer in words, with the next step."""
        return "Done." if self.because is None else _SENTENCES.get(self.because, self.because)


@dataclass(frozen=True, kw_only=True, slots=True)
class Failover:
    """One record about the failover between two timelines."""

    failover_id: int
    from_timeline: int
    to_timeline: int
    proposed_at: datetime
    status: str  # proposed, expired, confirmed, withdrawn


_SENTENCES = {
    "not_permitted": "You may not do this. It needs a role for all tenants with this right.",
    "reason_missing": "Enter a reason of 1 to 2,000 characters.",
    "evidence_missing": "Enter the evidence: where the old primary stopped and where the new one started. 1 to 8,000"
    " characters.",
    "no_such_failover": "There was no such failover. Give two timelines of this server, the earlier one first.",
    "no_such_proposal": "There is no such record. `fencewatch failover list` shows all.",
    "withdrawn": "It was withdrawn. Propose it again.",
    "confirmed_already": "It is already confirmed.",
    "expired": "The proposal expired after 24 hours. Propose it again.",
    "proposer_may_no_longer": "The person who proposed it may no longer do this. Propose it yourself, and let another"
    " person confirm.",
    "same_person": "You proposed it yourself. Another person must confirm it.",
}


def propose(*, since: int, until: int, reason: str, evidence: str, using: str = "default") -> FailoverResult:
    """Propose that nothing was lost between two timelines. Call it inside a signed context."""
    with connections[using].cursor() as cursor:
        cursor.execute("SELECT * FROM fencewatch.propose_lossless(%s, %s, %s, %s)", [since, until, reason, evidence])
        outcome, because, made = cursor.fetchone()
    return FailoverResult(outcome=outcome, because=because, failover_id=made)


def confirm(failover_id: int, *, reason: str, using: str = "default") -> FailoverResult:
    """Confirm another person's proposal. Call it inside a signed context."""
    return _decide("confirm_lossless", failover_id, reason, using)


def withdraw(failover_id: int, *, reason: str, using: str = "default") -> FailoverResult:
    """Withdraw a proposal or a confirmed record. After that, claims ask the target first again."""
    return _decide("withdraw_lossless", failover_id, reason, using)


def _decide(verb: str, failover_id: int, reason: str, using: str) -> FailoverResult:
    with connections[using].cursor() as cursor:
        cursor.execute(f"SELECT * FROM fencewatch.{verb}(%s, %s)", [failover_id, reason])  # noqa: S608 - two fixed names
        outcome, because = cursor.fetchone()
    return FailoverResult(outcome=outcome, because=because)


def everything(*, using: str = "default") -> list[Failover]:
    """All records, newest first. Empty for people who do not see all tenants."""
    with connections[using].cursor() as cursor:
        cursor.execute(
            "SELECT f.failover_id, f.from_timeline, f.to_timeline, f.proposed_at,"
            " CASE WHEN f.withdrawn_at IS NOT NULL THEN 'withdrawn' WHEN f.confirmed_at IS NOT NULL THEN 'confirmed'"
            " WHEN f.expires_at <= (SELECT clock_timestamp()) THEN 'expired' ELSE 'proposed' END"
            " FROM fencewatch.lossless_failover f ORDER BY f.failover_id DESC LIMIT 200"
        )
        names = ("failover_id", "from_timeline", "to_timeline", "proposed_at", "status")
        return [Failover(**dict(zip(names, row, strict=True))) for row in cursor.fetchall()]
