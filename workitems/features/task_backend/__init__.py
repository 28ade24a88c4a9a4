"""The backend for `django.tasks`, which runs each `@task` as a job. Start with backend.py."""
