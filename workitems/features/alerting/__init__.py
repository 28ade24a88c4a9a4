"""Monitoring and alerting: Prometheus metrics, health problems, notifications and runbooks.

Start with notifications/health.py, which the overview, the health check and the notifications all use.
"""
