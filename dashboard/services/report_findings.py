"""The findings of comparing a provider's report with unknown items: their descriptions and CSV lists."""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from uuid import UUID

from fencewatch.dashboard.services.caller import Caller
from fencewatch.workitems.features.reports import comparison
from fencewatch.workitems.identifiers import full, show
from fencewatch.workitems.text.spreadsheets import as_text, csv_lines

ITEMS_AT_A_TIME = 5_000


@dataclass(frozen=True, kw_only=True)
class Finding:
    """One category of result from comparing unknown items with a provider's report, and its number of items."""

    code: str
    title: str
    meaning: str
    colour: str  # the name of the state whose colour to use
    count: int = 0

    @property
    def proven(self) -> int:
        """The number of items in this category whose outcome the provider's report proves."""
        return self.count if self.code in comparison.VERDICTS else 0


FINDINGS = (
    Finding(
        code="twice",
        title="Perhaps done twice",
        meaning="The file lists each of them on several lines. Ask the provider about them. They get no verdict here.",
        colour="failed_terminal",
    ),
    Finding(code="happened", title="Happened", meaning="They will succeed.", colour="succeeded"),
    Finding(
        code="did_not_happen",
        title="Did not happen, by their status",
        meaning="They can then run again, or be cancelled.",
        colour="claimed",
    ),
    Finding(
        code="absent",
        title="Did not happen, because they are not in the file",
        meaning="This verdict rests on absence: the file is complete for their time, and lists no payment for them."
        " They can then run again, or be cancelled.",
        colour="claimed",
    ),
    Finding(
        code="contradictory",
        title="Lines that do not agree",
        meaning="Such as a payment and its refund. No verdict.",
        colour="unknown",
    ),
    Finding(
        code="negative",
        title="Only refunds or reversals",
        meaning="No verdict. If these lines are the payments, change what their sign or their type means.",
        colour="unknown",
    ),
    Finding(
        code="no_meaning",
        title="A status, type or sign that proves nothing",
        meaning="Such as “pending”, a fee, or a status that is new in this file. No verdict.",
        colour="unknown",
    ),
    Finding(
        code="not_covered",
        title="The file proves nothing about them",
        meaning="It has no line about their last try, and absence does not count for them. No verdict.",
        colour="unknown",
    ),
)


def findings_of(report: UUID) -> tuple[Finding, ...]:
    """Return the non-empty result categories of a provider's report with their counts, possible duplicates first."""
    counts = comparison.findings(report)
    return tuple(replace(one, count=counts[one.code]) for one in FINDINGS if one.code in counts)


def list_of(report: UUID, finding: str, *, caller: Caller) -> Iterator[str]:
    """Yield the items in one result category of a report as CSV, without real ids, one transaction per chunk."""
    yield csv_lines([("item", "tenant", "lines", "finding", "item_shown", "tenant_shown")])
    after = b""
    while True:
        with caller.context() as person:
            items = comparison.items(report, finding, after=after, take=ITEMS_AT_A_TIME)
            labels = person.labels(one.tenant_digest for one in items)
        rows = ((bytes(one.op_digest), bytes(one.tenant_digest), one) for one in items)
        yield csv_lines(
            (full(item), full(tenant), one.lines, one.finding, show(item), as_text(labels.get(tenant, "")))
            for item, tenant, one in rows
        )
        if len(items) < ITEMS_AT_A_TIME:
            return
        after = bytes(items[-1].op_digest)
