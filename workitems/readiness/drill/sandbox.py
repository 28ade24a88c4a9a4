"""Stand-in: the copy of a job type that a drill works with, its two tenants, and its items.

No other worker knows the copy, so none takes its items. Nothing of it stays after the drill. If the drill is killed, the
keeper removes what is left (drills.sql).
"""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from uuid import uuid4

from django.db import IntegrityError, connections, transaction

from fencewatch.workitems import protocol
from fencewatch.workitems.db.tenancy import add_tenant
from fencewatch.workitems.errors import BadItem
from fencewatch.workitems.jobs.definition import JobType
from fencewatch.workitems.jobs.job_type_table import sync
from fencewatch.workitems.jobs.producer import Call, submit
from fencewatch.workitems.jobs.stores import OTHER_BYTES
from fencewatch.workitems.protocol import Answer
from fencewatch.workitems.readiness.drill.processes import CannotDrill
from fencewatch.workitems.readiness.drill.samples import Operation
from fencewatch.workitems.states import State, Target

SUFFIX = " (drill)"
ATTEMPTS = 9
_ROWS = 1_000


@dataclass(kw_only=True)
class StandIn:
    """The copy of one job type in the database."""

    job: JobType
    copy: JobType
    tenants: tuple[str, str]
    run: str  # a part of each operation id, so that no two drills have the same one
    made: int = 0

    def set_lease(self, seconds: int) -> None:
        """Let claims from now on have leases of this length."""
        self.copy = replace(self.copy, lease=seconds, progress=seconds)
        sync({self.copy.name: self.copy}, reason="a drill")

    def operation(self, key: str, *, tenant: int = 0) -> Operation:
        """A new operation with this key, whose id has the same form as in earnest."""
        self.made += 1
        key = f"drill-{self.run}-{key}"
        tenant_id, operation_id = self.tenants[tenant], f"{self.job.name}/{key}"
        with connections["owner"].cursor() as cursor:  # the arguments may need it before the enqueue
            cursor.execute(
                "SELECT fencewatch.uuid_key(n, %s, %s, %s)::text FROM fencewatch.key_namespace n",
                [tenant_id, operation_id, self.copy.name],
            )
            (uuid_key,) = cursor.fetchone()
        return Operation(
            number=self.made, tenant_id=tenant_id, operation_id=operation_id, key=key, payload={}, uuid_key=uuid_key
        )

    def enqueue(self, operation: Operation, body: bytes) -> Answer:
        """Enqueue this as a producer does. Returns the answer."""
        call = Call(operation_id=operation.operation_id, job_type=self.copy.name, body=body)
        try:
            (answer,) = submit([call], tenant=operation.tenant_id, using="worker")
        except BadItem as error:
            if str(error) == OTHER_BYTES:  # a bucket has the payloads, and refuses first
                return Answer.CONFLICT
            raise
        return answer.outcome

    def outcome(self, operation: Operation) -> tuple[State | None, str]:
        """The state and the outcome code of an item. No state: the item is gone."""
        with connections["owner"].cursor() as cursor:
            cursor.execute(
                "SELECT state, coalesce(outcome_code, '') FROM fencewatch.work_item"
                " WHERE tenant_id = %s AND operation_id = %s",
                [operation.tenant_id, operation.operation_id],
            )
            row = cursor.fetchone()
        return (None, "") if row is None else (State(row[0]), row[1])

    def was_found(self, operation: Operation) -> bool:
        """True if a look-up has found this operation at the target, finished or pending."""
        with connections["owner"].cursor() as cursor:
            cursor.execute(
                "SELECT FROM fencewatch.work_item w JOIN fencewatch.work_event e USING (item_id)"
                " WHERE w.tenant_id = %s AND w.operation_id = %s AND e.verb = 'reconcile'"
                " AND (e.outcome_code = 'happened' OR e.detail ->> 'answer' = 'pending')",
                [operation.tenant_id, operation.operation_id],
            )
            return bool(cursor.rowcount)

    def count(self, condition: str) -> int:
        """How many items of the drill fit a condition. What a handler enqueues belongs to other job types."""
        with connections["owner"].cursor() as cursor:
            cursor.execute(
                f"SELECT count(*) FROM fencewatch.work_item WHERE job_type = %s AND {condition}",  # noqa: S608
                [self.copy.name],
            )
            return int(cursor.fetchone()[0])

    def sweep(self) -> None:
        """Move on what has no attempt left, as the keeper does every minute."""
        protocol.sweep(using="keeper")


@contextmanager
def stand_in(job: JobType) -> Iterator[StandIn]:
    """Make a copy of a job type, and remove everything of it at the end.

    Raises: CannotDrill if another drill of this job type is under way.
    """
    copy = replace(
        job,
        name=f"{job.name[:92]}{SUFFIX}",
        max_attempts=1 if job.target == Target.D else ATTEMPTS,
        attempts_ceiling=ATTEMPTS,
        auto_redrives=0,
        backoff=0,
        settle=0,
        foreign_claims=False,
        approve_first_run=False,
        hold_twins=None,
        publish_outcomes=False,
        former=None,  # the drill is about the job itself, also while a Celery task still runs in its place
    )
    with connections["owner"].cursor() as cursor:
        cursor.execute("SELECT fencewatch.tenants_of_drills(%s)", [[copy.name]])
        first, second = cursor.fetchone()[0]
    made = StandIn(job=job, copy=copy, tenants=(first, second), run=uuid4().hex[:12])
    try:
        with transaction.atomic(using="owner"):  # if this is killed, the keeper finds all of it or nothing
            for number, tenant_id in enumerate(made.tenants, start=1):
                add_tenant(tenant_id=tenant_id, label=f"Drill {number}")
            made.set_lease(job.lease)
    except IntegrityError:
        raise CannotDrill(
            f"a drill of {job.name} is under way, or was killed less than 15 minutes ago. Try again later."
        ) from None
    try:
        yield made
    finally:
        forget(copy.name)


def forget(copy: str) -> None:
    """Remove everything of a drill."""
    with connections["keeper"].cursor() as cursor:
        while True:
            cursor.execute("SELECT fencewatch.forget_drills(%s, %s)", [_ROWS, copy])
            if cursor.fetchone()[0] < _ROWS:
                return
