"""One adapter per target type, each protecting against stale workers and retries. Start with same_database.py."""
