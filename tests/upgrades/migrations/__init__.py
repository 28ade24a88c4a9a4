"""The migrations of a later release that exists only here: today's, and one more."""

from fencewatch.workitems import migrations

__path__.extend(migrations.__path__)
