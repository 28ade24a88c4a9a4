"""The `Api` class (start with api.py), and its presets for Stripe, Adyen and PayPal. See docs/guides/providers.md."""
