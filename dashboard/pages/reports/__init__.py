"""Verdicts for unknown items from a provider's report file: upload, column mapping and findings. Start with views.py."""
