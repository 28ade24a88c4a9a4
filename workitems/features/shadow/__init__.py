"""Shadow mode: observes a Celery application's events to find duplicate, overlapping and lost task runs.

Start with `watcher`, which feeds the events to `ledger` and stores the results through `record`.
"""
