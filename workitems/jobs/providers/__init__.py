"""The `Api` class. Start with api.py. See docs/guides/providers.md."""
