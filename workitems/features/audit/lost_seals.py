"""Detection of published audit seals that the database no longer has, after a restore or a truncation of its log."""

from collections.abc import Iterable, Iterator, Sequence

from fencewatch.workitems.db.statements import execute, fetch_all, fetch_value
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.features.audit.checkpoints import Seal, numbered


class NotInLog(FencewatchError):
    """A published seal is missing from the audit log or differs from it, and no restore explains that."""

    def __init__(self, seal: Seal, consequence: str = "") -> None:
        super().__init__(
            f"seal {seal.seal_id} was published and is not in the log as it was: nothing is signed.{consequence}"
            " Keep a copy of both, then run `fencewatch audit verify --published`."
        )


def missing(newest_first: Iterable[Seal], *, using: str) -> Iterator[Seal]:
    """Yield the published seals that the database's audit log lacks, except those already recorded as lost.

    The search stops at the first published seal that the log has. Raises NotInLog if the log has a seal with the same
    number and time but a different hash. That means that the log was rewritten, not restored.
    """
    entered = fetch_all("SELECT * FROM fencewatch.lost_seals()", using=using)
    for seal in newest_first:
        in_log = numbered(seal.seal_id, using=using)
        if in_log is not None and in_log.checkpoint == seal.checkpoint:
            return
        if in_log is not None and in_log.sealed_at == seal.sealed_at:
            raise NotInLog(seal)
        if not any(first <= seal.seal_id <= last for first, last in entered):
            yield seal


def account_for(newest_first: Iterable[Seal], *, using: str) -> None:
    """Record the published seals that the audit log lacks as lost, if a database restore explains their absence.

    If no restore does, raise NotInLog. The database is then also suspended, unless a failover may have lost the seals.
    """
    epoch = fetch_value("SELECT max(number) FROM fencewatch.epoch", using=using)
    lacking = missing(newest_first, using=using)
    newest = next(lacking, None)
    if newest is None:
        return
    cause = fetch_value("SELECT fencewatch.why_seal_is_missing(%s)", [newest.sealed_at], using=using)
    if cause == "failover":
        raise NotInLog(newest, " A failover may have lost it: `fencewatch restored --lost` records that.")
    if cause is None:
        if fetch_value("SELECT fencewatch.suspend_epoch(%s, 'published_seal')", [epoch], using=using):
            raise NotInLog(newest, " The database is suspended.")
        raise NotInLog(newest, " A new epoch has just begun, and may explain that.")
    enter([newest, *lacking], using=using)


def enter(newest_first: Sequence[Seal], *, using: str) -> None:
    """Record in the audit log (as `seals_lost`) that a database restore lost these already published seals."""
    first, last = newest_first[-1], newest_first[0]
    values = (first.seal_id, last.seal_id, first.sealed_at, last.sealed_at)
    execute("SELECT fencewatch.enter_lost_seals(%s, %s, %s, %s)", values, using=using)
