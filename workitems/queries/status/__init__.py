"""Queries for the state of the installation: its workers (workers.py), and the mirror of an attached table (mirror.py)."""
