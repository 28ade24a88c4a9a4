"""A drill's isolated data: a temporary copy of the job type, two tenants, and their items.

Regular workers do not know the copied job type, so they never claim its items. If the drill is killed, the keeper
deletes this data (drills.sql).
"""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from uuid import uuid4

from django.db import IntegrityError, transaction

from fencewatch.workitems import protocol
from fencewatch.workitems.db.statements import fetch_all, fetch_row, fetch_value
from fencewatch.workitems.db.tenancy import add_tenant
from fencewatch.workitems.features.readiness.drill.processes import CannotDrill
from fencewatch.workitems.features.readiness.drill.samples import Operation
from fencewatch.workitems.jobs.definition import JobType
from fencewatch.workitems.jobs.producer import Call, submit
from fencewatch.workitems.jobs.registration.job_type_table import sync
from fencewatch.workitems.protocol import Answer
from fencewatch.workitems.states import State, Target

SUFFIX = " (drill)"
ATTEMPTS = 9
_ROWS = 1_000
_OUTCOME = """
SELECT state, coalesce(outcome_code, '') FROM fencewatch.work_item WHERE tenant_id = %s AND operation_id = %s
"""
_FOUND = """
SELECT 1 FROM fencewatch.work_item w JOIN fencewatch.work_event e USING (item_id)
 WHERE w.tenant_id = %s AND w.operation_id = %s AND e.verb = 'reconcile'
   AND (e.outcome_code = 'happened' OR e.detail ->> 'answer' = 'pending')
"""


@dataclass(kw_only=True)
class Sandbox:
    """A temporary copy of a job type, on which a drill runs, with methods to enqueue and inspect the copy's items."""

    job: JobType
    copy: JobType
    tenants: tuple[str, str]
    run: str  # a random part of each operation id, which keeps drills apart
    made: int = 0

    def set_lease(self, seconds: int) -> None:
        """Set the lease duration of the drill's temporary job type to `seconds`, for future claims."""
        self.copy = replace(self.copy, lease=seconds, progress=seconds)
        sync({self.copy.name: self.copy}, reason="a drill")

    def operation(self, key: str, *, tenant: int = 0) -> Operation:
        """Create a drill `Operation` for the business key `key`, with an id of the same form as in production."""
        self.made += 1
        key = f"drill-{self.run}-{key}"
        tenant_id, operation_id = self.tenants[tenant], f"{self.job.name}/{key}"
        # The arguments may need the UUID key before the enqueue.
        query = "SELECT fencewatch.uuid_key(n, %s, %s, %s)::text FROM fencewatch.key_namespace n"
        uuid_key = fetch_value(query, [tenant_id, operation_id, self.copy.name], using="owner")
        return Operation(
            number=self.made, tenant_id=tenant_id, operation_id=operation_id, key=key, payload={}, uuid_key=uuid_key
        )

    def enqueue(self, operation: Operation, body: bytes) -> Answer:
        """Enqueue a drill's operation with the payload `body`. Return the outcome, such as a replay or a conflict."""
        call = Call(operation_id=operation.operation_id, job_type=self.copy.name, body=body)
        (answer,) = submit([call], tenant=operation.tenant_id, using="worker")
        return answer.outcome

    def outcome(self, operation: Operation) -> tuple[State | None, str]:
        """Return an item's state and outcome code. The state is None if the item no longer exists."""
        row = fetch_row(_OUTCOME, [operation.tenant_id, operation.operation_id], using="owner")
        return (None, "") if row is None else (State(row[0]), row[1])

    def was_found(self, operation: Operation) -> bool:
        """Return whether a lookup has found this operation at the target, finished or pending."""
        return bool(fetch_all(_FOUND, [operation.tenant_id, operation.operation_id], using="owner"))

    def count(self, condition: str) -> int:
        """Count the drill's items that match an SQL condition, excluding any that its handler enqueued."""
        query = f"SELECT count(*) FROM fencewatch.work_item WHERE job_type = %s AND {condition}"  # noqa: S608
        return int(fetch_value(query, [self.copy.name], using="owner"))

    def sweep(self) -> None:
        """Run the keeper's sweep, which changes the state of items that have an expired lease and no attempts left."""
        protocol.sweep(using="keeper")


@contextmanager
def sandbox(job: JobType) -> Iterator[Sandbox]:
    """Create a temporary copy of a job type for a drill, and delete it on exit. Raises CannotDrill if one is in use."""
    copy = replace(
        job,
        name=f"{job.name[:92]}{SUFFIX}",
        former_names=(),
        max_attempts=1 if job.target == Target.D else ATTEMPTS,
        attempts_ceiling=ATTEMPTS,
        auto_redrives=0,
        backoff=0,
        settle=0,
        foreign_claims=False,
        approve_first_run=False,
        hold_twins=None,
        recent_sign_in=None,
        limits=None,
        publish_outcomes=False,
        schedule=None,
        former=None,  # drill the job itself, even while a Celery task still runs in its place
    )
    first, second = fetch_value("SELECT fencewatch.tenants_of_drills(%s)", [[copy.name]], using="owner")
    made = Sandbox(job=job, copy=copy, tenants=(first, second), run=uuid4().hex[:12])
    try:
        with transaction.atomic(using="owner"):  # if this process is killed, the keeper finds all of this or nothing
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
    """Delete all data of a drill. `copy` is the name of the temporary job type that it created."""
    while fetch_value("SELECT fencewatch.forget_drills(%s, %s)", [_ROWS, copy], using="keeper") >= _ROWS:
        pass
