"""Queries for the work list (lists.py) and for an item's page (item.py)."""
