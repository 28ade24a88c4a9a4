"""Fake external services that the demo's jobs call. They import neither Django nor workitems. Start with payments.py."""
