"""Fault-injection tests (drills) for the demo's jobs: the arguments to use, and how to count each job's effects."""

import json
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

from fencewatch import Operation, drill
from fencewatch.demo import jobs, payouts
from fencewatch.demo.world.records import Records
from fencewatch.workitems.db.statements import execute, fetch_value


def recorded(server: str) -> Callable[[Operation], int]:
    """Return a function that counts an operation's effects in the file where the fake service `server` logs them."""

    def count(operation: Operation) -> int:
        path: Path = getattr(Records(folder=Path(os.environ["FENCEWATCH_DEMO_DIR"])), server)
        lines = path.read_text().splitlines() if path.exists() else []
        wanted = (operation.tenant_id, operation.operation_id)
        return sum((line["tenant"], line["operation"]) == wanted for line in map(json.loads, lines))

    return count


drill(jobs.post, arguments={"pace": 20, "account": "drill", "amount": 100, "lines": 1})(recorded("postings"))
drill(payouts.send, arguments={"pace": 20, "account": "drill", "amount": 100})(recorded("payments"))
drill(jobs.notify, arguments={"pace": 20, "number": "+10000000", "template": "drill"})(recorded("gateway"))


def new_invoice(operation: Operation) -> dict[str, Any]:
    """Create a paid invoice for this operation, and return the arguments that refund it."""
    statement = "INSERT INTO demo.invoice (tenant_id, invoice_no, amount) VALUES (%s, %s, 100)"
    execute(statement, [operation.tenant_id, operation.key], using="worker")
    return {"pace": 20, "invoice": operation.key, "amount": 100}


@drill(jobs.refund, arguments=new_invoice)
def refunds(operation: Operation) -> int:
    """Return the number of refunds that this operation made."""
    query = "SELECT count(*) FROM demo.refund WHERE tenant_id = %s AND operation_id = %s"
    return int(fetch_value(query, [operation.tenant_id, operation.operation_id], using="worker"))
