"""Restore handling: detect that the database was restored or replaced, suspend work, and resume it safely.

Start with marks.py, which does the detection. epochs.py resumes work.
"""
