"""Process plumbing: logging, start-up checks, the gunicorn worker, and Celery's tasks, consumer and scheduler.

Each module stands alone. settings.py, celery.py and the gunicorn configurations one level up wire them in.
"""
