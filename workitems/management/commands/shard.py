"""`fencewatch shard`: an alias of `fencewatch database`."""

from fencewatch.workitems.management.commands.database import Command  # noqa: F401
