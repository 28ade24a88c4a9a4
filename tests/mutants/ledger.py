"""The results of earlier runs, in a file that git ignores. With them a stopped run can be continued."""

import hashlib
import sqlite3
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from pathlib import Path

ROOT = Path(__file__).parents[2]
FILE = ROOT / ".test" / "mutants.sqlite"
TABLES = """
CREATE TABLE IF NOT EXISTS recorded (test text PRIMARY KEY, version text, seconds real, passed int);
CREATE TABLE IF NOT EXISTS reached (test text, mutant text, PRIMARY KEY (mutant, test)) WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS reached_by_test ON reached (test);
CREATE TABLE IF NOT EXISTS tried (
    mutant text, test text, version text, failed int, PRIMARY KEY (mutant, test)
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS refused (mutant text PRIMARY KEY, because text);
"""
TESTS = "SELECT test, version, seconds FROM reached JOIN recorded USING (test) WHERE mutant = ? AND passed"
NOTICED = "SELECT test FROM tried WHERE failed AND mutant IN ({})"
TURN_SECONDS = 0.25


@cache
def version(test: str) -> str:
    """A checksum of the test's file, or an empty text if the file does not exist."""
    path = ROOT / test.partition("::")[0]
    return hashlib.sha256(path.read_bytes()).hexdigest()[:16] if path.is_file() else ""


def in_order(seconds: Mapping[str, float], noticed: Counter[str]) -> list[str]:
    """
    Sort tests so that one fails early: quick ones first, and before them those that ``noticed`` similar mutants.

    Files take turns of doubling length. So one large file delays no other, and a file's fixtures are seldom rebuilt.
    """
    spent: dict[str, float] = {}
    position = {}
    for test in sorted(seconds, key=lambda test: seconds[test] / (1 + 4 * noticed[test])):
        file = test.partition("::")[0]
        turn = int(spent.setdefault(file, 0) / TURN_SECONDS).bit_length()
        position[test] = turn, list(spent).index(file)
        spent[file] += seconds[test]
    return sorted(position, key=position.__getitem__)


@dataclass(frozen=True, kw_only=True)
class Findings:
    """The results for one mutant. ``tests``: those that can notice it, in order; none once it is noticed."""

    refused: str | None
    tests: list[str]
    tried: dict[str, bool]  # whether the test failed

    @property
    def noticed_by(self) -> str | None:
        return next((test for test, failed in self.tried.items() if failed), None)

    @property
    def untried(self) -> list[str]:
        return [test for test in self.tests if test not in self.tried]


class Ledger:
    """The file of results, which several processes may write at the same time. ``sql``: a checksum of all definitions."""

    def __init__(self, path: Path = FILE, *, sql: str) -> None:
        path.parent.mkdir(exist_ok=True)
        self._sql = sql
        self._file = sqlite3.connect(path, timeout=60, isolation_level=None)
        self._file.executescript("PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL;" + TABLES)

    def is_recorded(self, test: str) -> bool:
        found = self._rows("SELECT version FROM recorded WHERE test = ?", [test])
        return list(found) == [(version(test) + self._sql,)]

    def record(self, test: str, *, seconds: float, passed: bool, reached: Iterable[str]) -> None:
        """Store the first run of a test. ``reached``: the mutants that the test can notice."""
        self._file.execute("BEGIN IMMEDIATE")
        self._file.execute("DELETE FROM reached WHERE test = ?", [test])
        self._file.executemany("INSERT INTO reached VALUES (?, ?)", [(test, mutant) for mutant in set(reached)])
        row = [test, version(test) + self._sql, seconds, passed]
        self._file.execute("INSERT OR REPLACE INTO recorded VALUES (?, ?, ?, ?)", row)
        self._file.execute("COMMIT")

    def findings(self, mutant: str, *, siblings: Sequence[str] = ()) -> Findings:
        """``siblings``: other mutants of the same definition."""
        results = self._rows("SELECT test, version, failed FROM tried WHERE mutant = ?", [mutant])
        tried = {test: bool(failed) for test, seen, failed in results if seen == version(test)}
        refused = [because for (because,) in self._rows("SELECT because FROM refused WHERE mutant = ?", [mutant])]
        recorded = [] if any(tried.values()) else self._rows(TESTS, [mutant])
        seconds = {test: float(took) for test, seen, took in recorded if seen == version(test) + self._sql}
        noticed = Counter(test for (test,) in self._rows(NOTICED.format(", ".join("?" * len(siblings))), siblings))
        return Findings(refused=refused[0] if refused else None, tests=in_order(seconds, noticed), tried=tried)

    def note(self, mutant: str, test: str, *, failed: bool) -> None:
        self._file.execute("INSERT OR REPLACE INTO tried VALUES (?, ?, ?, ?)", [mutant, test, version(test), failed])

    def note_refusal(self, mutant: str, because: str) -> None:
        self._file.execute("INSERT OR REPLACE INTO refused VALUES (?, ?)", [mutant, because])

    def _rows(self, query: str, values: Sequence[object]) -> Iterator[tuple[str, ...]]:
        yield from self._file.execute(query, values).fetchall()
