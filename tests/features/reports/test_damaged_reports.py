"""A true, complete report is filtered, cut, reordered and damaged at random. No verdict may be false.

The one excuse: the person has confirmed an export from which a payment's line is gone, and nothing in it shows that.
"""

import datetime
import io
import random
from collections import Counter
from dataclasses import dataclass, replace

import pytest

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems.features.reports import comparison
from fencewatch.workitems.features.reports.columns import guessed, read
from fencewatch.workitems.features.reports.provider_file import describe
from fencewatch.workitems.features.reports.table import BadFile
from tests.factories.items import guard_off
from tests.factories.people import add_person
from tests.factories.provider_files import (
    AT,
    findings_by_operation,
    note_references,
    provider_file,
    succeeded_payments,
    unknown_payments,
)

HOUR, MARGIN = datetime.timedelta(hours=1), datetime.timedelta(minutes=15)
SUCCEEDED = {f"done {hours}": hours for hours in range(-60, 61, 6)}
# The hour of each unknown item, and the status of each try that reached the provider.
UNKNOWN = {
    "paid early": (-31, ["paid"]),
    "paid": (1, ["paid"]),
    "paid with a reference": (9, ["paid"]),
    "paid at the second try": (14, ["failed", "paid"]),
    "paid at last": (59, ["paid"]),
    "failed": (-3, ["failed"]),
    "failed twice": (20, ["failed", "failed"]),
    "never arrived": (3, []),
}
CLOCKS = ("{:%Y-%m-%dT%H:%M:%SZ}", "{:%d.%m.%Y %H:%M}", "{:%Y-%m-%d}", "{:%a, %d %b %Y %H:%M:%S +0000}")


@dataclass(frozen=True)
class Line:
    of: str
    at: datetime.datetime
    key: str
    reference: str
    cents: int
    status: str
    kind: str = "payment"


def filtered(lines, dice):
    minimum, status, at = dice.randint(100, 9_000), dice.choice(["paid", "failed"]), AT + dice.randint(-60, 60) * HOUR
    keep = dice.choice(
        [
            lambda one: one.status == status,
            lambda one: one.cents > minimum,
            lambda one: one.at > at,
            lambda one: one.at < at,
            lambda one: dice.random() < 0.9,
            lambda one: one.of in SUCCEEDED or dice.random() < 0.5,
        ]
    )
    return list(filter(keep, lines))


def one_page(lines, dice):
    field = dice.choice(["at", "cents", "reference", "status"])
    return sorted(lines, key=lambda one: getattr(one, field), reverse=dice.random() < 0.5)[: dice.randint(3, 30)]


def reordered(lines, dice):
    return dice.sample(lines, len(lines))


def with_damaged_cells(lines, dice):
    def damaged(one):
        name = dice.choice(["key", "key", "reference", "status"])
        text = getattr(one, name)
        return replace(one, **{name: dice.choice(["", text[:-1], text[:3], "8.1E+15", f"{text}0"])})

    return [damaged(one) if dice.random() < (0.02 if one.of in SUCCEEDED else 0.4) else one for one in lines]


def with_other_lines(lines, dice):
    of, at = dice.choice(lines), AT + dice.choice([-400, -80, -20, 20, 80]) * HOUR
    more = [
        replace(of, of="", at=at, cents=-of.cents, status="paid", kind="refund"),
        replace(of, of="", at=at, cents=-of.cents, status="failed", kind="refund"),
        replace(of, of="", cents=25, status="paid", kind="fee"),
        Line("", at, "Total", "", 99_999, "", ""),
        of,
    ]
    return [*lines, dice.choice(more)]


def true_report(superuser, tenant):
    keys = succeeded_payments(superuser, tenant, **SUCCEEDED) | unknown_payments(superuser, tenant, *UNKNOWN)
    dice, lines = random.Random(0), []
    with guard_off(superuser):
        for name, (hours, tries) in UNKNOWN.items():
            last = AT + hours * HOUR
            superuser.execute(
                "UPDATE work_item SET first_effect_at = %s, effect_at = %s, updated_at = %s WHERE operation_id = %s",
                [last - HOUR * (len(tries) > 1), last, last, name],
            )
    for name, (hours, tries) in ({name: (hours, ["paid"]) for name, hours in SUCCEEDED.items()} | UNKNOWN).items():
        for before, status in enumerate(reversed(tries)):
            reference = str(dice.randrange(10**15, 10**16))
            lines.append(
                Line(name, AT + (hours - before) * HOUR, keys[name], reference, dice.randint(100, 9_000), status)
            )
    note_references(superuser, {one.of: one.reference for one in lines if one.of in SUCCEEDED or "reference" in one.of})
    return sorted(lines, key=lambda one: one.at)


def saved(lines, dice):
    """The file, and the lines that are whole in it."""
    clock, sign = dice.choice(CLOCKS), dice.choice([1, -1])
    rows = [
        (clock.format(one.at), one.key, one.reference, one.kind, sign * one.cents / 100, one.status) for one in lines
    ]
    content = provider_file(rows, headings=("Created", "Key", "Reference", "Type", "Amount", "Status")).getvalue()
    if dice.random() < 0.15:
        content = content[: dice.randrange(len(content))]
    return io.BytesIO(content), lines[: content.count(b"\n") - 1]


def compared(person, file, *, key, complete):
    described = describe(file)
    with operator_context(person.pk, writes=True):
        report = comparison.keep(file, described, job_type="test.job", tenant=None)
        columns = replace(guessed(described), key=key, status=5, date_order="day-first")
        comparison.compare(report, read(file, described, columns), columns, complete=complete)
        return comparison.find(report)


def could_not_be_seen(name, lines, report):
    """True if the item's payment is gone, although the file lists each success in a time around it."""
    times = [one.at for one in lines if one.of]
    since, until, there = report.covers_from, report.covers_until, {one.of for one in lines}
    due = {done for done, hours in SUCCEEDED.items() if since + MARGIN < AT + hours * HOUR < until - MARGIN}
    is_gone = not any(one.of == name and one.at == AT + UNKNOWN[name][0] * HOUR for one in lines)
    return is_gone and due <= there and min(times) <= since < AT + UNKNOWN[name][0] * HOUR < until <= max(times)


@pytest.mark.parametrize("rounds", [60, pytest.param(3_000, marks=pytest.mark.long)])
def test_no_damage_leads_to_a_false_verdict(rounds, superuser, tenants):
    whole, ada, seen = true_report(superuser, tenants[0]), add_person("ada", tenants[0]), Counter()
    for seed in range(rounds):
        dice, lines = random.Random(seed), whole
        for damage in dice.sample(
            [filtered, one_page, reordered, with_damaged_cells, with_other_lines], dice.randint(1, 3)
        ):
            lines = damage(lines, dice) or lines
        (file, lines), complete = saved(lines, dice), dice.random() < 0.85
        try:
            report = compared(ada, file, key=dice.choice([1, 1, 2]), complete=complete)
        except BadFile:
            continue
        for name, finding in findings_by_operation(superuser, report.report_id).items():
            verdict = comparison.VERDICTS.get(finding, {}).get("verdict")
            if verdict == ("did_not_happen" if name.startswith("paid") else "happened"):
                assert (finding, complete) == ("absent", True), (seed, name)
                assert could_not_be_seen(name, lines, report), (seed, name)
            else:
                seen[finding] += 1
    assert min(seen[finding] for finding in comparison.VERDICTS) >= rounds // 20, (
        seen
    )  # it is not safe by saying nothing
