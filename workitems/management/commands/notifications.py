"""`fencewatch notifications`: an alias of `fencewatch notices`."""

from fencewatch.workitems.management.commands.notices import Command  # noqa: F401
