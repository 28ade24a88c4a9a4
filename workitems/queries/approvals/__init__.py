"""Queries for requests that wait for a second approver."""
