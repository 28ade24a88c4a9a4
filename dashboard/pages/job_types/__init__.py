"""Pages about job types: their list (views.py), their readiness for production, and the cutover from Celery."""
