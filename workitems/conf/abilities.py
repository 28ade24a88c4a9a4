"""Capability flags of this installation's work table. Pages and commands check these, not the kind of table.

Templates get it as `can`. What differs from one attached table to another is in `queries/status/mirror.py`.
"""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Literal

from fencewatch.workitems.conf.mirror import is_mirror, is_watching

Sort = Literal["permissions", "entries", "details", "routes", "commands", "filters", "runbooks"]


@dataclass(frozen=True, kw_only=True)
class Feature:
    """The routes, commands and other names that require the capability `needs`. `why_not` is the refusal's message."""

    needs: str
    why_not: str
    names: Mapping[Sort, tuple[str, ...]]


# Actions are not here, because the database refuses them: `NOT_ON_MIRROR` has them, and so their permissions and audit
# entries. `details` are those of a job type in the audit log.
FEATURES = (
    Feature(
        needs="pause",
        why_not="Fencewatch cannot pause a job type, because your own workers claim the rows.",
        names={
            "details": ("held_until", "held_reason", "held_by"),
            "routes": ("hold", "release_hold"),
            "runbooks": ("long-pause",),
        },
    ),
    Feature(
        needs="see_claims",
        why_not="Scans see only some of your workers' claims. The list of work shows the worker of each item.",
        names={"routes": ("workers",), "filters": ("event",), "runbooks": ("many-takeovers", "late-writes")},
    ),
    Feature(
        needs="run_jobs",
        why_not="Readiness checks, Celery tasks and cut-overs are for job types that Fencewatch's own workers run.",
        names={
            "permissions": ("review_data_flow",),
            "entries": (
                *("drill_record", "worker_allow", "worker_withdraw", "worker_change"),
                *("webhook", "webhook_token_add", "webhook_token_revoke"),
            ),
            "details": (
                *("priority", "schedule", "publish_outcomes"),
                *("approve_first_run", "auto_redrives", "redrive_failed"),
            ),
            "routes": (
                *("readiness", "confirm", "prove", "inventory-export"),
                *("shadow", "cut-overs", "cut_over", "switch_back"),
            ),
            "commands": ("worker", "webhook_token", "readiness", "drill", "shadow"),
            "filters": ("pending",),
            "runbooks": (
                "no-worker",
                "nothing-wakes-workers",
                "sweep-late",
                "outcomes-not-sent",
                "provider-contradicts",
            ),
        },
    ),
    Feature(
        needs="own_rows",
        why_not="Fencewatch does not see all that is enqueued, so it cannot look for suspected duplicates.",
        names={
            "permissions": ("see_to",),
            "entries": (
                *("cancel", "producer_add", "producer_revoke", "producer_change"),
                *("adopt_again", "adopt_undo", "end_resend_period"),
                *("move_begin", "move_out", "move_in", "move_undo", "move_erase", "tenant_lost", "tenant_recover"),
            ),
            "details": ("hold_twins_seconds",),
            "routes": ("twins",),
            "commands": ("setup", "adopt", "shard"),
            "runbooks": ("move-broken-off",),
        },
    ),
)


@dataclass(frozen=True, kw_only=True)
class Abilities:
    """The features that a work table has."""

    act: bool = True  # users can change items, and an audit log records that
    run_jobs: bool = True  # Fencewatch's own workers claim the items
    pause: bool = True  # a job type can be paused
    list_finished: bool = True  # the work list has succeeded and closed items
    see_claims: bool = True  # the history has every claim, and not only what scans found
    own_rows: bool = True  # Fencewatch enqueues, replaces and removes the rows, and reads them without a scan
    remember: bool = True  # accounts, trends and links outlast the process
    search_table: bool = False  # a search also reads the team's table, for the rows that are not listed

    def lacking(self, *sorts: Sort) -> dict[str, str]:
        """Return the names of these sorts that this table has no use for, each with the reason."""
        lacked = [feature for feature in FEATURES if not getattr(self, feature.needs)]
        return {name: one.why_not for one in lacked for sort in sorts for name in one.names.get(sort, ())}


OWN = Abilities()
ATTACHED = Abilities(run_jobs=False, pause=False, see_claims=False, own_rows=False, search_table=True)
WATCHED = replace(ATTACHED, act=False, list_finished=False, remember=False, search_table=False)


def abilities() -> Abilities:
    """Return what this installation's work table can do. It runs no query."""
    if is_watching():
        return WATCHED
    return ATTACHED if is_mirror() else OWN
