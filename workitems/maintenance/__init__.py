"""Periodic tasks, leader election and process supervision. Start with periodic_tasks.py."""
