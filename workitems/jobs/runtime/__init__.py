"""A job's thread and database connections, and their isolation from other jobs. Read cycle.py first.

Job code runs in a new thread, and so gets new Django connections (job_connections.py). Only their sessions outlive it
(sessions.py).
"""
