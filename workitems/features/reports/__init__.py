"""Reconciliation of unknown items against an uploaded provider report (CSV, xlsx, JSON or camt.053).

provider_file.py reads any format into a table, columns.py interprets its rows, and comparison.py compares them with the
items. Start with comparison.py. See docs/guides/reports.md.
"""
