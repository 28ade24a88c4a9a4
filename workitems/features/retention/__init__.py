"""Data retention and erasure: archiving and deleting old data, erasure requests, and legal holds.

Start with rules.py for the retention periods and tasks.py for the keeper's work. The logic is in SQL: rounds.sql
removes finished items, erasures.sql records users' erasure requests, and erasing.sql executes them.
"""
