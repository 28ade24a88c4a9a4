"""Repeats each action in the team's table, and keeps the audit log true across both databases. Start with writes.py."""
