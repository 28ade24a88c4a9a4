"""Drafts a profile from a table's definition and values, for its owner to check. Start with draft.py."""
