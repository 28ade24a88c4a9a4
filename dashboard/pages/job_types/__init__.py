"""Pages about job types: the inventory with holds (views.py), the readiness board and the cutover from Celery."""
