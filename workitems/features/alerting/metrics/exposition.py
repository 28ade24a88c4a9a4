"""The metric definitions, and their rendering in the Prometheus text format.

The values come from gauges.sql. docs/reference/metrics.md is generated from METRICS.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from itertools import product

from django.db import transaction

from fencewatch.version import __version__
from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.conf.mirror import is_mirror
from fencewatch.workitems.db.statements import execute, fetch_all
from fencewatch.workitems.features.alerting.notifications.descriptions import EVERYWHERE, ONE_JOB_TYPE
from fencewatch.workitems.queries.status.unseen import NOTHING, Unseen, unseen

UNREGISTERED = "unregistered"
TIMEOUT_MILLISECONDS = 2_000
CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"

type Labels = tuple[str, str]  # the job type and the value of the other label; either may be empty
type Numbers = dict[Labels, float]


@dataclass(frozen=True, kw_only=True)
class Metric:
    """The definition of a Prometheus metric."""

    name: str
    about: str
    kind: str = "gauge"
    by_job_type: bool = True
    label: str = ""  # the name of a label other than job_type
    values: tuple[str, ...] = ("",)  # the values of `label` that are exported even when the metric is 0

    @property
    def labels(self) -> tuple[str, ...]:
        """The metric's label names."""
        return (*(("job_type",) if self.by_job_type else ()), *((self.label,) if self.label else ()))


def _of_all(name: str, about: str, label: str = "", values: tuple[str, ...] = ()) -> Metric:
    return Metric(name=name, about=about, by_job_type=False, label=label, values=values)


# Prometheus's rate() misses the first increment of a new series, so these counters are exported from 0.
_VERBS = (
    *("enqueue", "claim", "takeover", "begin", "complete", "fail", "release", "park", "quarantine", "sweep"),
    *("error", "late_outcome", "rejected", "reconcile", "redrive", "webhook", "cancel"),
)
_JOB_TYPE_PROBLEMS = tuple(kind for kind in ONE_JOB_TYPE if kind not in ("held", UNREGISTERED))
METRICS = (
    Metric(
        name="queued_items",
        about="Items that are due and wait for a worker, counted up to 10,000. On an attached table, all of them.",
    ),
    Metric(
        name="queue_age_seconds",
        about="How long the oldest due item has waited for a worker, not for a limit or its provider's pause.",
    ),
    Metric(
        name="pending_items",
        about="Queued items that are pending at their provider, counted up to 10,000 of all job types.",
    ),
    Metric(
        name="retrying_items",
        about="Items whose last attempt has failed. A failure is lasting from the third, or after a quarter of an hour.",
        label="failure",
        values=("brief", "lasting"),
    ),
    Metric(name="claimed_items", about="Items that workers have claimed, counted up to 50,000 of all job types."),
    Metric(
        name="stalled_items",
        about="Claimed items whose lease expired, or that made no progress for longer than their job type allows.",
        label="why",
        values=("lease_over", "no_progress"),
    ),
    Metric(
        name="stalled_age_seconds",
        about="How long the oldest stalled item has been stalled, without its takeover's wait for a limit.",
        label="why",
        values=("lease_over", "no_progress"),
    ),
    Metric(
        name="unknown_items",
        about="Items with an unknown outcome that nobody has closed.",
    ),
    Metric(name="unknown_age_seconds", about="How long the oldest unknown item has been unknown."),
    Metric(
        name="quarantined_items",
        about="Items quarantined for an invalid payload.",
    ),
    Metric(name="quarantined_age_seconds", about="How long the oldest quarantined item has been in quarantine."),
    _of_all(
        "waiting_for_people",
        "First runs that wait for approval, and actions that wait for a second approver, each counted up to 10,000.",
        "kind",
        ("first_run", "second_person"),
    ),
    Metric(name="twins", about="Suspected duplicates of the last hour, counted up to 10,000 of all job types."),
    Metric(
        name="double_effects",
        about="Items that are known to have happened twice and that nobody has closed, counted up to about 10,000.",
    ),
    _of_all(
        "row_alarms",
        "Alarms about an attached table's rows that nobody has acknowledged, each kind counted up to 10,000.",
        "kind",
        ("already_happened", "vanished", "contradicted"),
    ),
    Metric(name="held", about="1 while an operator has paused the job type."),
    Metric(
        name="paused_seconds",
        about="How long the provider's rate limit has paused the job type. It is 0 a minute after the last pause.",
    ),
    _of_all(
        "workers", "Workers that are running, and those that stopped reporting.", "condition", ("running", "silent")
    ),
    _of_all("worker_slots", "How many handlers the running workers can run at once."),
    _of_all("worker_slots_held", "How many items the running workers hold. Absent under Celery."),
    _of_all("trouble", "1 while this health problem affects all work.", "kind", tuple(EVERYWHERE)),
    Metric(
        name="job_trouble",
        about="1 while this health problem affects the job type.",
        label="kind",
        values=_JOB_TYPE_PROBLEMS,
    ),
    _of_all(
        "suspended",
        "1 while the database is suspended for this reason, so that Fencewatch runs no work.",
        "why",
        ("other_database", "went_back", "published_seal", "by_hand", "awaits_confirmation", "table_restored"),
    ),
    _of_all("sweep_lag_seconds", "How long the oldest item that is due for the sweep has waited."),
    _of_all("seal_lag_seconds", "The age of the oldest audit entry without a seal."),
    _of_all("publication_lag_seconds", "The age of the oldest unpublished seal. It is missing until one is published."),
    _of_all(
        "retention_overdue_seconds",
        "How long the oldest expired item has been due for removal. Up to three hours is normal.",
        "kind",
        ("work",),
    ),
    _of_all("outbox_items", "Outcome messages that have not been sent yet, counted up to 10,000."),
    _of_all("outbox_age_seconds", "The age of the oldest unsent outcome message."),
    _of_all("notices_failing_seconds", "How long a channel's notifications have been failing, or 0.", "channel"),
    _of_all("counted_until_timestamp_seconds", "The time up to which counters and histograms are complete."),
    _of_all("build_info", "Always 1, with the dashboard's version as a label.", "version"),
    Metric(
        name="events_total",
        about="History events of items, by kind of event.",
        kind="counter",
        label="verb",
        values=_VERBS,
    ),
    Metric(
        name="finished_jobs_total",
        about="Jobs of an attached table that are done or have failed. A series is missing while that is not known.",
        kind="counter",
        label="outcome",
        values=(),
    ),
    _of_all("finished_until_timestamp_seconds", "The time up to which an attached table's finished jobs are counted."),
    Metric(
        name="waited_seconds", about="How long due items waited for their claim, not for a limit.", kind="histogram"
    ),
    Metric(name="ran_seconds", about="The duration of claims that their own worker ended.", kind="histogram"),
)
# These are about Fencewatch's own workers and tasks, or count events, which scans miss. A zero would be false.
NOT_ON_MIRROR = {
    *("pending_items", "twins", "paused_seconds", "workers", "worker_slots", "worker_slots_held"),
    *("job_trouble", "sweep_lag_seconds", "outbox_items", "outbox_age_seconds"),
    *("events_total", "waited_seconds", "ran_seconds"),
}
ONLY_ON_MIRROR = {"finished_jobs_total", "finished_until_timestamp_seconds"}
# The state of the items that a metric is about. Where a profile cannot see that state, a zero would be false.
_STATE_OF = {
    f"{state}_{measure}": state
    for state in ("queued", "retrying", "claimed", "stalled", "unknown", "quarantined")
    for measure in ("items", "age_seconds")
} | {"queue_age_seconds": "queued"}


def exposition() -> str:
    """Return all metrics in the Prometheus text format. Raises DatabaseError or InterfaceError; no partial output."""
    found: dict[str, Numbers] = {metric.name: {} for metric in METRICS}
    for name, job_type, label, number in _read():
        found.setdefault(name, {})[job_type, label] = number
    found["build_info"] = {("", __version__): 1}
    job_types = [job_type for job_type, _ in found["held"]]
    known = [metric for metric in METRICS if metric.name not in (NOT_ON_MIRROR if is_mirror() else ONLY_ON_MIRROR)]
    part = unseen() if is_mirror() else NOTHING
    return "".join(f"{line}\n" for metric in known for line in _lines(metric, found, job_types, part))


def _read() -> list[tuple[str, str, str, float]]:
    """Return a (metric, job type, label, value) row for every metric value."""
    # One statement keeps the values consistent, and a timeout cannot leave a partial result.
    with transaction.atomic(using=DASHBOARD, durable=True):
        execute("SELECT set_config('statement_timeout', %s, true)", [str(TIMEOUT_MILLISECONDS)], using=DASHBOARD)
        sql = "SELECT metric, job_type, label, number FROM fencewatch.metrics() ORDER BY job_type, label"
        return fetch_all(sql, using=DASHBOARD)


def _lines(metric: Metric, found: Mapping[str, Numbers], job_types: Iterable[str], part: Unseen) -> Iterator[str]:
    name, numbers = f"fencewatch_{metric.name}", found[metric.name]
    yield f"# HELP {name} {metric.about}"
    yield f"# TYPE {name} {metric.kind}"
    if metric.kind == "histogram":
        yield from _buckets(name, numbers, sums=found.get(f"{metric.name}_sum", {}))
        return
    if _STATE_OF.get(metric.name) in part.states:
        numbers = {labels: number for labels, number in numbers.items() if number}
    elif metric.by_job_type:
        numbers = dict.fromkeys(product(job_types, metric.values), 0.0) | numbers
    elif metric.label:
        numbers = {("", value): 0.0 for value in metric.values} | numbers
    for labels, number in numbers.items():
        values = labels if metric.by_job_type else labels[1:]
        yield _line(name, dict(zip(metric.labels, values, strict=False)), number)


def _buckets(name: str, numbers: Numbers, *, sums: Numbers) -> Iterator[str]:
    """Yield the lines of a histogram for each job type, with cumulative buckets."""
    for job_type, _ in sums:
        items = 0.0
        buckets = [(float(up_to), more) for (of_type, up_to), more in numbers.items() if of_type == job_type]
        for limit, more in sorted(buckets):
            items += more
            yield _line(f"{name}_bucket", {"job_type": job_type, "le": _number(limit)}, items)
        yield _line(f"{name}_sum", {"job_type": job_type}, sums[job_type, ""])
        yield _line(f"{name}_count", {"job_type": job_type}, items)


def _line(name: str, labels: Mapping[str, str], number: float) -> str:
    escaped = str.maketrans({"\\": r"\\", '"': r"\"", "\n": r"\n"})
    inside = ",".join(f'{label}="{value.translate(escaped)}"' for label, value in labels.items())
    return f"{name}{{{inside}}} {_number(number)}" if inside else f"{name} {_number(number)}"


def _number(number: float) -> str:
    return "+Inf" if number == float("inf") else repr(float(number))
