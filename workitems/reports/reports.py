"""Files of providers in the database: kept for a day, and compared with unknown items.

Each function needs a signed context. The database checks what the person may do.
"""

import datetime
import hashlib
import json
import math
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import asdict, replace
from itertools import count, islice
from tempfile import TemporaryFile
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
from fencewatch.workitems.reports.amounts import MINUS, PLUS
from fencewatch.workitems.reports.columns import Columns, guessed, hash_of_key, lines_of
from fencewatch.workitems.reports.lines import Covered, Lines
from fencewatch.workitems.reports.moments import DAY, in_time
from fencewatch.workitems.reports.provider_file import Described, describe, open_table
from fencewatch.workitems.reports.sealed_file import parts_of, seal, unseal
from fencewatch.workitems.reports.table import BadFile
from fencewatch.workitems.states import State

KEY_LINES = 500  # in which known keys are looked for
SIGN_LINES = 20_000  # from which the sign of a payment is taken
COMPARE_MILLISECONDS = 25_000  # less than the life of a signed context
VERDICTS: Mapping[str, Mapping[str, str]] = {
    "happened": {"verdict": "happened", "outcome_code": "in_provider_report"},
    "did_not_happen": {"verdict": "did_not_happen"},
    "absent": {"verdict": "did_not_happen", "by_absence": "yes"},
}
"""The findings that lead to a verdict."""


class NoBatch(FencewatchError):
    """No batch can be made of this file. The message says why."""


def keep(file: IO[bytes], described: Described, *, job_type: str, tenant: bytes | None) -> UUID | None:
    """Keep a file for a day. None: the person may record no verdicts there."""
    sha256 = bytes.fromhex(described.sha256)
    values = [job_type, tenant, sha256, described.lines, _kind_of_file(described)]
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
    described = None if text is None else Described(**json.loads(text))
    if described is None or described.format:
        return described
    with TemporaryFile() as file:  # an earlier release may have taken a title for the headings
        copy_to(file, report)
        try:
            return replace(describe(file, encoding=described.encoding), key=described.key)
        except BadFile:
            return None


def copy_to(file: IO[bytes], report: UUID) -> None:
    """Write the provider's file into this one, as far as it is still kept."""
    for number in count(1):
        part = _part(report, number)
        if part is None:
            return
        file.write(part)


def remembered(job_type: str, described: Described) -> Columns | None:
    """What somebody chose for the last file with the same headings. Choices under earlier rules do not count."""
    found = ReportColumns.objects.filter(job_type=job_type, headings=_kind_of_file(described)).first()
    return Columns(**found.chosen) if found and "kinds" in found.chosen else None


def compare(
    report: UUID, lines: Lines, columns: Columns, covers: Covered | None = None, *, complete: bool = False
) -> bool:
    """Compare the lines with the unknown items. False: the file is no longer kept.

    `covers`: the time that the person has entered. `complete`: the person confirms that the export is complete and
    includes pending payments. Without that, absence proves nothing.
    """
    found, described = find(report), description_of(report)
    if found is None or described is None:
        return False
    _call("SELECT set_config('statement_timeout', %s, true)", [str(COMPARE_MILLISECONDS)])
    if not columns.sign and (sign := _sign_of_payments(found, described, lines)) != lines.sign:
        lines = replace(lines, sign=sign)
    since, until = covers or lines.covers or (None, None)
    basis = {
        "confirmed": complete,
        "complete": complete and not described.partial,
        "sign": lines.sign,
        "date_order": lines.date_orders[0] if len(lines.date_orders) == 1 else "",
    }
    numbers = lines.to_explain(since) if since and complete else []
    joined = [",".join(lines.says), ",".join(map(str, numbers))]  # the driver is slow with long lists
    values = [report, lines.keys, *joined, since, until, json.dumps(columns.stored), json.dumps(basis)]
    sql = (
        "SELECT fencewatch.compare_lines(%s, %b::bytea[], string_to_array(%s, ','), string_to_array(%s, ',')::int[],"
        " %s::timestamptz, %s::timestamptz, %s::jsonb, %s::jsonb)"
    )
    return bool(_call(sql, values))


def findings(report: UUID) -> dict[str, int]:
    """How many items there are for each finding."""
    found = ReportItem.objects.filter(report_id=report).values_list("finding").annotate(Count("op_digest"))
    return dict(found.order_by("finding"))


def items(report: UUID, finding: str, *, after: bytes = b"", take: int) -> list[ReportItem]:
    """The next items with this finding, in the order of their digests."""
    found = ReportItem.objects.filter(report_id=report, finding=finding, op_digest__gt=after)
    return list(found.order_by("op_digest")[:take])


def make_batch(report: Report) -> UUID:
    """Make a batch of the verdicts that a file proves. Nobody has started it, and it takes two persons.

    Items that changed since the comparison are left out.
    Raises: NoBatch, after which the transaction must not be committed.
    """
    if report.basis is None:
        raise NoBatch("say first what the columns of this file mean.")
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
    """What the choice of columns is remembered by. Pages of schema 5 and before use the bare hash, for their own."""
    return hashlib.sha256(b"2" + described.headings_hash).digest()


def _key_column(file: IO[bytes], described: Described, *, job_type: str, tenant: bytes | None) -> int | None:
    """The column in which the first lines name items. Our keys name each attempt, so they go before references."""
    rows = list(islice(open_table(file, encoding=described.encoding).rows, KEY_LINES))
    cells = [(hash_of_key(text), column) for _, fields in rows for column, text in enumerate(fields) if text]
    lines = lines_of(rows, described, guessed(described))
    known = _known([key for key, _ in cells], lines, range(len(rows)), job_type=job_type, tenant=tenant)
    hits = Counter(cells[place][1] for place, _, _ in known)
    own = Counter(cells[place][1] for place, is_reference, _ in known if not is_reference)
    return max(hits, key=lambda column: (2 * own[column] + hits[column], -column), default=None)


def _sign_of_payments(report: Report, described: Described, lines: Lines) -> int:
    """The sign that most items have that succeeded in the time of the file. Items with both signs say nothing."""
    paid = [place for place, meaning in enumerate(lines.meanings) if meaning == "happened"]
    minus = {lines.keys[place] for place in paid if lines.signs[place] == MINUS}
    both = {lines.keys[place] for place in paid if lines.signs[place] == PLUS and lines.keys[place] in minus}
    if minus == both:
        return PLUS
    places = list(islice((place for place in paid if lines.keys[place] not in both), SIGN_LINES))
    tenant = None if report.tenant_digest is None else bytes(report.tenant_digest)
    known = _known([lines.keys[place] for place in places], lines, places, job_type=report.job_type, tenant=tenant)
    voters = [place for place, _, has_succeeded in known if has_succeeded]
    if not voters and described.format.startswith("camt"):  # it marks what went back, so the other lines are payments
        voters = [place for place, _, _ in known]
    votes = Counter(lines.signs[places[place]] for place in voters)
    return MINUS if votes[MINUS] > votes[PLUS] else PLUS


def _known(
    keys: list[bytes], lines: Lines, places: Sequence[int], *, job_type: str, tenant: bytes | None
) -> list[tuple[int, bool, bool]]:
    """The keys that name an item from the time of these lines: place, whether by reference, whether it has succeeded."""
    if len(lines.date_orders) == 1:
        times = [lines.times[place] for place in places]
    else:
        times = [at for place in places for at in lines.moments[4 * place : 4 * place + 2]]
    times = [at for at in times if not math.isnan(at)]
    now = datetime.datetime.now(datetime.UTC).timestamp()
    since, until = (min(times) - 2 * DAY, max(times) + 2 * DAY) if times else (now - 7 * DAY, now)
    sql = "SELECT place - 1, is_reference, has_succeeded FROM fencewatch.known_keys(%s, %s, %b::bytea[], %s, %s)"
    return _rows(sql, [job_type, tenant, keys, in_time(since), in_time(until)])


def _part(report: UUID, number: int) -> bytes | None:
    found = ReportPart.objects.filter(report_id=report, number=number).first()
    try:
        return None if found is None else unseal(bytes(found.sealed), report=report, number=number)
    except InvalidTag:  # the pages have another secret key now
        return None


def _call(sql: str, values: Sequence[Any]) -> Any:
    """The first value of the answer."""
    return _rows(sql, values)[0][0]


def _rows(sql: str, values: Sequence[Any]) -> list[Any]:
    """The values go apart from the statement, so that no log shows them with it."""
    database = connections["default"]
    database.ensure_connection()
    with database.wrap_database_errors, psycopg.Cursor(database.connection) as cursor:
        return cursor.execute(sql, values).fetchall()
