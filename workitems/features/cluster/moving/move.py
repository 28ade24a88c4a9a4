"""Online move of a tenant to another shard, while its producers and workers run. See docs/scale/moving-a-tenant.md.

The hand-over has two commits: first the source gives the tenant up, then the target takes it, so the tenant never lives
on both. If the second commit fails, the source takes the tenant back.
"""

import time
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, suppress
from dataclasses import dataclass

import psycopg
from psycopg.errors import DeadlockDetected, IdleInTransactionSessionTimeout, LockNotAvailable

from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.cluster.moving import preconditions, staged_rows
from fencewatch.workitems.features.cluster.moving.copy import Copy
from fencewatch.workitems.features.cluster.moving.session import NotMoved, Session, session, wait_until
from fencewatch.workitems.features.cluster.moving.tables import ARCHIVE, BY_DIGEST, BY_ID, DIGEST, HISTORY, WORK, Table
from fencewatch.workitems.identifiers import check_tenant_id

PATIENCE_SECONDS = 30
SILENT_SECONDS = 30  # if the mover is idle for this long, the source aborts the hand-over
LOCK_SECONDS = 0.5  # below deadlock_timeout, so that the mover loses a deadlock, not a worker
FEW_ROWS = 2_000  # after a round with fewer rows, the copy is close enough for the hand-over
MAX_ROUNDS = 5
LIVES_HERE = "lives_in = NULL, held_elsewhere = false, hold_told_at = NULL"
_IS_LOST = f"SELECT FROM tenant, this_database d WHERE {BY_ID} AND lives_in = d.name"
_CLAIMS = (
    f"SELECT count(*) FROM work_item WHERE state = 'claimed' AND attempts > 0 AND {BY_DIGEST}"
    " AND lease_expires_at > clock_timestamp()"
)


@dataclass(frozen=True, kw_only=True)
class Move:
    """A request to move a tenant to the shard `to`.

    `tables` lists the application's own tables whose rows move too, as `schema.table:column`, or is None if the user
    named none. `patience` is how many seconds to wait for running claims, open transactions and lagging standbys.
    """

    tenant_id: str
    to: str
    reason: str
    tables: Sequence[str] | None = None
    patience: float = PATIENCE_SECONDS
    say: Callable[[str], object] = str

    def run(self) -> None:
        """Finish or undo any interrupted move, then move the tenant unless it is already there. Raises NotMoved."""
        check_tenant_id(self.tenant_id)
        if self.to not in shards.names():
            raise NotMoved(f"there is no such database. Choose one of: {', '.join(shards.names())}.")
        try:
            for name in self._where(_IS_LOST):
                raise NotMoved(f"a restore of {name} has lost the tenant. See `fencewatch tenant recover --help`.")
            for name in self._where(f"SELECT FROM tenant_move WHERE {BY_DIGEST}"):
                self._settle(name)
            if (home := self._home()) != self.to:
                self._move_from(home)
            self._update_other_shards()
        except psycopg.Error as error:
            raise NotMoved(sentence(error)) from None
        self.say(f"the tenant lives in {self.to}")

    def _session(self, name: str) -> AbstractContextManager[Session]:
        return session(name, tenant_id=self.tenant_id, reason=self.reason)

    def _where(self, query: str) -> list[str]:
        """Return the names of the reachable shards on which the SQL `query` finds a row."""
        found = []
        for name in shards.names():
            with suppress(psycopg.OperationalError), self._session(name) as one:
                found += [name] if one.value(f"SELECT EXISTS ({query})") else []
        return found

    def _home(self) -> str:
        homes = self._where(f"SELECT FROM tenant WHERE {BY_ID} AND lives_in IS NULL")
        if not homes:
            raise NotMoved(
                "no database that answers has this tenant. See `fencewatch tenant list` and `fencewatch doctor`."
            )
        for name in homes:
            with self._session(name) as home:
                preconditions.require_not_suspended(home)
        if len(homes) > 1:
            raise NotMoved(f"the tenant lives in {' and in '.join(homes)}. See `fencewatch doctor`.")
        return homes[0]

    def _move_from(self, home: str) -> None:
        has_begun = False
        try:
            with self._session(home) as source, self._session(home) as reader, self._session(self.to) as target:
                _lock_both(source, target)
                business = preconditions.business_tables(source, target, self.tables or ())
                preconditions.require_same_tables(source, target, business)
                self._check(source, target)
                has_begun = True
                self._begin(source, target)
                self._copy_and_hand_over(source, reader, target, business)
                self._finish(source, target)
        except NotMoved, psycopg.Error, KeyboardInterrupt:
            if not has_begun or not self._settle_after_failure(home):
                raise

    def _settle_after_failure(self, home: str) -> bool:
        try:
            return self._settle(home)
        except NotMoved, psycopg.Error:
            self.say("the move is unfinished, and the tenant may stand still until you run the same command again")
            return False

    def _check(self, source: Session, target: Session) -> None:
        preconditions.require_no_obstacle(source, target)
        if self.tables is None:
            preconditions.require_no_type_a(source)

    def _begin(self, source: Session, target: Session) -> None:
        with source.connection.transaction():
            moves = source.value(
                f"UPDATE tenant SET leaves_for = %s WHERE {BY_ID} AND lives_in IS NULL AND leaves_for IS NULL"
                " RETURNING moves",
                self.to,
            )
            if moves is None or not point(target, at=source.name, moves=moves):
                raise NotMoved("another move of this tenant came in between. Try again.")
            source.run(
                f"INSERT INTO tenant_move (tenant_digest, to_database, moves) VALUES ({DIGEST}, %s, %s)", self.to, moves
            )
            source.enter("move_begin", to=self.to)
        source.await_older_transactions(seconds=self.patience)  # they do not check the gate

    def _copy_and_hand_over(self, source: Session, reader: Session, target: Session, business: Sequence[Table]) -> None:
        self.say(f"copying from {source.name} to {self.to}, while work goes on")
        copy = Copy(reader=reader, target=target)
        for _ in range(MAX_ROUNDS):
            if copy.catch_up() < FEW_ROWS:
                break
        self.say("workers claim no more of this tenant, and finish what they have")
        idle_since = time.monotonic()
        wait_until(lambda: not _pause_claims(source), seconds=self.patience)
        paused_since = self._close_gate(source, copy, business)
        claims = reader.value(_CLAIMS)  # the reader still sees the set-aside rows, in their final state
        self._check(reader, target)
        copy.catch_up(is_last=True)
        rows = staged_rows.send_business_rows(source, target)
        items = copy.rows[WORK.name] + copy.rows[ARCHIVE.name]
        self._hand_over(source, target, items=items)
        now = time.monotonic()
        self.say(f"handed over: {items:,} items, {copy.rows[HISTORY.name]:,} events, {rows:,} rows of your tables")
        self.say(
            f"its producers waited for {now - paused_since:.1f} s, and its queued work for {now - idle_since:.1f} s"
        )
        if claims:
            self.say(f"claims that did not end in time: {claims:,}. They are treated as if their worker had died")

    def _close_gate(self, source: Session, copy: Copy, business: Sequence[Table]) -> float:
        """Block the moving tenant's writes, and return the `time.monotonic()` at which the blocking began."""
        # The writes stay blocked because the transaction on the old shard is left open.
        until, waits = time.monotonic() + self.patience, LOCK_SECONDS
        silence = max(SILENT_SECONDS, self.patience)
        while True:
            _pause_claims(source)
            copy.catch_up()
            since = time.monotonic()
            try:
                source.run(f"BEGIN; SET LOCAL idle_in_transaction_session_timeout = '{silence}s'")
                source.run(f"SET LOCAL lock_timeout = '{waits}s'; SELECT pg_advisory_xact_lock(gate_of({DIGEST}))")
                source.run(f"SET LOCAL lock_timeout = '{LOCK_SECONDS}s'")
                source.run(
                    "UPDATE tenant SET lives_in = leaves_for, held_elsewhere = has_legal_hold(ARRAY[tenant_digest]),"
                    f" hold_told_at = clock_timestamp() WHERE {BY_ID}"
                )
                staged_rows.set_aside(source, business)
            except LockNotAvailable, DeadlockDetected:
                source.run("ROLLBACK")
                if time.monotonic() > until:
                    raise NotMoved(
                        "a producer or a worker of this tenant keeps a transaction open. Try again when it has ended,"
                        " or with a longer --patience."
                    ) from None
                waited = time.monotonic() - since
                self.say(f"an open transaction is in the way. Producers waited for {waited:.1f} s, and go on")
                time.sleep(waits)
                waits = min(waits * 2, 4)
            else:
                return since

    def _hand_over(self, source: Session, target: Session, *, items: int) -> None:
        moves = source.value(f"SELECT moves FROM tenant_move WHERE {BY_DIGEST}")
        left = sorted({source.name, *source.value(f"SELECT has_left FROM tenant WHERE {BY_ID}")})
        target.run(f"UPDATE tenant SET {LIVES_HERE}, moves = %s, has_left = %s WHERE {BY_ID}", moves + 1, left)
        target.enter("move_in", **{"from": source.name}, items=items)
        source.enter("move_out", to=self.to, items=items)
        source.run("COMMIT")
        source.await_standbys(seconds=min(self.patience, 5))
        target.run("COMMIT")

    def _settle(self, name: str) -> bool:
        """Finish or undo an interrupted move away from the shard `name`. Return True if the tenant has moved."""
        with self._session(name) as source:
            source.lock_out_other_movers()
            preconditions.require_not_suspended(source)
            found = source.run(
                "SELECT m.to_database, m.moves, t.moves, t.lives_in"
                f" FROM tenant_move m JOIN tenant t USING (tenant_digest) WHERE {BY_ID}"
            ).fetchone()
            if not found:
                return False
            to, before, known, lives_in = found
            if lives_in is None:
                self._undo(source)
                return False
            with self._session(to) as target:
                target.lock_out_other_movers()  # so that no earlier mover can still commit there
                preconditions.require_not_suspended(target)
                there = target.value(f"SELECT moves FROM tenant WHERE {BY_ID}")
                if there == known == before:
                    self._undo(source)
                    return False
                if (known if there is None else there) < max(known, before + 1):  # None: it was erased there
                    raise NotMoved(f"{to} has lost the tenant. See docs/scale/moving-a-tenant.md, at its end.")
                self._finish(source, target)
                return True

    def _undo(self, source: Session) -> None:
        with source.connection.transaction():
            if columns := staged_rows.columns_aside(source):
                staged_rows.put_back(source, columns)
            source.run(f"UPDATE tenant SET {LIVES_HERE} WHERE {BY_ID}")
            source.enter("move_undo")
            staged_rows.end(source)
        self.say(f"the unfinished move is undone, and work goes on in {source.name}")

    def _finish(self, source: Session, target: Session) -> None:
        source.run(
            f"UPDATE tenant SET moves = moves + 1 WHERE {BY_ID}"
            f" AND moves = (SELECT moves FROM tenant_move WHERE {BY_DIGEST})"
        )
        target.await_standbys(seconds=self.patience)
        self.say(f"removing what is left in {source.name}")
        staged_rows.remove_leftovers(source)
        with target.connection.transaction():
            target.run("SELECT begin_round(true)")  # retention has not seen these payloads yet
        target.run("ANALYZE (SKIP_LOCKED) work_item, archived_item")
        with source.connection.transaction():
            staged_rows.end(source)

    def _update_other_shards(self) -> None:
        """Tell the other shards that the moved tenant is now on `to`. An unreachable one learns at its next sync."""
        with self._session(self.to) as home:
            moves = home.value(f"SELECT moves FROM tenant WHERE {BY_ID} AND lives_in IS NULL")
        for name in set(shards.names()) - {self.to}:
            with suppress(psycopg.OperationalError), self._session(name) as other:
                point(other, at=self.to, moves=moves)


def _lock_both(*sides: Session) -> None:
    for side in sorted(sides, key=lambda side: side.name):
        side.lock_out_other_movers()


def point(other: Session, *, at: str, moves: int) -> bool:
    """Record on the shard `other` that a tenant now lives on the shard `at`, after `moves` moves in total.

    Return False, and change nothing, if `other` knows of a later move or has an unfinished move of this tenant.
    """
    told = other.run(
        "UPDATE tenant SET lives_in = %s, moves = %s"
        f" WHERE {BY_ID} AND lives_in IS NOT NULL AND leaves_for IS NULL AND moves <= %s",
        *(at, moves, moves),
    )
    return bool(told.rowcount)


def _pause_claims(source: Session) -> int:
    """Start or extend a pause in which no worker claims a moving tenant's items. Return how many claims still run."""
    source.run(
        f"UPDATE tenant_move SET rests_until = clock_timestamp() + interval '{SILENT_SECONDS}s' WHERE {BY_DIGEST}"
    )
    return int(source.value(_CLAIMS))


def sentence(error: psycopg.Error) -> str:
    """Describe a database error for the user, without the server's message, which may quote ids."""
    if isinstance(error, psycopg.IntegrityError):
        rule = error.diag.constraint_name or error.diag.column_name
        return f"rows of {error.diag.table_name} break the rule {rule}. Correct them, and run the same command again."
    if isinstance(error, IdleInTransactionSessionTimeout):
        return "the hand-over took too long. Try again with a longer --patience, if its producers can wait so long."
    what = "did not answer" if isinstance(error, psycopg.OperationalError) else "refused a step"
    return f"a database {what} ({type(error).__name__}). Run `fencewatch doctor`, and then the same command again."
