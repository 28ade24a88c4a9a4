"""
Plugins for pytest that run the tests of one process: first with every condition watched, then once for each mutant.
"""

import re
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, nullcontext
from itertools import pairwise
from typing import IO, Any

import psycopg
import pytest
from hypothesis import Phase, settings

from fencewatch.workitems.db.statements import statements
from fencewatch.workitems.protocol import lease, writes
from tests.mutants.accepted import accepted
from tests.mutants.conditions import Condition
from tests.mutants.definitions import FOLDER, Definition, Mutant
from tests.mutants.ledger import Ledger

# The server writes the number of a mutant to its log when its condition is decisive: all other operands of its AND are
# true, or all others of its OR are false or null. The log also keeps the numbers of failed transactions. The setting, which
# ends with the transaction, prevents repeated lines.
WATCH = """
CREATE SCHEMA mutants;
GRANT USAGE ON SCHEMA mutants TO PUBLIC;
CREATE FUNCTION mutants.decides(numbers int[], instead boolean, operands boolean[]) RETURNS boolean
LANGUAGE plpgsql AS $$
DECLARE
    -- null has the same effect as false
    deciding int[] := array_positions(array_replace(operands, NULL, false), NOT instead);
    number int := numbers[deciding[1]];
BEGIN
    IF cardinality(deciding) = 1 AND current_setting('mutants.m' || number, true) IS DISTINCT FROM 'seen' THEN
        PERFORM set_config('mutants.m' || number, 'seen', true);
        RAISE LOG 'reached mutant %', number;
    END IF;
    RETURN CASE
        WHEN (NOT instead) = ANY (operands) THEN NOT instead
        WHEN array_position(operands, NULL) > 0 THEN NULL
        ELSE instead
    END;
END $$;
GRANT EXECUTE ON FUNCTION mutants.decides TO PUBLIC;
"""
CANCEL = "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE state = 'active' AND datname ^@ %s"
REACHED = re.compile(rb"reached mutant (\d+)")
TESTS_OF_ACCEPTED = 10  # a shortcut of the guard decides in thousands of tests, and none can notice it


def watched(definition: Definition, mutants: Sequence[tuple[int, Mutant]]) -> str:
    """A definition with the same results, in which the operands of each AND or OR are passed to the function above."""
    groups: dict[tuple[tuple[int, int], str], list[tuple[int, Condition]]] = {}
    for number, mutant in mutants:
        groups.setdefault((mutant.condition.group, mutant.condition.replacement), []).append((number, mutant.condition))
    # position, order at this position, end of the replaced text, new text
    edits: list[tuple[int, tuple[int, ...], int, str]] = []
    for ((start, end), instead), operands in groups.items():
        is_one = int(len(operands) == 1)
        if instead == "true" and _planner_needs(definition.text, start):
            reached = (f" AND NOT mutants.decides('{{{number}}}', true, ARRAY[false])" for number, _ in operands)
            edits += [(start, (2, -end, -is_one), start, "("), (end, (0, -start, is_one), end, f"){''.join(reached)}")]
            continue
        numbers = ",".join(str(number) for number, _ in operands)
        edits.append((start, (2, -end, -is_one), start, f"mutants.decides('{{{numbers}}}', {instead}, ARRAY["))
        edits.append((end, (0, -start, is_one), end, "]::boolean[])"))
        edits += [(left.end, (1,), right.start, ", ") for (_, left), (_, right) in pairwise(operands)]
    text, done = "", 0
    for place, _, up_to, new in sorted(edits):
        text += definition.text[done:place] + new
        done = up_to
    return text + definition.text[done:]


def _planner_needs(text: str, start: int) -> bool:
    """
    Whether the condition at ``start`` must stay visible: a FULL JOIN is refused without its keys, and a query of the
    catalog's columns takes minutes without its index. Each test in which it is true then counts as able to notice it.
    """
    before = text[:start]
    return bool(re.search(r"FULL JOIN\b(?:(?!\bON\b).)*\bON\s+$|FROM pg_attribute \w+\s+WHERE\s+$", before, re.DOTALL))


def put(definition: Definition, text: str) -> None:
    """Replace the text of a named statement in this process."""
    statements(FOLDER / definition.file)[definition.name] = text  # type: ignore[index]
    writes._text.cache_clear()  # these keep variants of the statements
    lease._claim_text.cache_clear()


@contextmanager
def cancelling(cluster: Any, *, after: float) -> Iterator[None]:
    """Cancel the test's statements once ``after`` seconds are over. pytest's time limit does not reach its threads."""
    from tests.fixtures.cluster import RUN

    ended = threading.Event()

    def cancel() -> None:
        ended.wait(after)
        while not ended.wait(0.05):
            cluster.dba.execute(CANCEL, [f"fencewatch_{RUN}_"])

    thread = threading.Thread(target=cancel)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()


class _Nothing(pytest.Item):
    """An item after the last test. Because of it pytest keeps the fixtures of the session."""

    def runtest(self) -> None:
        """Pytest never runs this item."""


class Run:
    """The common part of both runs. ``share``: the number of this process, and the number of all processes."""

    seconds_per_test = 45

    def __init__(self, *, ledger: Ledger, mutants: Sequence[Mutant], share: tuple[int, int], out: IO[str]) -> None:
        self.ledger, self.mutants, self.share, self.out = ledger, mutants, share, out
        self.cluster: Any = None
        self.changes: list[str] = []
        self._failed = False

    @pytest.hookimpl(wrapper=True)
    def pytest_fixture_setup(self, fixturedef: pytest.FixtureDef[Any]) -> Iterator[None]:
        value = yield
        if fixturedef.argname == "cluster":
            self.cluster = value
            self.cluster.change(self.changes)
        return value

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_call(self) -> Iterator[None]:
        with cancelling(self.cluster, after=self.seconds_per_test) if self.cluster else nullcontext():
            return (yield)

    def pytest_sessionstart(self) -> None:
        # Nobody reads the counterexamples of these runs, so hypothesis need not shrink or store them.
        settings.register_profile("mutants", deadline=None, database=None, phases=[Phase.explicit, Phase.generate])
        settings.load_profile("mutants")

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._failed = self._failed or report.failed

    def fails(self, item: pytest.Item, following: pytest.Item) -> bool:
        self._failed = False
        item.ihook.pytest_runtest_protocol(item=item, nextitem=following)
        return self._failed

    def say(self, line: str) -> None:
        print(line, file=self.out, flush=True)


class Recording(Run):
    """
    Runs each test once with every condition watched. Tests that read definitions or plans fail then and are left out.
    """

    seconds_per_test = 6  # a watched condition uses no index, so a test with many rows would take minutes

    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        from tests.fixtures.cluster import FOLDER as SERVER

        self._watch_all()
        number, of = self.share
        files = set(sorted({item.path for item in session.items})[number - 1 :: of])
        items = [item for item in session.items if item.path in files and not self.ledger.is_recorded(item.nodeid)]
        items.sort(key=lambda item: item.path)  # the tests of a file share its fixtures
        self.say(f"process {number} records {len(items)} tests")
        left_out = 0
        for item, following in pairwise([*items, _Nothing.from_parent(session, name="nothing")]):
            log = SERVER / "postgres" / "postgres.log"
            size = log.stat().st_size if log.exists() else 0
            start = time.perf_counter()
            failed = self.fails(item, following)
            seconds = time.perf_counter() - start
            reached = _numbers_after(log, size) if log.exists() else set()
            keys = [self.mutants[number].key for number in reached]
            self.ledger.record(item.nodeid, seconds=seconds, passed=not failed, reached=keys)
            left_out += failed
        self.say(f"process {number} left out {left_out} tests, which fail while conditions are watched")
        return True

    def _watch_all(self) -> None:
        of_definition: dict[Definition, list[tuple[int, Mutant]]] = {}
        for number, mutant in enumerate(self.mutants):
            of_definition.setdefault(mutant.definition, []).append((number, mutant))
        self.changes = [WATCH]
        for definition, mutants in of_definition.items():
            if definition.is_statement:
                put(definition, watched(definition, mutants))
            else:
                self.changes.append(watched(definition, mutants))


def _numbers_after(log: Any, size: int) -> set[int]:
    with log.open("rb") as lines:
        lines.seek(size)
        return {int(number) for number in REACHED.findall(lines.read())}


class Trying(Run):
    """
    Runs the tests of each mutant until one fails. After ``seconds`` it stops, and the next run continues with the mutant.
    """

    seconds = float("inf")

    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        self._items = {item.nodeid: item for item in session.items}
        self._nothing = _Nothing.from_parent(session, name="nothing")
        number, of = self.share
        mine = self.mutants[number - 1 :: of]
        allowed = accepted()
        siblings: dict[Definition, list[str]] = {}
        for mutant in self.mutants:
            siblings.setdefault(mutant.definition, []).append(mutant.key)
        for place, mutant in enumerate(mine, start=1):
            findings = self.ledger.findings(mutant.key, siblings=siblings[mutant.definition])
            tests = [self._items[test] for test in findings.untried if test in self._items]
            if mutant.place in allowed:
                tests = tests[: max(0, TESTS_OF_ACCEPTED - len(findings.tried))]
            if findings.refused or findings.noticed_by or not tests:
                continue
            start = time.perf_counter()
            found = self._try(mutant, tests)
            self.say(f"{place}/{len(mine)} {time.perf_counter() - start:.1f} s  {' | '.join(mutant.place)}: {found}")
        return True

    def _try(self, mutant: Mutant, tests: Sequence[pytest.Item]) -> str:
        deadline = time.monotonic() + self.seconds
        try:
            with self._in_place(mutant, first=tests[0]):
                for item, following in pairwise([*tests, self._nothing]):
                    failed = self.fails(item, following)
                    self.ledger.note(mutant.key, item.nodeid, failed=failed)
                    if failed:
                        item.session._setupstate.teardown_exact(self._nothing)
                        return f"noticed by {item.nodeid}"
                    if time.monotonic() > deadline and following is not self._nothing:
                        item.session._setupstate.teardown_exact(self._nothing)
                        return "not noticed yet, to be continued"
        except psycopg.Error as refused:
            self.ledger.note_refusal(mutant.key, str(refused).splitlines()[0])
            return f"refused: {str(refused).splitlines()[0]}"
        return f"SURVIVES {len(tests)} tests"

    @contextmanager
    def _in_place(self, mutant: Mutant, *, first: pytest.Item) -> Iterator[None]:
        """Replace a named statement in this process. Functions and policies are changed in the databases of the tests."""
        if mutant.definition.is_statement:
            put(mutant.definition, mutant.text)
            try:
                yield
            finally:
                put(mutant.definition, mutant.definition.text)
            return
        if self.cluster is None:
            self.fails(first, self._nothing)  # starts the server
        self.cluster.change([*self.changes, mutant.text])
        try:
            with self.cluster.database():  # raises the error if PostgreSQL refuses the mutant
                pass
            yield
        finally:
            self.cluster.change(self.changes)
