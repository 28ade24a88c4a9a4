"""Queries for the load and the pauses of job types."""
