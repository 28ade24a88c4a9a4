"""Access to the runbooks (docs/runbooks), which ship in the package so that the dashboard can serve them offline."""

import re
from collections.abc import Mapping
from functools import cache
from pathlib import Path
from urllib.parse import urlencode

from django.conf import settings

from fencewatch import version
from fencewatch.workitems.conf import environment, options
from fencewatch.workitems.conf.abilities import abilities
from fencewatch.workitems.features.cluster import shards

INDEX = "README"
# Runbooks by the state that the dashboard and notifications show.
_OF_WAITING = {
    "stalled": "work-stalled",
    "retrying": "keeps-failing",
    "without_progress": "no-progress",
    "quarantined": "many-quarantined",
    "unknown": "many-unknown",
}
# Runbooks for the refused actions that first need a step outside Fencewatch.
_OF_REFUSAL = {
    "unregistered": "work-waits",
    "suspended": "database-restored",
    **dict.fromkeys(("no_reconciler", "system_changed", "no_fresh_verdict", "key_window_over"), "unknown-too-long"),
}


@cache
def runbooks() -> Mapping[str, str]:
    """Return each runbook's Markdown by name, such as `many-unknown`. `README` is the index of all alerts."""
    folder = Path(version.__file__).with_name("runbooks")
    return {page.stem: page.read_text("utf-8") for page in sorted(folder.glob("*.md"))}


def offered() -> list[str]:
    """Return the names of the runbooks whose trouble this installation's table can have."""
    lacking = abilities().lacking("runbooks")
    return [name for name in runbooks() if name != INDEX and name not in lacking]


def title_of(name: str) -> str:
    """Return a runbook's heading."""
    found = re.match(r"# (.+)", runbooks()[name])
    return found[1] if found else name


def for_waiting(state: str, *, can_ask: bool = True) -> str:
    """Return the name of the runbook for items that wait in `state`, or "" if there is none."""
    # `can_ask` says whether the items' job type has a reconciler.
    return "unknown-too-long" if state == "unknown" and not can_ask else _OF_WAITING.get(state, "")


def for_refusal(because: str | None) -> str:
    """Return the name of the runbook for an operator action refused with the code `because`, or "" if it has none."""
    return _OF_REFUSAL.get(because or "", "")


def site() -> str:
    """Return the dashboard's base URL with a trailing slash, or "" if FENCEWATCH_URL is not set."""
    url = getattr(options, "URL", environment.text("FENCEWATCH_URL"))  # a worker in a project has only the variable
    if not url:
        return ""
    base, prefix = url.rstrip("/"), (options.is_own_project() and settings.FORCE_SCRIPT_NAME) or ""
    return f"{base if base.endswith(prefix) else base + prefix}/"


def shard_site() -> str:
    """Return the dashboard's base URL for the current shard, or "" if FENCEWATCH_URL is not set."""
    return f"{site()}in/{shards.current_shard()}/" if site() and shards.is_sharded() else site()


def runbook_url(name: str, *, job_type: str = "") -> str:
    """Return a runbook's absolute URL, or "" if `name` is empty or FENCEWATCH_URL is not set."""
    query = f"?{urlencode({'type': job_type})}" if job_type else ""
    return f"{site()}runbooks/{name}/{query}" if site() and name else ""
