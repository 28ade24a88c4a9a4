"""Retention, erasure and legal holds."""
