"""Periodic jobs: their timer and their history. Start with periodic_jobs.py."""
