"""Providers: how their replies are read, and the presets for Stripe, Adyen and PayPal. See docs/guides/providers.md."""
