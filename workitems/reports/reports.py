"""Files of providers in the database: kept for a day, and compared with unknown items.

Each function needs a signed context. The database checks what the person may do.
"""

import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict, replace
from itertools import count, islice
from textwrap import wrap
from typing import IO, Any
from uuid import UUID

import psycopg
from cryptography.exceptions import InvalidTag
from django.db import connections
from django.db.models import Count

from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.models import Report, ReportColumns, ReportItem, ReportPart, WorkItem
from fencewatch.workitems.operations import batches
from fencewatch.workitems.reports.columns import Columns, Covered, Lines, hash_of_key
from fencewatch.workitems.reports.provider_file import Described, open_table
from fencewatch.workitems.reports.sealed_file import parts_of, seal, unseal
from fencewatch.workitems.states import State

KEY_LINES = 500  # in which known keys are looked for
COMPARE_MILLISECONDS = 20_000  # 200,000 lines and 100,000 unknown items take some three seconds
VERDICTS: Mapping[str, Mapping[str, str]] = {
    "happened": {"verdict": "happened", "outcome_code": "in_provider_report"},
    "did_not_happen": {"verdict": "did_not_happen"},
    "absent": {"verdict": "did_not_happen"},
}
"""The findings that lead to a verdict."""


class NoBatch(FencewatchError):
    """No batch can be made of this file. The message says why."""


def keep(file: IO[bytes], described: Described, *, job_type: str, tenant: bytes | None) -> UUID | None:
    """Keep a file for a day. None: the person may record no verdicts there."""
    sha256 = bytes.fromhex(described.sha256)
    values = [job_type, tenant, sha256, described.lines, described.headings_hash]
    report = _call("SELECT fencewatch.open_report(%s, %s, %s, %s, %s)", values)
    if report is None:
        return None
    key = _key_column(file, described, job_type=job_type, tenant=tenant)
    description = json.dumps(asdict(replace(described, key=key))).encode()
    for number, part in enumerate((description, *parts_of(file))):
        sealed = seal(part, report=report, number=number)
        _call("SELECT fencewatch.keep_report_part(%s, %s, %b)", [report, number, sealed])
    return UUID(str(report))


def find(report: UUID) -> Report | None:
    """One's own file, if it is still kept."""
    return Report.objects.filter(report_id=report).first()


def description_of(report: UUID) -> Described | None:
    """What is in a file. None: it is no longer kept."""
    text = _part(report, 0)
    return None if text is None else Described(**json.loads(text))


def copy_to(file: IO[bytes], report: UUID) -> None:
    """Write the provider's file into this one, as far as it is still kept."""
    for number in count(1):
        part = _part(report, number)
        if part is None:
            return
        file.write(part)


def remembered(job_type: str, described: Described) -> Columns | None:
    """What somebody chose for the last file with the same headings."""
    found = ReportColumns.objects.filter(job_type=job_type, headings=described.headings_hash).first()
    return None if found is None else Columns(**found.chosen)


def compare(report: UUID, lines: Lines, columns: Columns, covers: Covered | None) -> bool:
    """Compare the lines with the unknown items. False: the file is no longer kept."""
    _call("SELECT set_config('statement_timeout', %s, true)", [str(COMPARE_MILLISECONDS)])
    values = [report, lines.keys, lines.says, *(covers or (None, None)), json.dumps(columns.stored)]
    sql = "SELECT fencewatch.compare_report(%s, %b::bytea[], %b::text[], %s::timestamptz, %s::timestamptz, %s::jsonb)"
    return bool(_call(sql, values))


def findings(report: UUID) -> dict[str, int]:
    """How many items there are for each finding."""
    found = ReportItem.objects.filter(report_id=report).values_list("finding").annotate(Count("op_digest"))
    return dict(found.order_by("finding"))


def items(report: UUID, finding: str, *, after: bytes = b"", take: int) -> list[ReportItem]:
    """The next items with this finding, in the order of their digests."""
    found = ReportItem.objects.filter(report_id=report, finding=finding, op_digest__gt=after)
    return list(found.order_by("op_digest")[:take])


def _key_column(file: IO[bytes], described: Described, *, job_type: str, tenant: bytes | None) -> int | None:
    """The column in which the first lines have keys or references of this job type."""
    lines = open_table(file, encoding=described.encoding).rows
    texts = [(text, column) for _, fields in islice(lines, KEY_LINES) for column, text in enumerate(fields) if text]
    values = [job_type, tenant, [hash_of_key(text) for text, _ in texts], [column for _, column in texts]]
    found: int | None = _call("SELECT number FROM fencewatch.key_columns(%s, %s, %b, %b::int[]) LIMIT 1", values)
    return found


def make_batch(report: Report) -> UUID:
    """Make a batch of the verdicts that a file proves. Nobody has started it, and it takes two persons.

    Items that changed since the comparison are left out.
    Raises: NoBatch, after which the transaction must not be committed.
    """
    chosen_by = {"by": "file", "report": str(report.report_id), "sha256": bytes(report.sha256).hex()}
    batch = batches.open_batch("verdict", chosen_by=chosen_by, evidence=evidence_of(report), with_two=True)
    proven = ReportItem.objects.filter(report_id=report.report_id, finding__in=VERDICTS).order_by("op_digest")
    added, after = 0, b""
    while batch and (step := list(proven.filter(op_digest__gt=after)[: batches.STEP])):
        after = bytes(step[-1].op_digest)
        same = _unchanged(step)
        given = [VERDICTS[item.finding] for item in same]
        added += batches.add(batch, [bytes(item.op_digest) for item in same], given=given)
        if len(_unchanged(same)) < len(same):  # one of them changed before it was added
            raise NoBatch("an item changed just now. Try again.")
    if batch is None or not added:
        raise NoBatch("all of these items have changed since the comparison. Send the file again.")
    batches.examine(batch)
    return batch


def _unchanged(found: Sequence[ReportItem]) -> list[ReportItem]:
    """Those that no worker has had since the comparison. A question to their system changes nothing."""
    now = WorkItem.objects.by_digest(*(bytes(item.op_digest) for item in found)).filter(state=State.UNKNOWN.value)
    since = {bytes(digest): at for digest, at in now.values_list("op_digest", "updated_at")}
    return [item for item in found if since.get(bytes(item.op_digest)) == item.unknown_since]


def evidence_of(report: Report) -> str:
    """What the audit log says about each verdict. The hash has gaps, since a short id could occur in its digits."""
    digits = " ".join(wrap(bytes(report.sha256).hex(), 3))
    covers = "an unknown time"
    if report.covers_from and report.covers_until:
        covers = f"{report.covers_from:%Y-%m-%d %H:%M} to {report.covers_until:%Y-%m-%d %H:%M} UTC"
    found = findings(report.report_id)
    happened, did_not = found.get("happened", 0), found.get("did_not_happen", 0) + found.get("absent", 0)
    return (
        f"A report of the provider with {report.lines:,} lines, which covers {covers}. It says that {happened:,} of the"
        f" items happened and {did_not:,} did not. SHA-256 of the file: {digits}"
    )


def _part(report: UUID, number: int) -> bytes | None:
    found = ReportPart.objects.filter(report_id=report, number=number).first()
    try:
        return None if found is None else unseal(bytes(found.sealed), report=report, number=number)
    except InvalidTag:  # the pages have another secret key now
        return None


def _call(sql: str, values: Sequence[Any]) -> Any:
    """The first value of the answer. The values go apart from the statement, so that no log shows them with it."""
    database = connections["default"]
    database.ensure_connection()
    with database.wrap_database_errors, psycopg.Cursor(database.connection) as cursor:
        row = cursor.execute(sql, values).fetchone()
    return row and row[0]
