"""The `@job` decorator, and the handler that calls its function. Start with function_job.py."""
