"""The checks of `fencewatch doctor` that are about workers and job types."""

from fencewatch.workitems.alerting.notifications.descriptions import SUSPENDED
from fencewatch.workitems.alerting.notifications.health import health_problems
from fencewatch.workitems.queries.double_effects import open_doubles
from fencewatch.workitems.queries.key_records import ending_facts
from fencewatch.workitems.queries.scope import Scope
from fencewatch.workitems.readiness.attestations import ending
from fencewatch.workitems.readiness.doctor.findings import Finding, Findings, ask


def workers() -> Findings:
    """Look for workers, ours and those of other programs, and for work that waits."""
    count, seen_at, are_all = ask(
        "SELECT count(*), max(seen_at), fencewatch.has_only_foreign_workers() FROM fencewatch.foreign_workers()"
    )
    if count:
        yield Finding("ok", f"{count} of other programs seen by their claims, the last at {seen_at:%H:%M:%S} UTC")
    elif are_all:
        yield Finding("note", "only your own do the work here, and no claim of the last 15 minutes is on record.")
    for trouble in health_problems(Scope(sees_all=True), using="owner"):
        if trouble.kind == SUSPENDED:
            yield Finding("-", "not looked at, since the database is suspended")
            return
        since = f" since {trouble.since:%d %b %H:%M} UTC" if trouble.since else ""
        yield Finding(
            "WRONG" if trouble.stops_work else "note",
            f"{trouble.title}{since}. {trouble.next_step}",
            {"no_worker": "fencewatch worker", "no_seal": "fencewatch keeper"}.get(trouble.kind, ""),
        )


def double_effects() -> Findings:
    """Look for items that happened twice, and that nobody has closed."""
    for doubles in open_doubles(None, using="owner"):
        yield Finding("WRONG", f"{doubles.title}. {doubles.next_step} The oldest is /work/{doubles.oldest[0]}/")


def key_records() -> Findings:
    """Look for key records that expire."""
    (at,) = ask("SELECT clock_timestamp()")
    for facts in ending_facts(at=at, using="owner"):
        is_over = facts.key_is_over(at)
        yield Finding(
            "WRONG" if is_over else "note",
            f"the key record of {facts.name} {'expired' if is_over else 'expires'} on {facts.key_expires_on}."
            f" {'Since then' if is_over else 'After that'}, no worker claims its items. {facts.owner} must check the"
            " provider's promise, and set verified_on and expires_on in the code. Then:",
            "fencewatch sync_job_types",
        )


def statements() -> Findings:
    """Look for statements of people that end soon."""
    if soon := ending(at=ask("SELECT clock_timestamp()")[0], using="owner"):
        says = f"{soon.statements:,} to confirm again by {soon.first_on}. {', '.join(soon.owners)} can do so on a page, or:"
        yield Finding("note", says, "fencewatch job_type confirm --help")
