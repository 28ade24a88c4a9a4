"""The command behind `make bench-reports`: time and memory for each format, and the time to refuse. See docs/guides/reports.md."""

import argparse
import contextlib
import datetime
import hashlib
import json
import os
import resource
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain, islice, repeat
from pathlib import Path
from typing import IO, Any

from fencewatch.workitems.features.reports.table import MAX_BYTES, MAX_LINES, BadFile
from tests.factories.report_formats import entry, statement, transaction, write_workbook, zipped

SECONDS, MEGABYTES = 10, 400
ADDRESS_SPACE = 1_000_000 * 1024  # as `ulimit -v 1000000`
HEADINGS = ("reference", "created", "amount", "currency", "status")
START = datetime.datetime(2025, 1, 1, tzinfo=datetime.UTC)
XML_LINES = entry(transaction("key")).count("><") + 1  # of a transaction, with one element on each line
DENSE = "camt.053, dense"  # a whole transaction on each line, which is as many lines of XML: only its memory is bounded

type Writer = Callable[[IO[bytes]], object]


def payments(count: int) -> Iterator[tuple[str, datetime.datetime, float, str, str]]:
    for n in range(count):
        key = hashlib.sha256(b"%d" % n).hexdigest()[:32]
        yield key, START + datetime.timedelta(seconds=n), (n % 99_991 + 1) / 100, "EUR", "paid" if n % 50 else "failed"


def text(start: str, lines: Iterable[str], end: str = "", *, between: str = "\n", maximum: int = MAX_BYTES) -> Writer:
    """Writes as many of the lines as fit."""

    def write(file: IO[bytes]) -> None:
        size = file.write(start.encode()) + len(end)
        for number, line in enumerate(lines):
            data = f"{between if number else ''}{line}".encode()
            if size + len(data) > maximum:
                break
            size += file.write(data)
        file.write(end.encode())

    return write


def camt(entries: Iterable[str]) -> Writer:
    start, end = statement("@").decode().split("@")
    return text(start, entries, end)


def xlsx(rows: Iterable[Sequence[Any] | str]) -> Writer:
    return lambda file: write_workbook(file, {"Payments": chain([HEADINGS], rows)})


def reports(count: int) -> dict[str, Writer]:
    def texts() -> Iterator[tuple[str, ...]]:
        for key, at, amount, *rest in payments(count):
            yield key, f"{at:%Y-%m-%dT%H:%M:%SZ}", f"{amount:.2f}", *rest

    def entries() -> Iterator[str]:
        return (entry(transaction(key), amount=amount, day=at[:10]) for key, at, amount, *_ in texts())

    def objects() -> Iterator[str]:
        return (json.dumps(dict(zip(HEADINGS, row, strict=True)), separators=(",", ":")) for row in texts())

    return {
        "CSV": text(",".join(HEADINGS) + "\n", map(",".join, texts())),
        "xlsx": xlsx(payments(count)),
        "camt.053": camt(islice((each.replace("><", ">\n<") for each in entries()), max(1, count // XML_LINES))),
        DENSE: camt(entries()),
        "JSON": text('{"data":[', objects(), '],"has_more":false}', between=","),
        "JSON Lines": text("", objects()),
    }


def beyond_limits() -> dict[str, Writer]:
    row, many = ("po-1", "2025-01-01", 7.5, "EUR", "paid"), MAX_LINES + 1_000
    headings, line = ",".join(HEADINGS) + "\n", ",".join(map(str, row))
    wide = [f"column {n}" for n in range(10_000)]
    return {
        "CSV, bytes": text(headings, repeat("x" * 200 + line), maximum=MAX_BYTES + 1_000),
        "CSV, lines": text(headings, repeat(line, many)),
        "CSV, columns": text("", repeat(",".join(wide), 3)),
        "CSV, one line": text(headings, repeat("x" * 1_000), between=""),
        "xlsx, lines": xlsx(repeat(row, many)),
        "xlsx, columns": xlsx([wide[:600]]),
        "xlsx, unpacked size": xlsx(repeat(" " * 100_000, 20_000)),
        "xlsx, parts": lambda file: file.write(zipped(dict.fromkeys(map(str, range(300_000)), ""))),
        "xlsx, a far-away cell": xlsx([row, '<row r="1048576"><c r="BZ1048576"><v>1</v></c></row>']),
        "xlsx, one text in many cells": xlsx(repeat(["x" * 30_000] * 5, 50_000)),
        "camt.053, lines": camt(repeat("<Ntry/>")),
        "camt.053, one batch": camt(chain(["<Ntry><NtryDtls>"], repeat("<TxDtls/>"))),
        "camt.053, nesting": camt(repeat("<a>" * 1_000)),
        "camt.053, one text": camt(repeat("x" * 1_000)),
        "camt.053, names": camt(f"<a{n}/>" for n in range(1_000_000)),
        "camt.053, entities": text('<!DOCTYPE Document [<!ENTITY a "a">]><Document>', repeat("&a;" * 1_000)),
        "JSON, lines": text("[", repeat('{"id":1}', many), "]", between=","),
        "JSON, nesting": text("", repeat("[" * 1_000)),
        "JSON, one object": text('[{"id":1},{"id":[', repeat("{}," * 1_000), "{}]}]"),
        "JSON, names": text("", (f'{{"id":1,"a{n}":1}}' for n in range(MAX_LINES))),
        "JSON, empty pages": text("", repeat('{"data":[]}' * 100)),
    }


def read(path: str) -> None:
    """Runs in a process of its own, and prints what the file cost."""
    resource.setrlimit(resource.RLIMIT_AS, (ADDRESS_SPACE, ADDRESS_SPACE))
    from fencewatch.workitems.features.reports import columns
    from fencewatch.workitems.features.reports.provider_file import describe, spooled

    start, result = time.monotonic(), {}
    try:
        with open(path, "rb") as file, tempfile.TemporaryFile() as spool:  # as `fencewatch report` does
            described = describe(file, spool=spool)
            result = {"lines": described.lines, "describe": time.monotonic() - start}
            lines = columns.lines_of(spooled(spool), described, columns.guessed(described))
            assert len(lines.says) == described.lines
            result["covers"] = str(lines.covers)
    except BadFile as refused:
        result = {"refused": str(refused)}
    print(json.dumps(result | {"seconds": time.monotonic() - start, "processor": sum(os.times()[:4])}))


def megabytes(process: int) -> float:
    """The memory that a process and its children have now."""
    with contextlib.suppress(OSError):
        pages = int(Path(f"/proc/{process}/statm").read_text().split()[1])
        children = Path(f"/proc/{process}/task/{process}/children").read_text().split()
        return pages * os.sysconf("SC_PAGE_SIZE") / 1e6 + sum(megabytes(int(child)) for child in children)
    return 0


def measure(write: Writer) -> dict[str, Any]:
    with tempfile.NamedTemporaryFile(prefix="fencewatch-report-") as file:
        write(file)
        file.flush()
        command, peak = [sys.executable, "-m", "tests.benchmarks.reports", "--read", file.name], 0.0
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
            while process.poll() is None:
                peak = max(peak, megabytes(process.pid))
                time.sleep(0.01)  # the interval at which memory is sampled
            if process.returncode:
                sys.exit(f"The reader ended with the code {process.returncode}.")
            return json.load(process.stdout) | {"memory": peak, "size": os.path.getsize(file.name) / 1e6}


def main() -> None:
    parser = argparse.ArgumentParser(prog="make bench-reports")
    parser.add_argument("--lines", type=int, nargs="+", default=[20_000, 100_000, MAX_LINES])
    parser.add_argument("--only", default="", help="measure the files whose name begins with this")
    parser.add_argument("--no-refusals", action="store_true")
    parser.add_argument("--read", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.read:
        return read(options.read)
    missed = []
    print(f"{os.cpu_count()} cores, load {os.getloadavg()[0]:.1f}, Python {sys.version.split()[0]}.\n")
    print("| format | rows | file, MB | describe, s | read, s | both, s | processor, s | memory, MB |")
    print("|---|--:|--:|--:|--:|--:|--:|--:|")
    for name in (name for name in reports(0) if name.startswith(options.only)):
        for count in options.lines:
            cost = measure(reports(count)[name])
            if "refused" in cost:
                sys.exit(f"{name} was refused: {cost['refused']}")
            times = f"{cost['describe']:.1f} | {cost['seconds'] - cost['describe']:.1f} | {cost['seconds']:.1f}"
            times += f" | {cost['processor']:.1f}"
            print(f"| {name} | {cost['lines']:,} | {cost['size']:.0f} | {times} | {cost['memory']:.0f} |", flush=True)
            if (cost["seconds"] > SECONDS and name != DENSE) or cost["memory"] > MEGABYTES:
                missed.append(f"{name} needs more than {SECONDS} s or {MEGABYTES} MB for {cost['lines']:,} lines.")
    if not options.no_refusals:
        print("\n| beyond the limit of | refused after, s | memory, MB | message |\n|---|--:|--:|---|")
        for name, write in beyond_limits().items():
            if name.startswith(options.only):
                cost = measure(write)
                message = cost.get("refused", "").partition(". ")[0]
                print(f"| {name} | {cost['seconds']:.1f} | {cost['memory']:.0f} | {message} |", flush=True)
                if not message or cost["seconds"] > SECONDS:
                    missed.append(f"{name}: the file is not refused within {SECONDS} s.")
    sys.exit("\n".join(missed) or None)


if __name__ == "__main__":
    main()
