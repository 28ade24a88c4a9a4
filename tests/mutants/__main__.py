"""The command behind `make mutate`. See docs/internals/mutation.md."""

import argparse
import hashlib
import os
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

import pytest

from tests.mutants.accepted import accepted
from tests.mutants.definitions import Mutant, definitions
from tests.mutants.ledger import FILE, Ledger
from tests.mutants.runs import Recording, Trying

CHOSEN = "not programs and not browser"
SECONDS = 60  # the time limit of a test, because a mutant may wait for ever
OPTIONS = [
    *("-n", "0", "-m", CHOSEN, "--ignore=tests/mutants", "-p", "no:cacheprovider", "--tb=line"),
    *("-o", f"timeout={SECONDS}", "-o", "timeout_method=signal", "-o", "tmp_path_retention_policy=none"),
]
STEPS = {"record": Recording, "try": Trying}


def main() -> int:
    parser = argparse.ArgumentParser(prog="make mutate", fromfile_prefix_chars="@")
    parser.add_argument("files", nargs="*", help="SQL files, in the order in which to test them (default: all)")
    parser.add_argument("--jobs", type=int, default=2, help="the number of parallel processes")
    parser.add_argument(
        "--seconds", type=float, default=float("inf"), help="the time for one mutant; the next run continues with it"
    )
    parser.add_argument("--tests", nargs="+", default=["tests"], help="folders of tests (default: all)")
    parser.add_argument("--fresh", action="store_true", help="delete the results of earlier runs")
    parser.add_argument("--step", nargs=2, help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if arguments.fresh:
        for file in FILE.parent.glob(FILE.name + "*"):
            file.unlink()
    all_mutants = [mutant for definition in definitions() for mutant in definition.mutants()]
    wanted = _of_files(all_mutants, arguments.files)
    # Only the wanted conditions are watched, because watching slows every test. So a record holds for those files only.
    keys = [*(mutant.key for mutant in all_mutants), *sorted(mutant.key for mutant in wanted)]
    sql = hashlib.sha256("".join(keys).encode()).hexdigest()[:16]
    if arguments.step:
        step, share = arguments.step
        Trying.seconds = arguments.seconds
        return _work(step, share, Ledger(sql=sql), wanted, tests=arguments.tests)
    for step in STEPS:
        if not _run_in_parallel(
            step,
            jobs=arguments.jobs,
            options=[*arguments.files, f"--seconds={arguments.seconds}", "--tests", *arguments.tests],
        ):
            return 1
    return _report(Ledger(sql=sql), wanted, is_all=not arguments.files)


def _of_files(mutants: Sequence[Mutant], files: Sequence[str]) -> list[Mutant]:
    if not files:
        return list(mutants)
    names = [str(Path(file).resolve().relative_to(Path("workitems").resolve())) for file in files]
    return [mutant for name in names for mutant in mutants if mutant.definition.file == name]


def _run_in_parallel(step: str, *, jobs: int, options: Sequence[str]) -> bool:
    command = [sys.executable, "-m", "tests.mutants", *options, "--step", step]
    processes = [subprocess.Popen([*command, f"{number}/{jobs}"]) for number in range(1, jobs + 1)]
    return [process.wait() for process in processes] == [0] * jobs


def _work(step: str, share: str, ledger: Ledger, mutants: Sequence[Mutant], *, tests: Sequence[str]) -> int:
    """Do the share of one process. The output of pytest goes into a file beside the ledger."""
    number, of = map(int, share.split("/"))
    out = os.fdopen(os.dup(1), "w")
    with (FILE.parent / f"mutants-{step}-{number}.log").open("w") as log:
        os.dup2(log.fileno(), 1)
    run = STEPS[step](ledger=ledger, mutants=mutants, share=(number, of), out=out)
    # Without a folder of its own, pytest would delete the temporary folders of the other processes.
    with tempfile.TemporaryDirectory(prefix="fencewatch-mutants-", ignore_cleanup_errors=True) as folder:
        ended = pytest.main([*OPTIONS, f"--basetemp={folder}", *tests], plugins=[run])
    # Failing tests are the purpose of this run and not an error.
    return 0 if ended in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED) else int(ended)


def _report(ledger: Ledger, mutants: Sequence[Mutant], *, is_all: bool) -> int:
    """Print the number of mutants and those that no test notices, and compare these with accepted.toml."""
    found = [(mutant, ledger.findings(mutant.key)) for mutant in mutants]
    refused = [mutant for mutant, findings in found if findings.refused]
    noticed = [mutant for mutant, findings in found if findings.noticed_by and not findings.refused]
    surviving = {mutant.place: f for mutant, f in found if not f.refused and not f.noticed_by}
    allowed = accepted()
    files = {mutant.definition.file for mutant in mutants}
    for place in sorted(surviving.keys() - allowed):
        tests, untried = len(surviving[place].tests), len(surviving[place].untried)
        reached = f"{tests - untried} of {tests} tests" if tests else "decisive in no test"
        print(f"SURVIVES  {' | '.join(place)}  ({reached})")
    gone = sorted(place for place in allowed - surviving.keys() if is_all or place[0] in files)
    for place in gone:
        print(f"NOT A SURVIVOR ANY MORE, but in tests/mutants/accepted.toml  {' | '.join(place)}")
    print(
        f"{len(mutants)} mutants: {len(noticed)} noticed, {len(surviving)} survive,"
        f" {len(surviving.keys() & allowed)} of them accepted, {len(refused)} refused by PostgreSQL"
    )
    return 1 if gone or surviving.keys() - allowed else 0


if __name__ == "__main__":
    sys.exit(main())
