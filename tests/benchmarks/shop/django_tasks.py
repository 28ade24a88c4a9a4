"""The job, for django-tasks-db."""

from django.tasks import task

from tests.benchmarks.engines import program
from tests.benchmarks.shop.models import Invoice


@task
def read_invoice(invoice_id: int, since: float) -> None:
    Invoice.objects.get(pk=invoice_id)
    program.count({"at": since})


def enqueue(key: str, *, invoice_id: int, since: float) -> None:
    read_invoice.enqueue(invoice_id=invoice_id, since=since)
