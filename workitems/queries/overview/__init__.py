"""Queries for the overview and its causes. Start with overview.py."""
