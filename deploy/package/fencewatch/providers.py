"""Presets for providers, and the default classifier: `from fencewatch.providers import Stripe`."""

from fencewatch.workitems.features.presets.adyen import Adyen
from fencewatch.workitems.features.presets.paypal import PayPal
from fencewatch.workitems.features.presets.stripe import Stripe
from fencewatch.workitems.jobs.classification.classifier import classify
from fencewatch.workitems.jobs.classification.outcome import Outcome

__all__ = ["Adyen", "Outcome", "PayPal", "Stripe", "classify"]
