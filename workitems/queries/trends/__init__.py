"""Queries for the charts."""
