"""Queries for batches. Start with batches.py."""
