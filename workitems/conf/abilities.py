"""What Fencewatch can do on this installation's work table. Pages and commands ask this, not which kind of table it is.

Templates get it as `can`. What differs from one attached table to another is in `features/mirror/status.py`.
"""

from dataclasses import dataclass, replace

from fencewatch.workitems.conf.mirror import is_mirror, is_watching


@dataclass(frozen=True, kw_only=True)
class Abilities:
    """The features that a work table has."""

    act: bool = True  # users can change items, and an audit log records that
    run_jobs: bool = True  # Fencewatch's own workers claim the items
    pause: bool = True  # a job type can be paused
    list_finished: bool = True  # the work list has succeeded and closed items
    see_claims: bool = True  # the history has every claim, and not only what scans found


OWN = Abilities()
ATTACHED = Abilities(run_jobs=False, pause=False, see_claims=False)
WATCHED = replace(ATTACHED, act=False, list_finished=False)


def abilities() -> Abilities:
    """Return what this installation's work table can do. It runs no query."""
    if is_watching():
        return WATCHED
    return ATTACHED if is_mirror() else OWN
