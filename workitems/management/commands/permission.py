"""`fencewatch permission`: an alias of `fencewatch right`."""

from fencewatch.workitems.management.commands.right import Command  # noqa: F401
