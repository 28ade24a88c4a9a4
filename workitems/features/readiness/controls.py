"""The nine readiness controls: the requirements that a job type must meet to count as safe to run.

Their evidence comes from automatic checks (`CHECKS`), facts that users declare (`ATTESTATIONS`) and the faults that a
drill injects (`FAULTS`).
"""

from dataclasses import dataclass

CHECKS: dict[str, str] = {
    "tenant_in_key": "Two tenants can use the same operation id",
    "payload_bound": "The same operation with another payload is refused",
    "claimed_once": "Workers that claim at the same time get different items",
    "late_write_refused": "Writes with a stale fencing token change nothing",
    "guard_in_place": "The database's guard and schema match this version",
    "target_refuses": "The target refuses late writes, or its limits are recorded",
    "reconciler_answers": "The target can be queried for an outcome, or an operator decides",
    "attempts_end": "Attempts are limited, and an uncertain outcome ends as unknown",
    "acknowledged_late": "A message is acknowledged only after the commit",
}
"""The title of each automatic check, by code."""

NEXT_STEPS: dict[str, str] = {
    "tenant_in_key": "Find out who changed the work table: `fencewatch drift` names each difference.",
    "payload_bound": "Find out who changed the work table: `fencewatch drift` names each difference.",
    "claimed_once": "Find out who changed the work table: `fencewatch drift` names each difference.",
    "late_write_refused": "Install the rules again by `fencewatch drift --install`.",
    "guard_in_place": "Find out who changed the rules. `fencewatch drift --install` installs most of them again.",
    "target_refuses": "Fix the job type: its handler, its key record, or its target.",
    "reconciler_answers": "Fix the reconciler or its connection. Until then, operators resolve unknown items.",
    "attempts_end": "Find out who changed the rules. `fencewatch drift --install` installs most of them again.",
    "acknowledged_late": "Install this version of Fencewatch again: its code was changed.",
}
"""The suggested fix for each failed check."""

ATTESTATIONS: dict[str, str] = {
    "end_to_end_owner": "End-to-end owner, from the request to the effect",
    "runbook": "Runbook for when this work goes wrong",
    "alert_route": "Alert route for when this work waits or fails",
    "retention_owner": "Owner of its data retention",
    "data_flow_review": "Reviewer of its personal data flows",
}
"""The title of each kind of attestation."""

FAULTS: dict[str, str] = {
    "pause": "A worker sleeps before its write, and wakes up after another one took over",
    "kill": "A worker dies after the effect, before recording it",
    "late": "A write arrives after another worker has taken over",
    "same_key": "The same key is sent twice, and then with another payload",
    "two_tenants": "Two tenants use the same key",
    "failover": "The database fails over in the middle of a claim",
}
"""The title of each injected fault, by code. `failover` needs a standby, so it counts only if a drill has run it."""

ALWAYS_DRILLED = tuple(fault for fault in FAULTS if fault != "failover")


@dataclass(frozen=True, kw_only=True)
class Control:
    """A readiness requirement, with the checks, attestations and injected faults that are its evidence."""

    number: int
    title: str
    checks: tuple[str, ...] = ()
    attestations: tuple[str, ...] = ()
    faults: tuple[str, ...] = ()


CONTROLS = (
    Control(
        number=1,
        title="Each operation has a lasting identity within its tenant",
        checks=("tenant_in_key",),
        faults=("two_tenants",),
    ),
    Control(
        number=2,
        title="An identity belongs to one payload",
        checks=("payload_bound",),
        faults=("same_key",),
    ),
    Control(number=3, title="Only one worker gets a claim", checks=("claimed_once",), faults=("failover",)),
    Control(
        number=4,
        title="Only the latest claim can write",
        checks=("late_write_refused", "guard_in_place"),
        faults=("pause",),
    ),
    Control(
        number=5,
        title="The target refuses late writes, or its limits are known",
        checks=("target_refuses",),
        faults=("late",),
    ),
    Control(
        number=6,
        title="An uncertain outcome is reconciled, never blindly retried",
        checks=("reconciler_answers",),
        faults=("kill",),
    ),
    Control(
        number=7,
        title="Attempts are limited, and then an owner takes over",
        checks=("attempts_end",),
        attestations=("end_to_end_owner", "runbook", "alert_route"),
    ),
    Control(number=8, title="Nothing is acknowledged before it is stored", checks=("acknowledged_late",)),
    Control(
        number=9,
        title="Data is kept as briefly as possible, and has an owner",
        attestations=("retention_owner", "data_flow_review"),
    ),
)
