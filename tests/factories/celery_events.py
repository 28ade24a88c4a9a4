"""Events as Celery's workers write them, for tests of what `fencewatch shadow` makes of them."""

import itertools
from collections import defaultdict
from collections.abc import Iterator
from typing import Any

from fencewatch.workitems.features.shadow.findings import Finding
from fencewatch.workitems.features.shadow.ledger import Count, Ledger

type Event = tuple[dict[str, Any], str, float]


class Teller:
    """Writes events, and gives them to a ledger. Each worker numbers its events, as Celery does."""

    def __init__(self) -> None:
        self.ledger = Ledger()
        self.gone: set[str] = set()
        self.heard: dict[str, float] = {}
        self._clocks: dict[str, Iterator[int]] = defaultdict(lambda: itertools.count(1))

    def event(self, kind: str, task_id: str, at: float, worker: str = "a", **fields: Any) -> Event:
        told = {"type": f"task-{kind}", "uuid": task_id, "clock": next(self._clocks[worker]), **fields}
        return told, worker, at

    def run(
        self,
        task_id: str,
        began: float,
        ended: float | None = None,
        worker: str = "a",
        *,
        end: str = "succeeded",
        task: str = "shop.invoice",
        retries: int = 0,
        **fields: Any,
    ) -> list[Event]:
        """The events of a run. Without `ended`, it has not ended."""
        events = [
            self.event(
                "received", task_id, began, worker, name=task, args="('canary-customer',)", retries=retries, **fields
            ),
            self.event("started", task_id, began, worker),
        ]
        if ended is not None:
            runtime = {"runtime": ended - began} if end == "succeeded" else {}
            events.append(self.event(end, task_id, ended, worker, **runtime))
        return events

    def tell(self, *events: Event) -> None:
        for event, process, at in events:
            self.ledger.take(event, process=process, at=at)

    def found(self, now: float) -> tuple[dict[str, Count], dict[str, Finding]]:
        """What the ledger has to say at this time: counts by task, and findings by task id."""
        self.ledger.settle(
            now=now, heard=lambda process: None if process in self.gone else self.heard.get(process, now)
        )
        counts, findings = self.ledger.collect()
        return counts, {finding.task_id: finding for finding in findings}
