"""Metrics: numbers about the work of all tenants together, for monitoring. They name no tenant and no operation."""
