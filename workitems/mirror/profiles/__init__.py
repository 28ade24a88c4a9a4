"""Chooses, checks and drafts the profile of a table. The built-in ones are in libraries/. Start with mistakes.py."""
