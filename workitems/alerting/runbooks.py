"""Runbooks: what an alert or a trouble means, and what to do.

They are the pages of docs/runbooks. The package contains them, so that people can read them without the internet.
"""

import re
from collections.abc import Mapping
from functools import cache
from pathlib import Path
from urllib.parse import urlencode

from django.conf import settings

from fencewatch import version
from fencewatch.workitems.db import shards

INDEX = "README"
# By the state that pages and notices show.
_OF_WAITING = {
    "stalled": "work-stalled",
    "without_progress": "no-progress",
    "quarantined": "many-quarantined",
    "unknown": "many-unknown",
}
# Refusals after which a person has to do something outside Fencewatch first.
_OF_REFUSAL = {
    "unregistered": "work-waits",
    "suspended": "database-restored",
    **dict.fromkeys(("no_reconciler", "system_changed", "no_fresh_verdict", "key_window_over"), "unknown-too-long"),
}


@cache
def runbooks() -> Mapping[str, str]:
    """The Markdown of each runbook by its name, such as `many-unknown`. `README` lists all alerts."""
    folder = Path(version.__file__).with_name("runbooks")
    return {page.stem: page.read_text("utf-8") for page in sorted(folder.glob("*.md"))}


def title_of(name: str) -> str:
    """The heading of a runbook."""
    found = re.match(r"# (.+)", runbooks()[name])
    return found[1] if found else name


def for_waiting(state: str, *, can_ask: bool = True) -> str:
    """The name of the runbook for items that wait in a state; empty: none. `can_ask`: the job type has a reconciler."""
    return "unknown-too-long" if state == "unknown" and not can_ask else _OF_WAITING.get(state, "")


def for_refusal(because: str | None) -> str:
    """The name of the runbook that helps after a refusal; empty: its sentence says enough."""
    return _OF_REFUSAL.get(because or "", "")


def site() -> str:
    """The address of the pages, with a slash at its end; empty if FENCEWATCH_URL is not set."""
    url = getattr(settings, "URL", "")  # where only jobs run, there is none
    if not url:
        return ""
    base, prefix = url.rstrip("/"), settings.FORCE_SCRIPT_NAME or ""
    return f"{base if base.endswith(prefix) else base + prefix}/"


def shard_site() -> str:
    """Return the dashboard's base URL for the current shard, or "" if FENCEWATCH_URL is not set."""
    return f"{site()}in/{shards.current_shard()}/" if site() and shards.is_sharded() else site()


def runbook_url(name: str, *, job_type: str = "") -> str:
    """The address of a runbook for messages; empty if FENCEWATCH_URL is not set."""
    query = f"?{urlencode({'type': job_type})}" if job_type else ""
    return f"{site()}runbooks/{name}/{query}" if site() and name else ""
