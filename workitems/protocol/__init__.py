"""The queue protocol: every statement that producers and workers run against the work table.

Read enqueue.py, lease.py (claiming) and fence.py (writes under a fencing token), with their SQL in protocol.sql.
"""

from fencewatch.workitems.protocol.enqueue import Answer, Enqueued, NewItem, enqueue, enqueue_many
from fencewatch.workitems.protocol.fence import (
    begin,
    complete,
    fail,
    heartbeat,
    lock,
    note_error,
    note_reconcile,
    note_rejected,
    park,
    quarantine,
    refer,
    references,
    release,
    write,
)
from fencewatch.workitems.protocol.lease import Claim, Due, Swept, claim, due, sweep
from fencewatch.workitems.protocol.refusals import reject_intake
from fencewatch.workitems.protocol.writes import Verb, Write, send

__all__ = [
    "Answer",
    "Claim",
    "Due",
    "Enqueued",
    "NewItem",
    "Swept",
    "Verb",
    "Write",
    "begin",
    "claim",
    "complete",
    "due",
    "enqueue",
    "enqueue_many",
    "fail",
    "heartbeat",
    "lock",
    "note_error",
    "note_reconcile",
    "note_rejected",
    "park",
    "quarantine",
    "refer",
    "references",
    "reject_intake",
    "release",
    "send",
    "sweep",
    "write",
]
