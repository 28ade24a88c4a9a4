from django.db import models


class Tenant(models.Model):
    name = models.CharField(max_length=100)

    class Meta:
        db_table = "tenant"


class Invoice(models.Model):
    tenant = models.ForeignKey(Tenant, on_delete=models.PROTECT)
    amount = models.BigIntegerField()  # in the currency's minor units
    status = models.CharField(max_length=20, default="paid")
    charge = models.CharField(max_length=100, default="")  # its id at Stripe
    refunded_at = models.DateTimeField(null=True)
