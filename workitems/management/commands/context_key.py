"""`fencewatch context_key`: store the key with which the dashboard signs a user's identity for row-level security."""

from typing import Any

from django.conf import settings
from django.core.management.base import CommandError

from fencewatch.workitems.db.tenancy import install_context_key
from fencewatch.workitems.management.cross_shard import MainShardCommand


class Command(MainShardCommand):
    help = "Store FENCEWATCH_CONTEXT_KEY in the database (as the owner role). It replaces the earlier key."

    def handle(self, *args: Any, **options: Any) -> None:
        if settings.CONTEXT_KEY is None:
            raise CommandError("FENCEWATCH_CONTEXT_KEY is missing. Make one with `openssl rand -hex 32`.")
        install_context_key(key=settings.CONTEXT_KEY)
        self.stdout.write("done")
