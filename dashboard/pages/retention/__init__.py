"""Pages for retention periods, legal holds and erasure. See views.py."""
