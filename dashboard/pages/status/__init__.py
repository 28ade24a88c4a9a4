"""Operational endpoints and pages: health checks, metrics, error handlers, workers, shadowed Celery tasks and runbooks."""
