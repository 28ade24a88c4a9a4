"""The worker, which claims items and runs their handlers.

Start with attempt.py (one claim), then engine.py (many at once). runner.py and tasks.py are the entry points.
"""
