"""Watching an existing Celery application by its own events: what ran twice, overlapped, ended late or was lost."""
