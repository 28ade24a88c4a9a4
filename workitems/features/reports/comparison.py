"""Comparison of uploaded provider reports with unknown items, and the reports' storage, which lasts a day.

Call these functions inside `operator_context`; the database checks the user's permissions.
"""

import hashlib
import json
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import asdict, replace
from itertools import count, islice
from tempfile import TemporaryFile
from textwrap import wrap
from typing import IO
from uuid import UUID

from cryptography.exceptions import InvalidTag
from django.db.models import Count

from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.features.reports import camt_file
from fencewatch.workitems.features.reports.calls import call
from fencewatch.workitems.features.reports.columns import (
    Columns,
    direction_question,
    guessed,
    learned_kinds,
    with_letters,
)
from fencewatch.workitems.features.reports.known_items import (
    corrected_period,
    hits_among_payments,
    key_column,
    with_known_keys,
)
from fencewatch.workitems.features.reports.learned_sign import sign_of_payments
from fencewatch.workitems.features.reports.learned_types import learned_types
from fencewatch.workitems.features.reports.lines import Covered, Lines
from fencewatch.workitems.features.reports.provider_file import Described, describe, open_table
from fencewatch.workitems.features.reports.sealed_file import parts_of, seal, unseal
from fencewatch.workitems.features.reports.table import BadFile, Row
from fencewatch.workitems.models import Report, ReportColumns, ReportItem, ReportPart, WorkItem
from fencewatch.workitems.operations import batches
from fencewatch.workitems.states import State

KEY_LINES = 500  # lines searched to detect the key column
TYPE_LINES, TYPE_CELLS = 20_000, 500_000  # the most that is read to learn the types of payments
COMPARE_MILLISECONDS = 25_000  # shorter than a signed context's lifetime
VERDICTS: Mapping[str, Mapping[str, str]] = {
    "happened": {"verdict": "happened", "outcome_code": "in_provider_report"},
    "did_not_happen": {"verdict": "did_not_happen"},
    "absent": {"verdict": "did_not_happen", "by_absence": "yes"},
}
"""The findings that justify a verdict, with the inputs of that verdict."""


class NoBatch(FencewatchError):
    """No batch of verdicts can be created from this report. The message says why."""


def keep(
    file: IO[bytes], described: Described, *, job_type: str, tenant: bytes | None, rows: Iterable[Row] | None = None
) -> UUID | None:
    """Store a provider report, encrypted, for a day, and return its id. Pass `rows` if the file is already parsed.

    Return None if the user may not record verdicts for this job type and tenant.
    """
    sha256 = bytes.fromhex(described.sha256)
    values = [job_type, tenant, sha256, described.lines, _kind_of_file(described)]
    report = call("SELECT fencewatch.open_report(%s, %s, %s, %s, %s)", values)
    if report is None:
        return None
    rows = rows or open_table(file, encoding=described.encoding).rows
    description = _stored(_with_evidence(described, rows, job_type=job_type, tenant=tenant))
    for number, part in enumerate((description, *parts_of(file))):
        sealed = seal(part, report=report, number=number)
        call("SELECT fencewatch.keep_report_part(%s, %s, %b)", [report, number, sealed])
    return UUID(str(report))


def _stored(described: Described) -> bytes:
    # During a rolling upgrade, a dashboard of the previous release cannot open a description that has `learned`.
    fields = {name: value for name, value in asdict(described).items() if value or name != "learned"}
    return json.dumps(fields).encode()


def _with_evidence(described: Described, rows: Iterable[Row], *, job_type: str, tenant: bytes | None) -> Described:
    """Add what the items in a report's first rows show: the column of their keys, and the types of payments."""
    first = list(islice(rows, min(TYPE_LINES, TYPE_CELLS // len(described.headings))))
    described = replace(described, key=key_column(first[:KEY_LINES], described, job_type=job_type, tenant=tenant))
    columns = remembered(job_type, described) or guessed(described)
    return replace(described, learned=learned_types(first, described, columns, job_type=job_type, tenant=tenant))


def find(report: UUID) -> Report | None:
    """Return one of this user's reports, or None if it is no longer stored."""
    return Report.objects.filter(report_id=report).first()


def description_of(report: UUID) -> Described | None:
    """Return the summary (headings, sample rows) of a stored provider report, or None if it is no longer stored."""
    text = _part(report, 0)
    described = None if text is None else Described(**json.loads(text))
    if described is None or described.format:
        return described
    with TemporaryFile() as file:  # an earlier release may have mistaken a title for the headings
        copy_to(file, report)
        try:
            return replace(describe(file, encoding=described.encoding), key=described.key)
        except BadFile:
            return None


def copy_to(file: IO[bytes], report: UUID) -> None:
    """Decrypt a stored report into `file`, stopping at the first missing chunk."""
    for number in count(1):
        part = _part(report, number)
        if part is None:
            return
        file.write(part)


def remembered(job_type: str, described: Described) -> Columns | None:
    """Return the column mapping that was saved for this job type's last report with the same headings, or None.

    A mapping saved by an earlier release is ignored. So is a mapping that would miss a status or type column which is
    recognisable in this file, but was not in the last report. Types that it lacks are added if they were learned.
    """
    found = _saved(job_type, described)
    if found is None and described.is_camt:
        found = _saved(job_type, replace(described, headings=camt_file.FIRST_HEADINGS))
    if found is None or "kinds" not in found.chosen:
        return None
    columns, guess = Columns(**found.chosen), guessed(described)
    each = zip((columns.status, columns.kind), (guess.status, guess.kind), columns.proposed, strict=True)
    has_more = any(chosen is None and now not in (None, then, columns.status) for chosen, now, then in each)
    learned = {} if columns.kind is None else learned_kinds(described, columns.kind)
    return None if has_more else with_letters(described, replace(columns, kinds={**learned, **columns.kinds}))


def _saved(job_type: str, described: Described) -> ReportColumns | None:
    return ReportColumns.objects.filter(job_type=job_type, headings=_kind_of_file(described)).first()


def compare(
    report: UUID, lines: Lines, columns: Columns, covers: Covered | None = None, *, complete: bool = False
) -> bool:
    """Compare a provider report's lines with the unknown items. Return False if the report is no longer stored.

    `covers` is the report's period as the user entered it. An item's absence from the report can prove that it did not
    happen only with `complete`: the user's confirmation that the export is complete and includes pending payments.
    """
    found, described = find(report), description_of(report)
    if found is None or described is None:
        return False
    call("SELECT set_config('statement_timeout', %s, true)", [str(COMPARE_MILLISECONDS)])
    tenant = None if found.tenant_digest is None else bytes(found.tenant_digest)
    lines = with_known_keys(lines, job_type=found.job_type, tenant=tenant)
    hits = hits_among_payments(lines, job_type=found.job_type, tenant=tenant)
    sign = sign_of_payments(lines, hits, described, columns, job_type=found.job_type, tenant=tenant)
    if sign != lines.sign:
        lines = replace(lines, sign=sign)
    since, until = corrected_period(covers or lines.covers, lines, hits) or (None, None)
    basis = {
        "confirmed": complete,
        "complete": complete and not described.partial,
        "sign": lines.sign,
        "date_order": lines.date_orders[0] if len(lines.date_orders) == 1 else "",
    }
    numbers = lines.to_explain(covers[0] if covers else None) if since and complete else []
    joined = [",".join(lines.says), ",".join(map(str, numbers))]  # the driver is slow with long lists
    values = [report, lines.keys, *joined, since, until, json.dumps(columns.stored), json.dumps(basis)]
    sql = (
        "SELECT fencewatch.compare_lines(%s, %b::bytea[], string_to_array(%s, ','), string_to_array(%s, ',')::int[],"
        " %s::timestamptz, %s::timestamptz, %s::jsonb, %s::jsonb)"
    )
    return bool(call(sql, values))


def findings(report: UUID) -> dict[str, int]:
    """Count the unknown items by what a provider report says about them, such as `happened` or `absent`."""
    found = ReportItem.objects.filter(report_id=report).values_list("finding").annotate(Count("op_digest"))
    return dict(found.order_by("finding"))


def items(report: UUID, finding: str, *, after: bytes = b"", take: int) -> list[ReportItem]:
    """Return a page of the items with this `finding` in a report, such as `absent`, starting after digest `after`."""
    found = ReportItem.objects.filter(report_id=report, finding=finding, op_digest__gt=after)
    return list(found.order_by("op_digest")[:take])


def make_batch(report: Report, *, renew: Callable[[], None] = lambda: None) -> UUID:
    """Create a batch that records the verdicts which a provider report proves for unknown items, and return its id.

    The batch is not started, needs two-person approval, and omits items that have changed since the comparison. Raises
    NoBatch, after which the caller must roll back the transaction. `renew` is as in `batches.add`.
    """
    if report.basis is None:
        raise NoBatch("map the columns of this file first.")
    if (described := description_of(report.report_id)) and (question := open_question(report, described)):
        raise NoBatch(f"map the columns of this file again. {question}")
    chosen_by = {"by": "file", "report": str(report.report_id), "sha256": bytes(report.sha256).hex()}
    found = findings(report.report_id)
    if not found.keys() & VERDICTS.keys():
        raise NoBatch("the file proves no verdict.")
    absent = {"by_absence": found.get("absent", 0)}
    batch = batches.open_batch("verdict", chosen_by=chosen_by | absent, evidence=evidence_of(report), with_two=True)
    proven = ReportItem.objects.filter(report_id=report.report_id, finding__in=VERDICTS).order_by("op_digest")
    added, after = 0, b""
    while batch and (step := list(proven.filter(op_digest__gt=after)[: batches.STEP])):
        after = bytes(step[-1].op_digest)
        same = _unchanged(step)
        given = [VERDICTS[item.finding] for item in same]
        added += batches.add(batch, [bytes(item.op_digest) for item in same], given=given, renew=renew)
        if len(_unchanged(same)) < len(same):  # one of them changed before it was added
            raise NoBatch("an item changed just now. Try again.")
    if batch is None or not added:
        raise NoBatch("all of these items have changed since the comparison. Send the file again.")
    batches.examine(batch)
    return batch


def open_question(report: Report, described: Described) -> str:
    """Return what an earlier release did not ask before it compared this report, or an empty string."""
    return direction_question(described, Columns(**report.chosen)) if report.chosen else ""


def _unchanged(found: Sequence[ReportItem]) -> list[ReportItem]:
    """Return the items that no worker has claimed since their comparison with a report. A reconcile is not a claim."""
    now = WorkItem.objects.by_digest(*(bytes(item.op_digest) for item in found)).filter(state=State.UNKNOWN.value)
    since = {bytes(digest): at for digest, at in now.values_list("op_digest", "updated_at")}
    return [item for item in found if since.get(bytes(item.op_digest)) == item.unknown_since]


def evidence_of(report: Report) -> str:
    """Return the text that the audit log stores as evidence for the verdicts taken from a provider report."""
    # The file's hash is split by spaces, so that its digits cannot be mistaken for a short raw id.
    digits = " ".join(wrap(bytes(report.sha256).hex(), 3))
    covers = "an unknown time"
    if report.covers_from and report.covers_until:
        covers = f"{report.covers_from:%Y-%m-%d %H:%M} to {report.covers_until:%Y-%m-%d %H:%M} UTC"
    found = findings(report.report_id)
    happened, absent = found.get("happened", 0), found.get("absent", 0)
    rests = (
        f" For {absent:,} of these the verdict rests on absence: the file lists no payment for them, and its sender has"
        " confirmed that the export is complete and includes pending payments."
    )
    return (
        f"A report of the provider with {report.lines:,} lines, which covers {covers}. It says that {happened:,} of the"
        f" items happened and {found.get('did_not_happen', 0) + absent:,} did not.{rests if absent else ''}"
        f" SHA-256 of the file: {digits}"
    )


def _kind_of_file(described: Described) -> bytes:
    """Return a hash of a provider report's headings. It is the key under which the report's column mapping is saved."""
    # The prefix separates it from mappings of schema version 5 and earlier, which use the bare hash.
    return hashlib.sha256(b"2" + described.headings_hash).digest()


def _part(report: UUID, number: int) -> bytes | None:
    found = ReportPart.objects.filter(report_id=report, number=number).first()
    try:
        return None if found is None else unseal(bytes(found.sealed), report=report, number=number)
    except InvalidTag:  # Django's SECRET_KEY has changed
        return None
