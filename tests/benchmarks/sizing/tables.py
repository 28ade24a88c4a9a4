"""The tables of docs/scale/sizing.md: what was measured at each size, and what is calculated from the largest one."""

from collections.abc import Iterable, Mapping

from tests.benchmarks.sizing.meter import Figures

RATES = (1_000, 100_000)
DAY = 86_400
# In a large database, an item changes four pages of indexes by digest that no other one has changed since the
# checkpoint: for its key, in the archive, and twice for its tombstone. Such a page is about 70% full.
WHOLE_PAGES = 4 * 0.7 * 8192

# Under the heading of each table: its rows, with the figures that each one adds up.
MEASURED = {
    "bytes on disk": {
        "work table": ["table"],
        "its indexes": ["indexes"],
        "digest-to-key row": ["key"],
        "history, four events": ["history"],
        "payload of 300 bytes": ["payload"],
        "**a finished item**": ["table", "indexes", "key", "history", "payload"],
        "archive row, which later replaces the first two": ["archive"],
        "tombstone, added later and kept for ever": ["tombstone"],
    },
    "bytes of WAL": {
        "records, from enqueue to outcome": ["bulk: wal"],
        "full-page images, for the first 5,000 items after a checkpoint": ["steady: images"],
        "records, move to the archive": ["archive: wal"],
        "records, removal": ["mark: wal", "remove: wal"],
    },
    "CPU time, µs": {
        **{
            f"{load}: {who}": [f"{load}: {who}"]
            for load in ("bulk", "steady", "type A", "single")
            for who in ("database", "worker", "producer")
        },
        "steady: keeper": ["steady: keeper"],
        "move to the archive: database": ["archive: database"],
        "removal: database": ["mark: database", "remove: database"],
        "retention scan, per retained item: database": ["look: database"],
    },
    "connections of producer, worker and keeper": {
        load: [f"{load}: connections"] for load in ("bulk", "steady", "type A")
    },
}


def tables(measured: Mapping[int, Figures]) -> list[str]:
    sizes = [f"{size:,} items" for size in measured]
    found = [
        _table(
            [f"measured: {heading}", *sizes],
            [
                [row, *(_rough(sum(figures[name] for name in names)) for figures in measured.values())]
                for row, names in rows.items()
            ],
        )
        for heading, rows in MEASURED.items()
    ]
    follows = calculated(measured[max(measured)])
    rows = [[row, *(_rough(value * rate) for rate in RATES)] for row, value in follows.items()]
    return [*found, _table(["calculated", *(f"{rate:,} jobs a second" for rate in RATES)], rows)]


def calculated(item: Figures) -> Figures:
    """What one job a second needs."""
    row, beside = item["table"] + item["indexes"], item["key"] + item["payload"]
    removal = item["mark: database"] + item["remove: database"]
    byte_days = 7 * row + 83 * item["archive"] + 90 * beside + 365 * item["history"] + 358 * item["tombstone"]
    return {
        "busy cores of the database": (item["steady: database"] + item["archive: database"] + removal) / 1e6,
        "busy cores of workers, without your handlers": item["steady: worker"] / 1e6,
        "busy cores of producers": item["steady: producer"] / 1e6,
        "WAL records, MB a second": sum(item[f"{step}: wal"] for step in ("bulk", "archive", "mark", "remove")) / 1e6,
        "WAL full-page images in a large database, MB a second": WHOLE_PAGES / 1e6,
        "new items, millions a day": DAY / 1e6,
        "new data, GB a day": DAY * (row + beside + item["history"]) / 1e9,
        "of which the digest index, GB a day": DAY * item["digests"] / 1e9,
        "tombstones, GB a day": DAY * item["tombstone"] / 1e9,
        "disk after a year with the default retention, TB": DAY * byte_days / 1e12,
        "archiving, % of one keeper's time": item["archive: database"] / 1e4,
        "deleting, % of one keeper's time": removal / 1e4,
    }


def _rough(value: float) -> str:
    """Two digits: a second run would not give the same third one."""
    return f"{float(f'{value:.2g}'):,.10g}"


def _table(head: list[str], rows: Iterable[list[str]]) -> str:
    lines = [head, ["---", *["---:"] * (len(head) - 1)], *rows]
    return "\n".join(f"| {' | '.join(line)} |" for line in lines)
