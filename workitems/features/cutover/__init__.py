"""The switch from a Celery task to a job, and back. Start with celery_task.py. See docs/migrate/cutover.md."""
