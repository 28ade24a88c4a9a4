"""The table of which each job reads one row."""

from django.db import models

INVOICES = 1_000


class Invoice(models.Model):
    cents = models.IntegerField()

    def __str__(self) -> str:
        return f"invoice {self.pk}"
