"""The read-only dashboard of `fencewatch watch`, which shows a mirror of a foreign table. Start with views.py."""
