"""Restores: notice that the database went back or is another one, and start a new epoch. Begin with marks.py."""
