"""Prometheus metrics, aggregated over all tenants and free of tenant and operation ids. Start with exposition.py."""
