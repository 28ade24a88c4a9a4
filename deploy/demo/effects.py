"""Effect counts per identity (tenant and operation id), read from the targets and not from the work table."""

import json
from collections import Counter
from dataclasses import dataclass
from pathlib import Path

import psycopg

from fencewatch.demo.world.records import Records

type Identity = tuple[str, str]  # tenant, operation


@dataclass(frozen=True, kw_only=True, slots=True)
class Tally:
    """The numbers of effects and of distinct identities at one target. The difference is the number of duplicates."""

    effects: int
    identities: int

    @property
    def duplicates(self) -> int:
        return self.effects - self.identities


@dataclass(frozen=True, kw_only=True, slots=True)
class Effects:
    """The counts of effects at the demo's four targets: refunds, ledger postings, payouts and text messages."""

    refunds: Tally  # A: rows of demo.refund
    postings: Tally  # B: writes that the ledger's store accepted
    payouts: Tally  # C: payments in the payment API's record
    texts: Tally  # D: texts in the gateway's record; not fenced

    @property
    def duplicates(self) -> int:
        """The number of duplicate refunds, ledger postings and payouts. These are protected, so it must be 0."""
        return self.refunds.duplicates + self.postings.duplicates + self.payouts.duplicates


class Record:
    """A reader of the file in which a fake service logs its effects as JSON lines. `tally` reads only new lines."""

    def __init__(self, *, path: Path) -> None:
        self._path = path
        self._offset = 0
        self._counted: Counter[Identity] = Counter()

    def tally(self) -> Tally:
        if self._path.exists():
            with self._path.open("rb") as record:
                record.seek(self._offset)
                for line in record:
                    if not line.endswith(b"\n"):
                        break  # this line is still being written
                    self._offset += len(line)
                    entry = json.loads(line)
                    self._counted[entry["tenant"], entry["operation"]] += 1
        return Tally(effects=self._counted.total(), identities=len(self._counted))


class EffectCounter:
    """Counts the refunds, ledger postings, payouts and text messages that the demo's jobs have really produced."""

    def __init__(self, *, records: Records) -> None:
        self._postings = Record(path=records.postings)
        self._payouts = Record(path=records.payments)
        self._texts = Record(path=records.gateway)

    def count(self, connection: psycopg.Connection) -> Effects:
        """Count the effects at every target. `connection` must be able to read demo.refund."""
        row = connection.execute(
            "SELECT coalesce(sum(times), 0), count(*) FROM"
            " (SELECT count(*) AS times FROM demo.refund GROUP BY tenant_id, operation_id) AS identity"
        ).fetchone()
        assert row is not None  # an aggregate always returns a row
        return Effects(
            refunds=Tally(effects=int(row[0]), identities=int(row[1])),
            postings=self._postings.tally(),
            payouts=self._payouts.tally(),
            texts=self._texts.tally(),
        )
