"""Detection of unfinished tenant moves, for `fencewatch doctor`."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress

import psycopg

from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.cluster.moving.session import LOCK, NotMoved, Session, session
from fencewatch.workitems.identifiers import show


def problems() -> Iterator[tuple[str, str]]:
    """Yield (description, command that fixes it) for each problem that tenant moves left on a reachable shard.

    These are unfinished moves, and former shards that no longer get updates about a moved tenant's legal holds.
    """
    with _reachable_shards() as sessions:
        for one in sessions:
            if one.value("SELECT EXISTS (SELECT FROM tenant WHERE NOT is_fresh(hold_told_at))"):
                sentence = f"{one.name} hears nothing about the legal holds and erasures of a tenant that has left it."
                yield f"{sentence} Check that the keeper runs, and that the clocks of the servers agree.", ""
            if not one.value(f"SELECT pg_try_advisory_xact_lock_shared({LOCK})"):
                continue  # a move is running
            for digest, lives_in, to in one.run("SELECT tenant_digest, lives_in, leaves_for FROM tenant"):
                if to:
                    yield (
                        f"the move of {show(digest, prefix='tn')} from {one.name} to {to} is unfinished."
                        + (" Its work may stand still." if lives_in else ""),
                        f"fencewatch tenant move TENANT --to {to} --reason WHY",
                    )


@contextmanager
def _reachable_shards() -> Iterator[list[Session]]:
    with ExitStack() as stack:
        sessions = []
        for name in shards.names():
            with suppress(psycopg.OperationalError):
                sessions.append(stack.enter_context(session(name)))
        try:
            yield sessions
        except psycopg.OperationalError:
            raise NotMoved("a database stopped answering. Try again.") from None
