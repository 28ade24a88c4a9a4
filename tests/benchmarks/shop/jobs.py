"""The job, for Fencewatch."""

from fencewatch import job
from fencewatch.workitems.jobs import Work
from tests.benchmarks.engines import program
from tests.benchmarks.shop.models import Invoice


@job(owner="billing")
def read_invoice(work: Work, invoice_id: int, since: float) -> None:
    Invoice.objects.get(pk=invoice_id)
    program.count({"at": since})


def enqueue(key: str, *, invoice_id: int, since: float) -> None:
    read_invoice.enqueue(key=key, invoice_id=invoice_id, since=since)
