"""The checks of workers and job types that `fencewatch doctor` runs."""

from fencewatch.workitems.features.alerting.notifications.descriptions import SUSPENDED
from fencewatch.workitems.features.alerting.notifications.health import health_problems
from fencewatch.workitems.features.cluster.shards import current_shard
from fencewatch.workitems.features.project import host, orphaned_jobs
from fencewatch.workitems.features.readiness.attestations import expiring
from fencewatch.workitems.features.readiness.doctor.findings import Finding, Findings, ask
from fencewatch.workitems.jobs.registration import registry
from fencewatch.workitems.jobs.registration.orphans import Orphan, orphans
from fencewatch.workitems.mirror.store.attachment import why_not_served
from fencewatch.workitems.queries.common.scope import Scope
from fencewatch.workitems.queries.overview.key_records import ending_facts
from fencewatch.workitems.queries.work.double_effects import open_doubles


def workers() -> Findings:
    """Report foreign workers, and health problems such as missing workers or waiting items."""
    if why := why_not_served(using="owner"):
        yield Finding("WRONG", why)
        return
    count, seen_at, are_all = ask(
        "SELECT count(*), max(seen_at), fencewatch.has_only_foreign_workers() FROM fencewatch.foreign_workers()"
    )
    if count:
        yield Finding("ok", f"{count} of other programs seen by their claims, the last at {seen_at:%H:%M:%S} UTC")
    elif are_all:
        yield Finding("note", "only your own workers run here, and none has claimed an item in the last 15 minutes.")
    for problem in health_problems(Scope(sees_all=True), using="owner"):
        if problem.kind == SUSPENDED:
            yield Finding("-", "not checked, since the database is suspended")
            return
        since = f" since {problem.since:%d %b %H:%M} UTC" if problem.since else ""
        yield Finding(
            "WRONG" if problem.stops_work else "note",
            f"{problem.title}{since}. {problem.next_step}",
            {"no_worker": "fencewatch worker", "no_seal": "fencewatch keeper"}.get(problem.kind, ""),
        )


def job_types() -> Findings:
    """Report job types that have items or remembered keys, but no code."""
    if settings := host.settings_module():
        found = [Orphan(**fields) for fields in orphaned_jobs.read(settings, current_shard())]
    elif modules := host.job_modules():
        found = orphans(registry.load(modules), using="owner")
    else:
        yield Finding("ok", "there is no code here to compare with the database")
        return
    for orphan in found:
        yield Finding("WRONG" if orphan.has_waiting else "note", f"{orphan.says} {orphan.remedies}")


def double_effects() -> Findings:
    """Report the items whose effect is known to have happened twice, and that no operator has resolved yet."""
    for doubles in open_doubles(None, using="owner"):
        yield Finding("WRONG", f"{doubles.title}. {doubles.next_step} The oldest is /work/{doubles.oldest[0]}/")


def key_records() -> Findings:
    """Report job types whose declaration of how long their provider keeps idempotency keys is expired or nearly so."""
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


def attestations() -> Findings:
    """Report attestations (facts that users declare about a job type, such as its owner) that expire soon."""
    if soon := expiring(at=ask("SELECT clock_timestamp()")[0], using="owner"):
        says = f"{soon.statements:,} to confirm again by {soon.first_on}."
        says += f" {', '.join(soon.owners)} can do so on the dashboard, or:"
        yield Finding("note", says, "fencewatch job_type confirm --help")
