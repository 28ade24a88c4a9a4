from billing.models import Invoice, Tenant
from django.test import TestCase


class Refunds(TestCase):
    def test_an_invoice_is_refunded(self):
        invoice = Invoice.objects.create(tenant=Tenant.objects.create(name="x"), amount=300)
        assert self.client.get(f"/invoices/{invoice.pk}/refund").json() == {"refund": "done"}
