"""Resuming work after a restore, which db/restore/ has detected. Start with resuming.py."""
