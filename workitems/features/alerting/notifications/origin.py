"""Where a notification comes from, so that those of staging and production differ."""

import hashlib
import json
import re
from dataclasses import dataclass

from fencewatch.workitems.db.statements import fetch_row
from fencewatch.workitems.features.alerting.notifications.plain_text import plain_words
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.mirror.table.database_name import attached_database


@dataclass(frozen=True, kw_only=True)
class Origin:
    """The installation and the database that notifications are about."""

    name: str = ""  # of the attached database or the shard, if there is one
    identity: str = ""  # tells apart installations with equal names

    def title(self, subject: str, *, is_reminder: bool = False) -> str:
        """Return a message's title."""
        source = f" from {plain_words(self.name)}" if self.name else ""
        return f"Fencewatch{' reminder' * is_reminder}{source}: {subject}"

    def incident(self, *subject: str, prefix: str = "") -> str:
        """Return the key of a pager's incident. It is the same in each notifier, and far below 255 characters."""
        digest = hashlib.sha256(json.dumps([self.identity, self.name, prefix, *subject]).encode()).hexdigest()
        name = re.sub(r"[^\w.]+", "-", self.name, flags=re.ASCII)
        return "-".join(filter(None, [prefix[:60] or "fencewatch", name[:60], digest[:20]]))


def read_origin(*, using: str = "keeper") -> Origin:
    """Return the origin of this database's notifications."""
    installation, ours = fetch_row("SELECT installation, current_database() FROM fencewatch.this_run()", using=using)
    if attached := attached_database():
        return Origin(name=attached, identity=str(installation))
    return Origin(name=shards.current_shard() if shards.is_sharded() else "", identity=f"{installation} {ours}")
