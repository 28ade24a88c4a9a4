"""Tells whether this process serves the mirror of a team's table, as `fencewatch attach` and `fencewatch watch` do."""

from django.conf import settings

from fencewatch.workitems.conf import options


def is_watching() -> bool:
    """Return whether this is the read-only, temporary dashboard of `fencewatch watch`."""
    return options.is_own_project() and getattr(settings, "WATCHES", False)


def is_mirror() -> bool:
    """Return whether the items are copies of the rows of an attached or a watched table. It runs no query."""
    return bool(options.ATTACHED_URL) or is_watching()
