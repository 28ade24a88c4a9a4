"""Queries for the Workers page. Start with workers.py."""
