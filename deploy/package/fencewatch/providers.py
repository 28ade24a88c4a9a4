"""Presets for providers, and the default classifier: `from fencewatch.providers import Stripe`."""

from fencewatch.workitems.jobs.classification.classifier import classify
from fencewatch.workitems.jobs.classification.outcome import Outcome
from fencewatch.workitems.jobs.providers.adyen import Adyen
from fencewatch.workitems.jobs.providers.paypal import PayPal
from fencewatch.workitems.jobs.providers.stripe import Stripe

__all__ = ["Adyen", "Outcome", "PayPal", "Stripe", "classify"]
