"""A payment provider on loopback that lists refunds as Stripe does, and a work table's rows as a lookup gets them."""

import re
from dataclasses import dataclass, field
from urllib.parse import parse_qs, urlsplit

from fencewatch.workitems.features.foreign.rows import Row

YES, NO, DOUBT = "happened", "did_not_happen", "cannot_tell"
HOUR, DAY = 3_600, 86_400
NOT_FOUND = 404, {}


def is_made_up(request):
    """Return whether a request is about a trial's made-up job, if the real ids end in a short number."""
    return bool(re.search(r"2\d{9}", request))


class Provider:
    """It drops no repeat. `around` is called just before and just after each reading."""

    def __init__(self, system):
        self.refunds, self.is_down, self.around = [], False, lambda charge, has_read: None
        system.answer_to = self._answer

    def refund(self, charge, *, by=None, status="succeeded"):
        """`by` is the operation in its metadata: the charge itself by default, and none for ""."""
        metadata = {} if by == "" else {"operation_id": by or charge}
        self.refunds.append({"id": f"re_{len(self.refunds)}", "charge": charge, "status": status, "metadata": metadata})

    def effects(self, operation):
        return sum(
            (one["metadata"].get("operation_id"), one["status"]) == (operation, "succeeded") for one in self.refunds
        )

    def _answer(self, path, _):
        if self.is_down:
            return 404, b"404 page not found\n"
        (charge,) = parse_qs(urlsplit(path).query)["charge"]
        self.around(charge, False)
        found = [one for one in self.refunds if one["charge"] == charge]
        self.around(charge, True)
        return 200, {"object": "list", "data": found, "has_more": False, "url": "/v1/refunds"}


def row(operation_id="op-1", tenant_id="north", *, age=HOUR, attempts=1, **columns):
    return Row(values={"tenant_id": tenant_id, "operation_id": operation_id, **columns}, age=age, attempts=attempts)


@dataclass
class Table:
    succeeded: list = field(default_factory=list)
    has_twins: bool = False

    def successes(self, row, *, same):
        return [
            one for one in self.succeeded if row is None or all(one.values[name] == row.values[name] for name in same)
        ]

    def is_shared(self, row, names):
        return self.has_twins

    def note_twin(self, row):
        pass
