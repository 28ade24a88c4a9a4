"""Suspensions and new epochs, without a real restore."""

from typing import Any

from fencewatch.workitems.features.restores import epochs


def suspend(dba: Any, because: str = "went_back") -> None:
    """Suspend the database of this superuser's connection."""
    if because == "other_database":
        dba.execute(
            "UPDATE fencewatch.epoch SET identity = 'elsewhere', installation = coalesce(installation, gen_random_uuid())"
        )
    elif because == "awaits_confirmation":
        restore(kind="claimed")
    else:
        dba.execute("SELECT fencewatch.suspend(%s)", [because])


def restore(**options: Any) -> epochs.Epoch:
    """Start a new epoch, a lossy one unless `kind` says otherwise. The options are those of `epochs.start`."""
    return epochs.start(**{"kind": "lossy", **options})[0]
