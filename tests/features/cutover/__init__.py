"""The cut-over from a Celery task to a job, and back."""
