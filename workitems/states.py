"""The shared vocabulary: item states and transitions, target types, quarantine reasons and verdicts."""

from enum import StrEnum

LEGACY = "legacy"
"""The job type of rows that were inserted without one."""

NAMELESS = "unregistered"
"""The job type of a message that names no valid job type."""


class State(StrEnum):
    """The state of a work item."""

    QUEUED = "queued"
    CLAIMED = "claimed"
    SUCCEEDED = "succeeded"
    FAILED_TERMINAL = "failed_terminal"
    UNKNOWN = "unknown"
    QUARANTINED = "quarantined"


class MirrorState(StrEnum):
    """The state that only a mirrored item can have. No worker, action or filter knows it."""

    GONE = "gone"  # its row was deleted, is hidden by row security, or has a state that is not mapped


RETRYING = "retrying"
"""The condition of a queued or claimed item whose last attempt has failed."""
GAVE_UP = "gave_up"
"""The outcome code of an unknown item whose row is a dead letter. The row's own code follows it after a colon."""
DEAD_LETTER = "dead_letter"
"""The outcome code by which a profile says that a queued row is the copy of a failed job in a dead letter queue."""
UNREADABLE = "unreadable"
"""The outcome code of a gone item that stands for a row which no scan has been able to read."""
WORKER_LOST = ("job_expired", "heartbeat_lost", "job_aborted", "attempt_lost")
"""The outcome codes by which a profile says that the queue has given up on a worker, which may still be running."""
TAKEN_BY_QUEUE = tuple(f"{GAVE_UP}:{code}" for code in WORKER_LOST)
"""The outcome codes of the items whose rows have a code of `WORKER_LOST`."""


def state_of(stored: str) -> State | MirrorState:
    """Return the state that the column `state` of an item holds."""
    return MirrorState.GONE if stored == MirrorState.GONE else State(stored)


ARROWS: tuple[tuple[State, str, State], ...] = (
    (State.QUEUED, "claim", State.CLAIMED),
    (State.QUEUED, "abandon", State.FAILED_TERMINAL),
    (State.QUEUED, "abandon", State.UNKNOWN),
    (State.QUEUED, "approve", State.QUEUED),
    (State.QUEUED, "run_now", State.QUEUED),
    (State.QUEUED, "reconcile", State.SUCCEEDED),
    (State.QUEUED, "reject", State.FAILED_TERMINAL),
    (State.QUEUED, "reject", State.UNKNOWN),
    (State.QUEUED, "cancel", State.FAILED_TERMINAL),
    (State.QUEUED, "webhook", State.SUCCEEDED),
    (State.QUEUED, "webhook", State.FAILED_TERMINAL),
    (State.QUEUED, "void", State.UNKNOWN),
    (State.CLAIMED, "takeover", State.CLAIMED),
    (State.CLAIMED, "begin", State.CLAIMED),
    (State.CLAIMED, "heartbeat", State.CLAIMED),
    (State.CLAIMED, "complete", State.SUCCEEDED),
    (State.CLAIMED, "fail", State.FAILED_TERMINAL),
    (State.CLAIMED, "release", State.QUEUED),
    (State.CLAIMED, "park", State.UNKNOWN),
    (State.CLAIMED, "quarantine", State.QUARANTINED),
    (State.CLAIMED, "sweep", State.QUEUED),
    (State.CLAIMED, "sweep", State.FAILED_TERMINAL),
    (State.CLAIMED, "sweep", State.UNKNOWN),
    (State.CLAIMED, "revoke", State.QUEUED),
    (State.CLAIMED, "revoke", State.UNKNOWN),
    (State.CLAIMED, "abandon", State.FAILED_TERMINAL),
    (State.CLAIMED, "abandon", State.UNKNOWN),
    (State.CLAIMED, "webhook", State.SUCCEEDED),
    (State.CLAIMED, "webhook", State.FAILED_TERMINAL),
    (State.CLAIMED, "void", State.UNKNOWN),
    (State.UNKNOWN, "confirm_exit", State.UNKNOWN),
    (State.UNKNOWN, "reconcile", State.UNKNOWN),
    (State.UNKNOWN, "reconcile", State.SUCCEEDED),
    (State.UNKNOWN, "reconcile", State.FAILED_TERMINAL),
    (State.UNKNOWN, "webhook", State.SUCCEEDED),
    (State.UNKNOWN, "webhook", State.FAILED_TERMINAL),
    (State.UNKNOWN, "redrive", State.QUEUED),
    (State.UNKNOWN, "run_elsewhere", State.UNKNOWN),
    (State.UNKNOWN, "approve", State.QUEUED),
    (State.UNKNOWN, "verdict", State.UNKNOWN),
    (State.UNKNOWN, "verdict", State.SUCCEEDED),
    (State.UNKNOWN, "abandon", State.FAILED_TERMINAL),
    (State.UNKNOWN, "void", State.UNKNOWN),
    (State.QUARANTINED, "approve", State.QUEUED),
    (State.QUARANTINED, "reconcile", State.SUCCEEDED),
    (State.QUARANTINED, "verdict", State.SUCCEEDED),
    (State.QUARANTINED, "reject", State.FAILED_TERMINAL),
    (State.QUARANTINED, "reject", State.UNKNOWN),
    (State.QUARANTINED, "replace", State.FAILED_TERMINAL),
    (State.QUARANTINED, "replace", State.UNKNOWN),
    (State.QUARANTINED, "cancel", State.FAILED_TERMINAL),
    (State.QUARANTINED, "void", State.UNKNOWN),
    (State.FAILED_TERMINAL, "redrive", State.QUEUED),
    (State.FAILED_TERMINAL, "abandon", State.FAILED_TERMINAL),
    (State.FAILED_TERMINAL, "replace", State.FAILED_TERMINAL),
    (State.FAILED_TERMINAL, "void", State.FAILED_TERMINAL),
)
"""Every allowed state transition as (from, verb, to). A release without attempts left is a `fail` or a `park`."""


class Target(StrEnum):
    """The kind of system in which the side effect happens. See docs/start/concepts.md, "Target types"."""

    A = "A"
    B = "B"
    C = "C"
    D = "D"
    E = "E"
    F = "F"


class SideEffect(StrEnum):
    """The class of a job's side effect, by the harm that a duplicate would do."""

    REVERSIBLE = "reversible"
    IDEMPOTENT = "idempotent"
    IRREVERSIBLE = "irreversible"


class QuarantineReason(StrEnum):
    """The reason why a payload is invalid. Nothing else leads to quarantine."""

    HASH_MISMATCH = "hash_mismatch"
    UNPARSEABLE = "unparseable"
    UNKNOWN_VERSION = "unknown_version"
    UNKNOWN_JOB_TYPE = "unknown_job_type"
    SCHEMA_INVALID = "schema_invalid"
    PAYLOAD_MISSING = "payload_missing"
    HANDLER_REFUSED = "handler_refused"


PENDING = "pending"
"""The outcome code of a queued item that its provider has accepted but not finished."""
CANCELLED = "cancelled_by_application"
"""The outcome code of an item that `Job.cancel` has withdrawn. Handlers and providers have their own `cancelled`."""
RAN_OUT = ("attempts_used_up", "never_begun")
"""The outcome codes of a failed item whose attempts ran out."""
RATE_LIMITED = "away:rate_limited"
"""The outcome code of a queued item whose provider has asked for a pause."""
RETRY = "retry"
"""The outcome code of a queued item whose last attempt had begun, and ended without an outcome."""

AWAY: dict[str, str] = {
    "away:payloads": "The payload store did not answer",
    "away:database": "The database did not answer the worker",
    "away:code": "The worker's code lacks a module that the handler imports",
    "away:release": "It needs another release of the job's code than the worker had",
    "away:broker": "The broker of the Celery task did not answer",
}
"""The outcome codes for an unavailable dependency of the worker, with their descriptions."""


class Verdict(StrEnum):
    """The result of a reconcile: the target system's answer to whether an operation's effect happened."""

    HAPPENED = "happened"
    DID_NOT_HAPPEN = "did_not_happen"
    CANNOT_TELL = "cannot_tell"


TARGET_NAME: dict[Target, str] = {
    Target.A: "same database",
    Target.B: "conditional store",
    Target.C: "idempotent API",
    Target.D: "plain external system",
    Target.E: "harmless work",
    Target.F: "Celery task",
}

DUPLICATE_RISK: dict[Target, str] = {
    Target.A: "The database rejects writes of late workers",
    Target.B: "The store rejects writes of late workers",
    Target.C: "The provider drops repeats for {window}",
    Target.D: "A retry may send it again",
    Target.E: "It may run more than once, which its owner says does no harm",
    Target.F: "It is handed over once, but Celery may run it more than once",
}
"""The protection against duplicate effects, by target type. None of the texts may promise "exactly once"."""


NO_OWNERS = {"owner": "service owner", "producer_team": "producer team", "system_owner": "on-call"}
"""The default team names of a foreign job type whose file names none."""


def next_owner(state: State, *, owner: str, producer_team: str, system_owner: str, is_foreign: bool = False) -> str:
    """Return a label for who must act next on an item in `state`. The other arguments describe its job type."""
    match state:
        case State.QUEUED | State.CLAIMED:
            return "Workers, automatically"
        case State.FAILED_TERMINAL if is_foreign and owner == NO_OWNERS["owner"]:
            return "No owner is declared"
        case State.QUARANTINED if is_foreign and producer_team == NO_OWNERS["producer_team"]:
            return "An approver"
        case State.FAILED_TERMINAL:
            return _with_role(owner, "service owner")
        case State.UNKNOWN:
            return "On-call" if system_owner == "on-call" else f"On-call, with {system_owner}"
        case State.QUARANTINED:
            return _with_role(producer_team, "producer team")
        case State.SUCCEEDED:
            return "Nobody"


def _with_role(name: str, role: str) -> str:
    return role.capitalize() if name == role else f"{name} ({role})"
