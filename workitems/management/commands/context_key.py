"""`fencewatch context_key`: store the key with which the dashboard signs a user's identity for row-level security."""

from typing import Any

from django.conf import settings
from django.core.management.base import CommandError

from fencewatch.workitems.db.statements import fetch_value
from fencewatch.workitems.db.tenancy import install_context_key
from fencewatch.workitems.management.cross_shard import MainShardCommand

_VERSION = "SELECT max(version) FROM fencewatch.context_key WHERE retired_at IS NULL"


class Command(MainShardCommand):
    help = "Store FENCEWATCH_CONTEXT_KEY in the database (as the owner role). It replaces the earlier key."

    def handle(self, *args: Any, **options: Any) -> None:
        if settings.CONTEXT_KEY is None:
            raise CommandError("FENCEWATCH_CONTEXT_KEY is missing. Make one with `openssl rand -hex 32`.")
        before = fetch_value(_VERSION, using="owner")
        install_context_key(key=settings.CONTEXT_KEY)
        version = fetch_value(_VERSION, using="owner")
        self.write_result(
            "done", f"The key is stored as version {version} {'already' if version == before else 'now'}."
        )
        if before not in (None, version):
            self.stderr.write(f"Version {before} no longer works. Restart every dashboard with the new key.")
