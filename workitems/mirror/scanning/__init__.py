"""Reads many rows of the team's table: to find those that changed (start with reader.py), to count, and to search."""
