"""The files in the demo's directory in which the fake external services record their effects."""

from dataclasses import dataclass
from pathlib import Path


def postings_of(journal: Path) -> Path:
    """Return the path of the file in which the fake ledger logs each accepted write of a ledger entry."""
    return journal.with_name(journal.name + ".postings")


def whole_lines(path: Path) -> list[str]:
    """Return the lines of an append-only file. First truncate an incomplete last line, as left by a power cut."""
    if not path.exists():
        return []
    content = path.read_bytes()
    whole = content[: content.rfind(b"\n") + 1]
    if len(whole) < len(content):
        path.write_bytes(whole)
    return whole.decode().splitlines()


@dataclass(frozen=True, kw_only=True, slots=True)
class Records:
    """The paths of the files in which the demo's fake ledger, payment API and SMS gateway log their effects."""

    folder: Path

    @property
    def ledger(self) -> Path:
        return self.folder / "ledger.jsonl"

    @property
    def postings(self) -> Path:
        return postings_of(self.ledger)

    @property
    def payments(self) -> Path:
        return self.folder / "payments.jsonl"

    @property
    def gateway(self) -> Path:
        return self.folder / "texts.jsonl"
