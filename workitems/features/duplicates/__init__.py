"""Detection of suspected duplicates: items with an earlier item's payload but a different operation id.

They are called twins in SQL. Start with duplicates.sql; tasks.py only schedules it.
"""
