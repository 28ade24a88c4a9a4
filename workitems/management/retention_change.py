"""Describes a change of retention: the periods before and after, and how much all shards will delete."""

from collections import Counter
from collections.abc import Iterator, Mapping
from datetime import datetime
from math import inf

from django.db import DatabaseError

from fencewatch.workitems.db.statements import fetch_all
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.retention.announcements import course_of, goes_before_item, limits
from fencewatch.workitems.features.retention.payloads import are_in_bucket
from fencewatch.workitems.features.retention.periods import (
    DataClass,
    Periods,
    merged,
    period_of,
)

_DUE = """
SELECT job_type, state, due, held
  FROM fencewatch.count_due(%s, %s, %s::text[], %s::text[],
                            ARRAY(SELECT fencewatch.days_before(coalesce(u.at, clock_timestamp()), u.days)
                                    FROM unnest(%s::timestamptz[], %s::float8[]) u (at, days)))
"""


def of_change(before: Periods, after: Periods, rule: DataClass) -> Iterator[str]:
    """Yield the periods before and after a change of `rule`, and how much will be deleted when.

    The periods that the rule names are listed even if they stay, because another rule may come first.
    """
    texts = {}
    for of, period in after.items():
        was, now = (course_of(one, of.kind) for one in (period_of(before, of), period))
        if was != now:
            texts[of] = f"still {now}" if now.startswith(was) else f"was {was}; now {now}"
        elif rule.kind == "work" and _is_named(of, rule) and goes_before_item(of, after):
            texts[of] = f"stays only {now}, by the rule `{period.rule}`"
        elif of.kind == rule.kind and _is_named(of, rule):
            texts[of] = f"stays {now}"
    counted = {of: after[of] for of in texts if after[of].final_days < inf and of.kind != "work_table"}
    due, held, unreached = _count(counted, after)
    for title, text, same in merged(texts, after):
        yield f"  {title}: {text}"
        if (first := counted.get(same[0])) is None:
            continue
        going, staying = (sum(counts[of] for of in same) for counts in (due, held))
        if first.shortened or going or staying:
            when = "then" if first.shortened else "now"
            more = f", and {staying:,} more once they are no longer held" if staying else ""
            # A shared payload stays for its last item, and nobody counts the objects in a bucket.
            at_most = "Up to " if same[0].kind == "payload" and going else ""
            yield f"    {at_most}{going:,} will be deleted {when}{more}."
    if unreached:
        yield f"These numbers lack the shards that did not answer: {', '.join(unreached)}."
    yield from limits(after)


def _is_named(of: DataClass, rule: DataClass) -> bool:
    return rule.job_type in ("", of.job_type) and rule.state in ("", of.state)


def _count(wanted: Periods, known: Periods) -> tuple[Counter[DataClass], Counter[DataClass], list[str]]:
    """Count what is due under each final period at its start, and what is held. Also return the uncounted shards."""
    starts: Mapping[DataClass, tuple[datetime | None, float]] = {
        of: period.shortened[-1] if period.shortened else (None, period.days) for of, period in wanted.items()
    }
    due, held, unreached = Counter[DataClass](), Counter[DataClass](), []
    for shard in shards.names():
        try:
            for kind in {of.kind for of in wanted}:
                rows = [(of.job_type, of.state, *starts.get(of, (None, inf))) for of in known if of.kind == kind]
                with shards.on_shard(shard):
                    found = fetch_all(_DUE, [kind, are_in_bucket(), *map(list, zip(*rows, strict=True))], using="owner")
                for job_type, state, going, staying in found:
                    due[DataClass(kind, job_type, state)] += going
                    held[DataClass(kind, job_type, state)] += staying
        except DatabaseError:
            if shard == shards.MAIN:
                raise
            unreached.append(shard)
    return due, held, unreached
