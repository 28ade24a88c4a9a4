"""Finds the rows of the team's table that have changed. Start with reader.py."""
