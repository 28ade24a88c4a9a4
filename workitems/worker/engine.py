"""The engine, a worker's main loop: it claims items, runs their handlers concurrently, and watches their leases.

`async def` handlers run in one event loop, and all others in threads. The batch writer writes for all of them.
"""

import logging
import time
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Iterable
from contextlib import nullcontext, suppress
from itertools import batched, chain, count
from threading import Semaphore

import psycopg
from django.db import DatabaseError, InterfaceError, connections

from fencewatch.workitems import protocol
from fencewatch.workitems.conf import options
from fencewatch.workitems.db.restore import marks
from fencewatch.workitems.identifiers import show
from fencewatch.workitems.jobs import job_type_table
from fencewatch.workitems.jobs.definition import JobType
from fencewatch.workitems.jobs.stores import PayloadStore, PostgresPayloads, payload_store
from fencewatch.workitems.jobs.threads import SLOTS
from fencewatch.workitems.jobs.watchdog import GRACE_SECONDS, watchdog
from fencewatch.workitems.jobs.work import Work
from fencewatch.workitems.protocol import Claim
from fencewatch.workitems.states import Target
from fencewatch.workitems.worker.attempt import ClaimOutcome, carry_out_in_worker, carry_out_together
from fencewatch.workitems.worker.backlog import LOWER_EVERY, Shares
from fencewatch.workitems.worker.batch_writer import BatchWriter
from fencewatch.workitems.worker.budget import BudgetedThreads, budget
from fencewatch.workitems.worker.claim_cursor import ClaimCursor
from fencewatch.workitems.worker.claims import Claims
from fencewatch.workitems.worker.delays import Delays
from fencewatch.workitems.worker.event_loop import Loop
from fencewatch.workitems.worker.lane import Lane
from fencewatch.workitems.worker.limited_backlog import LimitedBacklog
from fencewatch.workitems.worker.needs import need_of
from fencewatch.workitems.worker.presence import Presence
from fencewatch.workitems.worker.wakeup import Wakeup

log = logging.getLogger(__name__)

POLL_SECONDS = (0.005, 2.0)  # the shortest and longest pause between polls for due items
BUSY_POLL_SECONDS = 0.1  # a busy worker still polls this often
IDLE_SECONDS = 0.04  # after this long without work, a worker polls less and less often
START_SECONDS = 0.004  # for a job to start, before a poll competes with it for the interpreter
GUESS_FROM = 5  # free slots
NEWCOMERS_SECONDS = 1.0  # after one tenant has passed a backlog, others are expected for this long
RESERVE_FROM = 10  # of this many slots or connections, a backlog leaves one to other tenants
WATCH_SECONDS = 0.5
OVERDUE_SECONDS = 2.0
TOGETHER = 200  # items in one transaction

_claim_numbers = count(1)


class Engine:
    """A single-use loop that runs items of the given job types, up to `concurrency` handlers at once.

    Of these, WORKER_CONNECTIONS may use a database (budget.py).

    It calls `overdue` when it finds expired leases, so that a separate process can take those items over. Such an item
    may have crashed its last worker, and so must not run alongside others.
    """

    def __init__(
        self,
        job_types: Iterable[JobType],
        *,
        concurrency: int,
        worker: str,
        overdue: Callable[[], None],
        presence: Presence | None = None,
        store: PayloadStore | None = None,
        cursor: ClaimCursor | None = None,
        using: str = "worker",
    ) -> None:
        self.worker, self.slots = worker, concurrency
        self.job_types = {job.name: job for job in job_types}
        self.lanes = {  # a limit counts each claim as a start
            name: Lane(job, claims_ahead=concurrency > 1 and job.limits is None) for name, job in self.job_types.items()
        }
        self._using = using
        self._overdue = overdue
        self._presence = presence
        self._store = store or payload_store(using)  # before claiming, so that a failure loses no claim
        self._cursor = cursor or ClaimCursor()
        self._limited = {
            name: LimitedBacklog(name, by_argument=bool(job.limits.argument_names), store=self._store, using=using)
            for name, job in self.job_types.items()
            if job.limits is not None
        }
        for name, backlog in self._limited.items():
            backlog.continue_turns_of(self._cursor.backlogs[name])
        self._cursor.backlogs.update(self._limited)
        self._cursor.since.update(dict.fromkeys(self._limited))
        budget.open(options.WORKER_CONNECTIONS)
        self._wakeup = Wakeup()
        self._writer = BatchWriter(using=using, connects=presence is not None)
        self._claims = Claims(writer=self._writer, wakeup=self._wakeup)
        budget.claims = self._claims.held
        self._watched_at = self._polled_at = self._poll_due_at = self._newcomers_until = 0.0
        self._pause, self._idle = POLL_SECONDS[0], 0.0  # seconds: the next pause, and the sum of the last ones
        self._delays = Delays(claims=self._claims, writer=self._writer)
        self._threads = BudgetedThreads(slots=concurrency, run=self._run)
        # Jobs that use a database have their own threads, which can stay connected from one job to the next.
        self._connected = BudgetedThreads(slots=min(concurrency, budget.size), run=self._run)
        self._running = Semaphore(concurrency)  # for both pools together
        self._loop: Loop | None = None
        self._last_claimed: deque[Lane] = deque(maxlen=2)
        self._credit = 0  # items of newcomers that may still pass the others; each other claim earns one
        self._contested = 0  # claims for which job types of different priorities have competed

    def run(self, *, seconds: float, stop: Callable[[], bool], until_idle: bool) -> Counter[ClaimOutcome]:
        """Work until `seconds` have passed, `stop` returns true or, with `until_idle`, nothing is due.

        Then release the items that have not started, wait for running handlers, and return the count of each claim
        outcome. With `until_idle`, raise django.db.Error if the database is unreachable.
        """
        ends_at = time.monotonic() + seconds
        longest = max((lane.job.lease for lane in self.lanes.values()), default=0)
        with watchdog.pulse(within=longest + GRACE_SECONDS):
            self._work(ends_at, stop=stop, until_idle=until_idle)
        if self._claims.stuck_slots or self._claims.is_loop_dead:
            watchdog.end_process()  # nothing else frees the threads that hang
        return sum((lane.ended for lane in self.lanes.values()), Counter())

    def _work(self, ends_at: float, *, stop: Callable[[], bool], until_idle: bool) -> None:
        self._delays.start()
        try:
            while not stop() and time.monotonic() < ends_at and not self._is_stuck():
                try:
                    self._watch()
                    if self._presence is not None and self._presence.was_notified():
                        self._poll_due_at = 0.0
                        self._claim_on_a_guess()
                    if time.monotonic() >= self._poll_due_at:
                        self._poll(until_idle=until_idle)  # one backlog must not hide other work
                    if self._claim() or (self._poll(until_idle=until_idle) and self._claim()):
                        self._pause, self._idle = max(POLL_SECONDS[0], IDLE_SECONDS * self._listens), 0.0
                    elif until_idle and not self._claims.held and not self._waiting():
                        break
                    elif not self._listens and self._should_listen():
                        self._report()
                    else:
                        self._wait(min(self._pause, ends_at - time.monotonic()))
                        self._idle += self._pause
                        if self._idle >= IDLE_SECONDS:
                            self._pause = min(2 * self._pause, POLL_SECONDS[1])
                except (DatabaseError, InterfaceError, psycopg.Error) as error:
                    connections[self._using].close()
                    if until_idle:
                        raise
                    log.warning("the worker cannot claim now (%s)", type(error).__name__)
                    self._wakeup.wait(1.0)
        finally:
            self._finish()

    def _is_stuck(self) -> bool:
        """Return whether handlers that hang have taken all slots, all connections or the event loop."""
        claims = self._claims
        return claims.stuck_slots >= self.slots or claims.stuck_places >= budget.size or claims.is_loop_dead

    def wake(self) -> None:
        """Wake the worker's main loop, so that it notices a stop request. Safe in any thread or signal handler."""
        self._wakeup.notify()

    def _claim(self) -> bool:
        """Claim items of the next job type, and return whether there were any."""
        lanes = self._in_order()
        # All are measured at one instant. A slot that became free in between would go to a job type out of turn.
        with self._claims.lock:
            rooms = [self._room(lane) for lane in lanes]
        for lane, (for_newcomers, for_all) in zip(lanes, rooms, strict=True):
            backlog = self._cursor.backlogs[lane.job.name]
            limit = min(for_newcomers, self._credit)
            if limit > 0 and (claimed := self._take(lane, backlog.shares(limit, of_newcomers=True), limit, first=True)):
                self._credit -= claimed
                self._newcomers_until = time.monotonic() + NEWCOMERS_SECONDS
                return True
            limit = for_all if lane.is_due else 0
            if limit > 0 and (claimed := self._take(lane, backlog.shares(limit), limit)):
                self._credit = min(self._credit + claimed, self.slots)
                return True
        return False

    def _claim_on_a_guess(self) -> None:
        """Claim one item of the job type that had the last two claims, before a poll has said what is due.

        A job then starts one round trip sooner. The order does not matter, as other slots remain for what the poll finds.
        """
        lane = self._last_claimed[-1] if len(set(self._last_claimed)) == 1 else None
        if lane is None or lane.job.limits or self._waiting() or lane.paused_until > time.monotonic():
            return
        if self._free(lane) >= GUESS_FROM and not self._delays.is_loop_blocked and self._take(lane, None, 1):
            self._pause = IDLE_SECONDS
            self._wakeup.wait(START_SECONDS)

    def _in_order(self) -> list[Lane]:
        """Return the job types that have due items: the highest priority first, and otherwise in round-robin order."""
        lanes = sorted(self._waiting(), key=lambda lane: lane.last_claim)
        priorities = {lane: self._cursor.backlogs[lane.job.name].priority if len(lanes) > 1 else 0 for lane in lanes}
        highest = max(priorities.values(), default=0)
        for lane in lanes:
            lane.is_outranked = priorities[lane] < highest
        if self._contested % LOWER_EVERY == LOWER_EVERY - 1:
            return sorted(lanes, key=lambda lane: not lane.is_outranked)
        return sorted(lanes, key=priorities.__getitem__, reverse=True)

    def _take(self, lane: Lane, shares: Shares | None, limit: int, *, first: bool = False) -> int:
        """Claim up to `limit` items of a job type and return their number. With `first`, they pass the prefetched."""
        self._writer.connect()
        claims = protocol.claim(
            job_type=lane.job.name,
            worker=self.worker,
            limit=limit,
            alone=self.slots == 1,
            fingerprint=lane.job.fingerprint,
            with_payload=type(self._store) is PostgresPayloads,
            since=self._cursor.since.get(lane.job.name),
            shares=shares,
            takes_over=lane.is_overdue,
            limited=lane.job.limits is not None,
            store=self._store,
            using=self._using,
        )
        self._contested += bool(claims) and any(one.is_outranked for one in self._waiting())
        self._cursor.claimed(lane.job.name, shares or {}, claims)
        lane.is_overdue &= any(claim.attempts > 1 for claim in claims)  # takeovers come first
        lane.is_due = bool(self._cursor.backlogs[lane.job.name]) or (lane.is_overdue and self.slots == 1)
        if claims:
            lane.last_claim = next(_claim_numbers)
            self._start(lane, claims, first=first)
            self._last_claimed.append(lane)
        elif shares is not None:
            job_type_table.forget()  # another definition may be in force now
        return len(claims)

    def _room(self, lane: Lane) -> tuple[int, int]:
        """Return how many items a job type may claim now: of newcomers, who pass its backlog, and in the usual order."""
        has_newcomers = self._cursor.backlogs[lane.job.name].newcomers and lane.held
        return self._room_for_newcomers(lane) if has_newcomers else 0, lane.limit(self._free(lane))

    def _room_for_newcomers(self, lane: Lane) -> int:
        return lane.limit_for_newcomers(self._free(lane, keeps_reserve=False))

    def _free(self, lane: Lane, *, keeps_reserve: bool = True) -> int:
        """Return how many more handlers the job type of `lane` may start. It never gets the last slot or connection."""
        free = self._share(lane, self.slots, held=len(self._claims.held), stuck=self._claims.stuck_slots)
        reserve = keeps_reserve and self._is_shared
        if need_of(lane.job).is_expected:
            held = sum(one.held for one in self.lanes.values() if one.held and need_of(one.job).is_expected)
            places = self._share(lane, budget.available, held=held, stuck=self._claims.stuck_places)
            reserve &= free <= places or budget.available >= RESERVE_FROM
            free = min(free, places)
        return free - (reserve and free + lane.held > 1 and self._cursor.backlogs[lane.job.name].exceeds(free))

    @property
    def _is_shared(self) -> bool:
        """Return whether a backlog must leave a slot free, so that another tenant's job starts at once."""
        return self._presence is not None and self._presence.serves_several and self.slots >= RESERVE_FROM

    def _reserve(self) -> int:
        """Return how many slots prefetched items leave free: one, or a tenth while other tenants' jobs keep coming."""
        if not (self._is_shared and self._waiting()):
            return 0
        return self.slots // RESERVE_FROM if time.monotonic() < self._newcomers_until else 1

    def _share(self, lane: Lane, size: int, *, held: int, stuck: int) -> int:
        """Return how many more of `size` slots or connections `lane` may take, when `held` claims want one."""
        others = held - lane.held
        if self.slots > 1:
            others = min(others, max(size - 1 - stuck, 0))  # some of them are only waiting
        free = size - lane.held - others - stuck
        return min(free, size - 1 - lane.held) if len(self.lanes) > 1 and size > 1 else free

    def _start(self, lane: Lane, claims: list[Claim], *, first: bool) -> None:
        job, send = lane.job, self._writer.send
        works = [Work(claim, job, store=self._store, using=self._using, send=send) for claim in claims]
        self._claims.add(lane, works)
        if lane.job.limits is not None:
            self._follow_limits()  # before they can end
        if lane.job.is_async:
            if self._loop is None:
                self._delays.watch_loop()
                self._loop = Loop(slots=self.slots, writer=self._writer, ended=self._claims.end)
            self._loop.add(works, first=first, reserve=self._reserve())
        elif need_of(lane.job).is_expected:
            budget.expect(works)
            self._connected.add(batched(works, TOGETHER if lane.job.together else 1), first=first)
        else:
            self._threads.add(((work,) for work in works), first=first)

    def _run(self, works: tuple[Work, ...]) -> None:
        with nullcontext() if works[0].job.target == Target.A else self._running:
            budget.dismiss(works)
            if works := tuple(work for work in works if not work.is_lost):  # the others are back in the queue
                self._carry_out(works)

    def _carry_out(self, works: tuple[Work, ...]) -> None:
        ended, slot = [ClaimOutcome.LEFT] * len(works), next(SLOTS)
        for work in works:
            work.slot = slot
        try:
            ended = carry_out_together(works) if works[0].job.together else [carry_out_in_worker(works[0])]
        except BaseException as error:  # the thread must live on
            log.error("%s of %s ended its thread", show(works[0].claim.op_digest), works[0].job.name, exc_info=error)
        finally:
            if works[0].job.target != Target.A:
                connections[self._using].close()  # such handlers rarely need it
            for work, how in zip(works, ended, strict=True):
                self._claims.end(work, how)

    def _follow_limits(self) -> None:
        """Tell each limited job type which places this worker holds, also for job types that share its limits."""
        held = tuple(self._claims.held) if any(self.lanes[name].held for name in self._limited) else ()
        tenants = defaultdict(list)
        for work in held:
            if work.job.limits is not None:
                tenants[work.job.limits.of].append(work.claim.tenant_id)
        for name, backlog in self._limited.items():
            lane = self.lanes[name]
            assert lane.job.limits is not None
            backlog.follow(tenants[lane.job.limits.of])
            lane.is_due |= bool(backlog)

    def _waiting(self) -> list[Lane]:
        """Return this worker's state object (`Lane`) for each job type that has due items and is not paused."""
        if self._limited:
            self._follow_limits()
        now = time.monotonic()
        due = [lane for lane in self.lanes.values() if lane.is_due and lane.paused_until <= now]
        return [lane for lane in due if not lane.job.is_async] if self._delays.is_loop_blocked else due

    def _poll(self, *, until_idle: bool) -> bool:
        """Query which job types have due items, and return whether any has."""
        now = time.monotonic()
        # Enqueues notify a worker that listens. A second poll would only be in the way of the next one's claim.
        is_fresh = not self._idle or (now < self._polled_at + IDLE_SECONDS and not self._limited)
        if now < self._poll_due_at and (self._waiting() or (self._listens and is_fresh)):
            return False
        self._polled_at, self._poll_due_at = now, now + BUSY_POLL_SECONDS
        # The handlers of this process may still settle items whose lease has just run out.
        found = self._cursor.poll(
            self.lanes,
            is_idle=(until_idle and not self._claims.held) or (self._idle >= IDLE_SECONDS and not self._waiting()),
            seconds_ago=0 if self.slots == 1 else OVERDUE_SECONDS,
            using=self._using,
        )
        backlogs = self._cursor.backlogs
        found = {name: due for name, due in found.items() if due.due_in is not None or due.overdue or backlogs[name]}
        ours = job_type_table.matching({name: self.job_types[name] for name in found}, using=self._using)
        for name in found.keys() - ours.keys():  # its claims would get nothing, tenant after tenant
            self.lanes[name].is_due = False
        for name, job in ours.items():
            self.lanes[name].job = job
            self.lanes[name].is_overdue |= found[name].overdue
            self.lanes[name].is_due |= bool(backlogs[name]) or (found[name].overdue and self.slots == 1)
        overdue = (name for name in ours if found[name].overdue)
        if self.slots > 1 and any(
            name not in self._limited or self._limited[name].admits_takeover() for name in overdue
        ):
            self._overdue()
        return bool(self._waiting())

    @property
    def _listens(self) -> bool:
        return self._presence is not None and self._presence.sleeps

    def _should_listen(self) -> bool:
        """Return whether enqueues should notify this worker: it could start a new item, and they are not too many."""
        if self._presence is None:
            return False
        if waiting := self._waiting():
            return not self._presence.is_flooded() and any(self._room_for_newcomers(lane) > 0 for lane in waiting)
        return not self._presence.is_flooded() or self._idle >= IDLE_SECONDS

    def _report(self) -> None:
        if self._presence is None:
            return
        if listens := self._should_listen():
            self._presence.listen()
            if not self._listens:
                self._poll_due_at = 0.0  # work may have arrived just before
        rate = sum(lane.rate() for lane in self.lanes.values())
        self._presence.report(held=len(self._claims.held), rate=rate, sleeps=listens)

    def _wait(self, seconds: float) -> None:
        held = len(self._claims.held)
        missing = [lane.missing(self._free(lane)) for lane in self._waiting()]
        if missing and min(missing) <= 0:
            return  # items have ended meanwhile
        self._claims.notify_at = held - max(1, min(missing)) if missing else 0
        for name, backlog in self._limited.items():
            if not self.lanes[name].is_due and (pause := backlog.seconds_to_wait()) is not None:
                seconds = min(seconds, pause)
                if any(self.lanes[one].held for one in self._limited):  # the end of any claim may free a place
                    self._claims.notify_at = held - 1
        if len(self._claims.held) > self._claims.notify_at or not self._claims.held:
            seconds = min(seconds, WATCH_SECONDS) if self._claims.held else seconds
            if self._presence is not None and self._listens:
                self._presence.wait(self._wakeup, seconds)
            else:
                self._wakeup.wait(seconds)
        self._claims.notify_at = -1

    def _watch(self) -> None:
        """Check for hung handlers, retry unwritten outcomes and report liveness, at most every WATCH_SECONDS."""
        now = time.monotonic()
        if now - self._watched_at < WATCH_SECONDS:
            return
        self._watched_at = now
        self._claims.watch(self._loop)
        self._claims.write_late()
        for backlog in self._limited.values():
            backlog.renew()
        self._report()

    def _finish(self) -> None:
        """Shut down gracefully: requeue the claimed items that have not started, and wait for running handlers.

        Requeueing costs no attempt, and a handler is abandoned only if its lease expires. Then the worker reports its
        exit and flushes its writes.

        The engine does not handle SIGTERM itself; it leaves its loop when `stop` returns true. For `fencewatch worker`,
        `run_worker` in maintenance/worker_process.py handles SIGTERM and SIGINT, and exits at once on a second signal.
        Under Celery, dashboard/celery.py makes `stop` true when Celery starts to shut down.
        """
        for work in [
            *chain(*self._threads.drain(), *self._connected.drain()),
            *(self._loop.drain() if self._loop else []),
        ]:
            self._claims.give_back(work)
        while self._claims.held:
            budget.dismiss([work for work in tuple(self._claims.held) if not work.has_started])
            with suppress(DatabaseError, InterfaceError):
                self._watch()
            self._claims.notify_at = 0
            self._wakeup.wait(WATCH_SECONDS if self._claims.held else 0)
        self._delays.stop()
        for part in (self._threads, self._connected, self._loop):
            if part is not None:
                part.close(waits=not self._claims.stuck_slots)
        if self._presence is not None:
            with suppress(DatabaseError, InterfaceError):
                self._presence.leave()
                marks.check_in(using=self._using, force=True)
        self._writer.close()
        self._wakeup.close()
