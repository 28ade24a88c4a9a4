"""The demo's console output: setup steps, sign-in credentials, and a report every few seconds."""

import shutil
import sys
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from typing import TextIO

import psycopg

from fencewatch.dashboard.embedded.installation import how_to_sign_in
from fencewatch.demo.company import FIRST_USER, PEOPLE, TENANTS
from fencewatch.demo.effects import Effects


@dataclass(frozen=True, kw_only=True, slots=True)
class ItemCounts:
    """The number of items per state, and how many of the claimed ones are stalled or make no progress."""

    by_state: Mapping[str, int]
    stalled: int
    without_progress: int


def count_items(connection: psycopg.Connection) -> ItemCounts:
    """Count the items of all tenants. `connection` must be able to read all of them."""
    by_state: dict[str, int] = dict(
        connection.execute("SELECT state, count(*) FROM fencewatch.work_item GROUP BY state").fetchall()
    )
    row = connection.execute(
        "SELECT count(*) FILTER (WHERE w.lease_expires_at < clock_timestamp()),"
        " count(*) FILTER (WHERE w.lease_expires_at >= clock_timestamp() AND NOT w.waiting_in_worker"
        "   AND w.progress_at + make_interval(secs => t.progress_seconds) < clock_timestamp())"
        " FROM fencewatch.work_item w JOIN fencewatch.job_type t ON t.name = w.job_type WHERE w.state = 'claimed'"
        " AND w.attempts > 0"
    ).fetchone()
    assert row is not None  # an aggregate always returns a row
    return ItemCounts(by_state=by_state, stalled=row[0], without_progress=row[1])


class Console:
    """Console writer. On a terminal each report replaces the previous one; in a file, reports are appended."""

    def __init__(self, *, out: TextIO = sys.stdout) -> None:
        self._out = out
        self._is_terminal = out.isatty()
        self._last_report_lines = 0

    @property
    def report_seconds(self) -> float:
        """The number of seconds between two of the demo's status reports."""
        return 3.0 if self._is_terminal else 10.0

    def say(self, text: str = "") -> None:
        """Print a permanent line, which the demo's periodic status report does not overwrite."""
        self._last_report_lines = 0
        print(text, file=self._out, flush=True)

    @contextmanager
    def step(self, name: str) -> Iterator[None]:
        """Print the name of a step of the set-up and how long it took."""
        started = time.monotonic()
        self.begin(name)
        yield
        self.took(name, seconds=time.monotonic() - started)

    def begin(self, name: str) -> None:
        """Print the name of a setup step as it starts, on a terminal only. `took` later adds its duration."""
        if self._is_terminal:
            print(f"  {name:<34}", end="", file=self._out, flush=True)

    def took(self, name: str, *, seconds: float) -> None:
        """Print how long a finished step of the set-up took."""
        start = "" if self._is_terminal else f"  {name:<34}"
        self.say(f"{start}{seconds:6.1f} s")

    def welcome(self, *, url: str, provider: str, folder: str, passwords: Mapping[str, str]) -> None:
        """Print the dashboard's URL with one login, then the other logins and the payment provider's report."""
        labels = {tenant.tenant_id: tenant.label for tenant in TENANTS}
        rows = [("user", "role", "sees", "password")]
        for person in (one for one in PEOPLE if one.username != FIRST_USER):
            sees = ", ".join(labels[tenant] for tenant in person.tenants) or "all tenants"
            rows.append((person.username, person.role, sees, passwords[person.username]))
        widths = [max(len(row[column]) for row in rows) for column in range(4)]
        self.say(how_to_sign_in(url, {FIRST_USER: passwords[FIRST_USER]}))
        self.say(f"{FIRST_USER} operates all tenants. To try other roles:")
        for row in rows:
            self.say("  " + "   ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)).rstrip())
        self.say()
        self.say(f"The payment provider's report for “Verdicts from a file” is {provider}/report.csv")
        self.say("All history before the first start is generated: the trends, one incident and the audit log.")
        self.say(f"The audit log's public key is in {folder}/audit.pub.")
        self.say(f"Shell exports are in {folder}/env, logs in {folder}/log. Ctrl-C stops the demo; its data stays.")
        self.say()

    def report(self, *, items: ItemCounts, effects: Effects) -> None:
        """Print the counts of items and effects. On a terminal they replace the last report."""
        lines = [time.strftime("%H:%M:%S"), *_items(items), _effects(effects), _texts(effects)]
        lines = [f"{lines[0]}  {lines[1]}", *(f"  {line}" for line in lines[2:])]
        if self._is_terminal:
            if self._last_report_lines:
                print(f"\x1b[{self._last_report_lines}A", end="", file=self._out)
            width = shutil.get_terminal_size().columns
            lines = [line[: width - 1] + "\x1b[K" for line in lines]
        print("\n".join(lines), file=self._out, flush=True)
        self._last_report_lines = len(lines)


def _items(items: ItemCounts) -> tuple[str, str]:
    """Return two lines of item counts. The second has the failed, unknown and quarantined items."""

    def counts(*states: str) -> str:
        return "  ".join(f"{state.removesuffix('_terminal')} {items.by_state.get(state, 0)}" for state in states)

    open_items = f"{counts('queued', 'claimed')} ({items.stalled} stalled, {items.without_progress} without progress)"
    return f"{open_items}  {counts('succeeded')}", counts("failed_terminal", "unknown", "quarantined")


def _effects(effects: Effects) -> str:
    tallies = {"A": effects.refunds, "B": effects.postings, "C": effects.payouts}
    per_target = "  ".join(f"{target} {tally.effects}/{tally.identities}" for target, tally in tallies.items())
    verdict = f"duplicates {effects.duplicates}" + ("  <- MUST BE 0" if effects.duplicates else "")
    return f"effects/identities  {per_target}  {verdict}"


def _texts(effects: Effects) -> str:
    texts = effects.texts
    return f"D {texts.effects} texts for {texts.identities} identities; only an operator can start a retry"
