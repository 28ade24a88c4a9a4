"""Published seals as a high-water mark: a database that lacks one has gone back, or its log was cut."""

from collections.abc import Iterable, Iterator, Sequence

from fencewatch.workitems.audit.checkpoints import Seal, numbered
from fencewatch.workitems.db.statements import execute, fetch_all, fetch_value
from fencewatch.workitems.errors import FencewatchError


class NotInLog(FencewatchError):
    """A published seal is not in the log as it was, and no restore accounts for that."""

    def __init__(self, seal: Seal, consequence: str = "") -> None:
        super().__init__(
            f"seal {seal.seal_id} was published and is not in the log as it was: nothing is signed.{consequence}"
            " Keep a copy of both, then run `fencewatch audit verify --published`."
        )


def missing(newest_first: Iterable[Seal], *, using: str) -> Iterator[Seal]:
    """The published seals that the log neither has nor has entered as lost, back to the first one that it has.

    Raises: NotInLog for a seal that the log has with the same time and another hash. No restore does that.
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
    """Enter missing seals as lost if a restore came after them. Suspend the database if no failover lost them either.

    Raises: NotInLog unless the log may be signed.
    """
    lacking = missing(newest_first, using=using)
    newest = next(lacking, None)
    if newest is None:
        return
    cause = fetch_value("SELECT fencewatch.why_seal_is_missing(%s)", [newest.sealed_at], using=using)
    if cause == "failover":
        raise NotInLog(newest, " A failover may have lost it: `fencewatch restored --lost` records that.")
    if cause is None:
        execute("SELECT fencewatch.suspend('published_seal')", using=using)
        raise NotInLog(newest, " The database is suspended.")
    enter([newest, *lacking], using=using)


def enter(newest_first: Sequence[Seal], *, using: str) -> None:
    """Write the entry `seals_lost`."""
    first, last = newest_first[-1], newest_first[0]
    values = (first.seal_id, last.seal_id, first.sealed_at, last.sealed_at)
    execute("SELECT fencewatch.enter_lost_seals(%s, %s, %s, %s)", values, using=using)
