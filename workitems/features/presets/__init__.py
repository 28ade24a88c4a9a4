"""The `Api` presets for Stripe, Adyen and PayPal. Start with preset.py. See docs/guides/providers.md."""
