"""Operational pages: health checks, metrics, error pages, workers, runbooks and the results of `fencewatch shadow`."""
