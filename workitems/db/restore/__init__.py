"""Restore handling: detect that the database was restored or replaced, suspend work, and start a new epoch.

Start with marks.py, which does the detection. epochs.py resumes work.
"""
