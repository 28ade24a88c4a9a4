"""The demo's fault injection: pauses and kills workers at critical moments, and schedules outages of fake services.

This program reads the work table as a superuser to find which process holds which item. It signals only descendants of
the demo's own process.
"""

import contextlib
import json
import os
import signal
import socket
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import httpx
import psycopg

from fencewatch.demo.company import url_of
from fencewatch.demo.descendants import descendants, descends
from fencewatch.demo.schedule import Interval

SEARCH_SECONDS = 12.0  # how long a fault waits for an item at the right moment
MAX_UNKNOWN = 150  # unknown items need an operator, and the demo may run unattended for days

FIND_RUNNING_CLAIM = """
SELECT tenant_id, operation_id, fence, lease_owner FROM fencewatch.work_item
WHERE state = 'claimed' AND attempts > 0 AND job_type = %(job_type)s AND NOT waiting_in_worker
  AND lease_expires_at > clock_timestamp() + interval '2 seconds' AND effect_fence IS DISTINCT FROM fence
ORDER BY claimed_at DESC LIMIT 1
"""
IS_STILL_HELD = """
SELECT 1 FROM fencewatch.work_item
WHERE tenant_id = %(tenant)s AND operation_id = %(operation)s AND fence = %(fence)s AND state = 'claimed'
"""
FIND_HOLDER = (
    "SELECT lease_owner FROM fencewatch.work_item"
    " WHERE tenant_id = %(tenant)s AND operation_id = %(operation)s AND state = 'claimed'"
)
BATCH_RUNS = "SELECT 1 FROM fencewatch.batch WHERE stage = 'running'"


@dataclass(frozen=True, kw_only=True, slots=True)
class RunningClaim:
    """A claim whose handler is running, and the process that holds it."""

    tenant: str
    operation: str
    fence: int
    pid: int

    @property
    def condition(self) -> dict[str, object]:
        return {"tenant": self.tenant, "operation": self.operation, "fence": self.fence}


class FaultDriver:
    """Injects the demo's faults, such as paused workers and outages. Each kind has its own thread and interval."""

    def __init__(self, *, database_url: str, demo_pid: int, pids: Path) -> None:
        self._database_url = database_url
        self._demo_pid = demo_pid
        self._pids = pids
        self._client = httpx.Client(timeout=2, trust_env=False)
        self._stopping = threading.Event()
        self._lock = threading.Lock()
        self._paused: set[int] = set()
        self._faults: dict[Callable[[psycopg.Connection[Any]], None], Interval] = {
            self.pause_posting: Interval(first=5, every=25),
            self.pause_refund: Interval(first=9, every=35),
            self.pause_text: Interval(first=22, every=60),
            self.freeze_payouts: Interval(first=14, every=70),
            self.kill_after_payment: Interval(first=6, every=45),
            self.kill_after_text: Interval(first=11, every=70),
            self.silence_payments: Interval(first=4, every=55),
            self.slow_payments: Interval(first=30, every=50),
            self.review_payment: Interval(first=1, every=45),
            self.limit_payments: Interval(first=100, every=150),
            self.drop_text: Interval(first=3, every=40),
            self.slow_posting: Interval(first=12, every=50),
            self.kill_old_worker: Interval(first=34, every=110),
        }
        # These faults are skipped during `make outage` and while an operator's batch runs, so that neither is held up.
        self._of_payments = (
            self.freeze_payouts,
            self.kill_after_payment,
            self.silence_payments,
            self.slow_payments,
            self.review_payment,
            self.limit_payments,
        )

    def run(self) -> None:
        """Inject faults until SIGTERM, then resume every paused process."""
        signal.signal(signal.SIGTERM, lambda *_: self._stopping.set())
        threads = [threading.Thread(target=self._repeat, args=item, daemon=True) for item in self._faults.items()]
        for thread in threads:
            thread.start()
        while not self._stopping.wait(0.5):
            pass
        for pid in list(self._paused):
            self._signal(pid, signal.SIGCONT)

    def _repeat(self, fault: Callable[[psycopg.Connection[Any]], None], interval: Interval) -> None:
        while not self._stopping.wait(0.3):
            if not interval.is_due():
                continue
            # The database or a service may be starting or stopping. The fault is retried at its next interval.
            with (
                contextlib.suppress(psycopg.Error, httpx.HTTPError, OSError),
                psycopg.connect(self._database_url, autocommit=True) as connection,
            ):
                if fault not in self._of_payments or not self._are_payments_spared(connection):
                    fault(connection)

    def _are_payments_spared(self, connection: psycopg.Connection[Any]) -> bool:
        return "down" in self._control("payments")["planned"] or connection.execute(BATCH_RUNS).fetchone() is not None

    # -- pauses -------------------------------------------------------------------------------------------------------
    def pause_posting(self, connection: psycopg.Connection[Any]) -> None:
        """Pause a ledger worker beyond its lease. Another worker takes over, so the paused worker's fence is stale."""
        self._pause(connection, job_type="ledger.post", seconds=25)

    def pause_refund(self, connection: psycopg.Connection[Any]) -> None:
        """Pause a refund worker inside its transaction. Its row lock blocks other claims, so the item stalls."""
        self._pause(connection, job_type="billing.refund", seconds=22)

    def pause_text(self, connection: psycopg.Connection[Any]) -> None:
        """Pause an SMS worker beyond its lease before it calls the gateway. The item is then safely requeued."""
        self._pause(connection, job_type="sms.notify", seconds=16)

    def _pause(self, connection: psycopg.Connection[Any], *, job_type: str, seconds: float) -> None:
        until = time.monotonic() + SEARCH_SECONDS
        while time.monotonic() < until and not self._stopping.wait(0.03):
            claim = self._find_running_claim(connection, job_type=job_type)
            if claim is None or not self._stop_process(claim.pid):
                continue
            if connection.execute(IS_STILL_HELD, claim.condition).fetchone() is not None:
                self._stopping.wait(seconds)
                self._continue_process(claim.pid)
                return
            self._continue_process(claim.pid)

    def _find_running_claim(self, connection: psycopg.Connection[Any], *, job_type: str) -> RunningClaim | None:
        row = connection.execute(FIND_RUNNING_CLAIM, {"job_type": job_type}).fetchone()
        pid = self._pid_of(row[3]) if row is not None else None
        if row is None or pid is None:
            return None
        return RunningClaim(tenant=row[0], operation=row[1], fence=row[2], pid=pid)

    def freeze_payouts(self, connection: psycopg.Connection[Any]) -> None:
        """Pause all payout workers at once, so that their leases expire with no worker left to take over."""
        main = json.loads(self._pids.read_text())["payout workers"]
        until = time.monotonic() + SEARCH_SECONDS
        while time.monotonic() < until and not self._stopping.wait(0.03):
            if self._find_running_claim(connection, job_type="payout.send") is None or not self._is_ours(main):
                continue
            frozen = [main, *descendants(main)]
            for pid in frozen:
                self._stop_process(pid)
            self._stopping.wait(32)
            for pid in reversed(frozen):
                self._continue_process(pid)
            return

    # -- kills --------------------------------------------------------------------------------------------------------
    def kill_after_payment(self, connection: psycopg.Connection[Any]) -> None:
        """Kill a payout worker that has paid but has no response yet. The next worker must look the payment up."""
        self._kill_after_effect(connection, server="payments")

    def kill_after_text(self, connection: psycopg.Connection[Any]) -> None:
        """Kill an SMS worker after its text was sent. The gateway has no lookup, so the outcome stays unknown."""
        if not self._has_enough_unknown(connection):
            self._kill_after_effect(connection, server="gateway")

    def _kill_after_effect(self, connection: psycopg.Connection[Any], *, server: str) -> None:
        self._plan(server=server, kind="stall", seconds=3)
        until = time.monotonic() + SEARCH_SECONDS
        while time.monotonic() < until and not self._stopping.wait(0.05):
            held = self._control(server)["held"]
            for request in held:
                if request["kind"] != "stall":
                    continue
                identity = {"tenant": request["tenant"], "operation": request["operation"]}
                row = connection.execute(FIND_HOLDER, identity).fetchone()
                pid = self._pid_of(row[0]) if row is not None else None
                if pid is not None:
                    self._signal(pid, signal.SIGKILL)
                    return

    def kill_old_worker(self, connection: psycopg.Connection[Any]) -> None:
        """Kill the legacy worker while it holds items. The supervisor restarts it after a delay."""
        pid = json.loads(self._pids.read_text())["old worker"]
        if self._is_ours(pid):
            self._signal(pid, signal.SIGKILL)

    # -- outages ------------------------------------------------------------------------------------------------------
    def silence_payments(self, connection: psycopg.Connection[Any]) -> None:
        """Make a payment call and its lookup both time out, so that the item is unknown until a later lookup."""
        if not self._has_enough_unknown(connection):
            self._plan(server="payments", kind="stall", seconds=4)
            self._plan(server="payments", kind="silent", seconds=4)

    def slow_payments(self, connection: psycopg.Connection[Any]) -> None:
        """Delay a payment beyond the client's timeout, so that a retry may overlap with the first call."""
        self._plan(server="payments", kind="slow", seconds=5)

    def review_payment(self, connection: psycopg.Connection[Any]) -> None:
        """Make the payment API accept a payment but settle it minutes later. Until then the item is pending."""
        self._plan(server="payments", kind="review", seconds=240)

    def limit_payments(self, connection: psycopg.Connection[Any]) -> None:
        """Make the payment API respond with a rate limit, during which no worker claims a payout."""
        self._plan(server="payments", kind="limit", seconds=20)

    def drop_text(self, connection: psycopg.Connection[Any]) -> None:
        """Make the gateway send a text and then drop the connection, so that the item becomes unknown."""
        if not self._has_enough_unknown(connection):
            self._plan(server="gateway", kind="drop", seconds=0)

    def slow_posting(self, connection: psycopg.Connection[Any]) -> None:
        """Delay a ledger write until another worker has taken the item over. The ledger then refuses the write."""
        self._plan(server="ledger", kind="slow", seconds=16)

    def _plan(self, *, server: str, kind: str, seconds: float) -> None:
        wanted = {"kind": kind, "times": 1, "seconds": seconds}
        self._client.post(f"{url_of(server)}/control", json=wanted).raise_for_status()

    def _control(self, server: str) -> Any:
        return self._client.get(f"{url_of(server)}/control").json()

    def _has_enough_unknown(self, connection: psycopg.Connection[Any]) -> bool:
        row = connection.execute("SELECT count(*) FROM fencewatch.work_item WHERE state = 'unknown'").fetchone()
        return row is not None and int(row[0]) >= MAX_UNKNOWN

    # -- processes ----------------------------------------------------------------------------------------------------
    def _pid_of(self, lease_owner: str) -> int | None:
        host, _, rest = lease_owner.partition("/")
        pid = rest.partition("/")[0]
        if host != socket.gethostname() or not pid.isdecimal():
            return None
        return int(pid) if self._is_ours(int(pid)) else None

    def _is_ours(self, pid: int) -> bool:
        return descends(pid, from_pid=self._demo_pid)

    def _stop_process(self, pid: int) -> bool:
        """Pause a process. Return False if it is already paused, or is not one of the demo's."""
        with self._lock:
            if pid in self._paused or not self._is_ours(pid):
                return False
            self._paused.add(pid)
        self._signal(pid, signal.SIGSTOP)
        return True

    def _continue_process(self, pid: int) -> None:
        self._signal(pid, signal.SIGCONT)
        with self._lock:
            self._paused.discard(pid)

    def _signal(self, pid: int, how: signal.Signals) -> None:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, how)


def main() -> None:
    FaultDriver(
        database_url=os.environ["FENCEWATCH_SUPERUSER_URL"],
        demo_pid=int(os.environ["FENCEWATCH_DEMO_PID"]),
        pids=Path(os.environ["FENCEWATCH_DEMO_DIR"]) / "pids.json",
    ).run()


if __name__ == "__main__":
    main()
