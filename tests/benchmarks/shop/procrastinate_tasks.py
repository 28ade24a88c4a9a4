"""The job, for procrastinate."""

from procrastinate.contrib.django import app

from tests.benchmarks.engines import program
from tests.benchmarks.shop.models import Invoice


@app.task
def read_invoice(invoice_id: int, since: float) -> None:
    Invoice.objects.get(pk=invoice_id)
    program.count({"at": since})


def enqueue(key: str, *, invoice_id: int, since: float) -> None:
    read_invoice.defer(invoice_id=invoice_id, since=since)
