"""The read-only checks of `fencewatch doctor`. Start with `CHECKS` in installation.py."""
