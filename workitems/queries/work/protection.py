"""How an item's data is protected: its legal holds, and what the user may see and do of that."""

from typing import NamedTuple

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_row
from fencewatch.workitems.models import LegalHold

_PROTECTION = """
SELECT fencewatch.holds_on(%(item)s), fencewatch.person_may('legal_hold', %(tenant)s),
       fencewatch.may_reveal_payloads(%(tenant)s, %(job_type)s)
"""


class Protection(NamedTuple):
    """The legal holds on an item and on its tenant, and the user's permissions."""

    holds: list[LegalHold]
    may_hold: bool
    may_see_hash: bool  # the payload's hash has no key, so it confirms a guess of the payload

    @property
    def has_own_hold(self) -> bool:
        """True if a hold names the item itself."""
        return any(hold.op_digest for hold in self.holds)


def protection_of(item: bytes, *, tenant: bytes, job_type: str) -> Protection:
    """Return an item's protection. Call inside `operator_context`."""
    numbers, *may = fetch_row(_PROTECTION, {"item": item, "tenant": tenant, "job_type": job_type}, using=DASHBOARD)
    return Protection(list(LegalHold.objects.filter(hold_id__in=numbers).order_by("hold_id")), *map(bool, may))
