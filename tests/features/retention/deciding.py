"""What tests do with decisions about erasures and legal holds: press buttons, and read answers and the audit log."""

from collections.abc import Callable
from typing import Any
from uuid import UUID

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems.features.retention import erasures
from fencewatch.workitems.features.retention.erasures import ErasureResult
from tests.features.retention.erasing import read

DONE = ("applied", None)
TOO_LATE = ("changed", "changed_meanwhile")


def refused(because: str) -> tuple[str, str]:
    return "refused", because


def decide(
    person: Any, verb: Callable[..., ErasureResult], *given: Any, reason: str = "request 17"
) -> tuple[str, str | None]:
    """Press the button of a verb. Returns the outcome, and the code of the reason if nothing was done."""
    more = {} if verb is erasures.cancel else {"reason": reason}
    with operator_context(person.pk, writes=True):
        answer = verb(*given, **more)
    return answer.outcome, answer.because


def entries(superuser: Any, person: Any, *verbs: str) -> list[tuple[Any, ...]]:
    """
    What a person did with these verbs, the oldest first, as the audit log has it.

    Each entry has the outcome, the digests of tenant and operation, the subject, and the other person.
    """
    found = superuser.execute(
        "SELECT outcome, tenant_digest, op_digest, subject, second_person FROM audit_entry"
        " WHERE actor = %s AND verb = ANY (%s) ORDER BY entry_id",
        [person.pk, list(verbs)],
    )
    return list(found.fetchall())


def stages(person: Any, *made: UUID) -> list[str]:
    """How far these erasures are."""
    return [read(person, erasure).stage for erasure in made]


def operations(superuser: Any) -> set[tuple[str, str]]:
    """All items that are there, by tenant and operation id."""
    return set(superuser.execute("SELECT tenant_id, operation_id FROM work_item").fetchall())


def free_tenants(superuser: Any) -> set[bytes]:
    """The tenants that no open transaction has locked."""
    return {found for (found,) in superuser.execute("SELECT tenant_digest FROM tenant FOR UPDATE SKIP LOCKED")}
