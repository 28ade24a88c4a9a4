"""Fencewatch's copy of the team's rows, in its own database. Start with mirror.py and sync.sql."""
