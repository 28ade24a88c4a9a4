from django.db import models


class Tenant(models.Model):
    name = models.CharField(max_length=100)

    class Meta:
        db_table = "tenant"


class Invoice(models.Model):
    tenant = models.ForeignKey(Tenant, on_delete=models.PROTECT)
    amount = models.DecimalField(max_digits=10, decimal_places=2)
    status = models.CharField(max_length=10, default="paid")
    charge = models.CharField(max_length=100, default="")  # its id at Stripe
    refunded_at = models.DateTimeField(null=True)
