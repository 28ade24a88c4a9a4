"""Queries for the producer teams' inbox. Start with inbox.py."""
