"""Backups of an installation of `fencewatch attach` in one file. Start with creating.py and restoring.py."""
