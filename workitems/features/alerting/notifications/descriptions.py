"""The user-facing description of each kind of health problem."""

from dataclasses import dataclass, replace


@dataclass(frozen=True, kw_only=True)
class Description:
    """The texts of a health problem: its title, its impact (`meanwhile`), the next step, and its runbook's name."""

    title: str
    meanwhile: str
    next_step: str
    runbook: str = "work-waits"


SUSPENDED = "suspended"
# Problems that affect all work.
EVERYWHERE = {
    SUSPENDED: Description(
        title="The database is suspended",
        meanwhile="No work runs, nothing is sent, and no item can be changed. Enqueues are accepted and wait.",
        next_step="Follow the runbook. Leave a copy suspended as long as its settings lead to systems of production.",
        runbook="database-restored",
    ),
    "no_worker": Description(
        title="No worker reports",
        meanwhile="Without a worker, no work is done. New work is accepted and waits. The dashboard still works.",
        next_step="If none runs, start one. If one runs, read its log: it may be overloaded or cut off.",
        runbook="no-worker",
    ),
    "no_broker": Description(
        title="The broker does not answer",
        meanwhile="Nothing wakes the workers, so queued work waits. New work is accepted. The dashboard still works.",
        next_step="Check the broker that FENCEWATCH_BROKER_URL names.",
        runbook="nothing-wakes-workers",
    ),
    "no_beat": Description(
        title="No wake-up from Celery beat arrives",
        meanwhile="New work can still run. Retries wait, and the audit log is not sealed.",
        next_step="Check that beat runs, and that its host and the workers are not overloaded.",
        runbook="nothing-wakes-workers",
    ),
    "no_seal": Description(
        title="The audit log is not sealed",
        meanwhile="Work goes on, and every decision is logged. Tampering with unsealed entries would go undetected.",
        next_step="Check that `fencewatch worker` or `fencewatch keeper` runs, and read in its log whether sealing fails.",
        runbook="audit-log-late",
    ),
    "half_moved": Description(
        title="A tenant's move was interrupted",
        meanwhile="Its work may be paused, and its items may be missing from the dashboard. Other tenants continue.",
        next_step="Run the same `fencewatch tenant move` again. `fencewatch doctor` names the tenant.",
        runbook="move-broken-off",
    ),
    "table_unreadable": Description(
        title="The attached table cannot be read",
        meanwhile="The dashboard shows it as it was, and misses work that has got stuck since.",
        next_step="The dashboard and `fencewatch doctor` name the cause.",
        runbook="table-not-read",
    ),
    "first_scan": Description(
        title="The first scan of the attached table has not ended",
        meanwhile="Numbers and lists are not complete yet.",
        next_step="Wait. If it does not advance, read the log of `fencewatch attach` or of the keeper.",
        runbook="table-not-read",
    ),
    "mirror_stale": Description(
        title="The data of the attached table is old",
        meanwhile="The dashboard shows it as it was, and misses work that has got stuck since.",
        next_step="See that `fencewatch attach` or the keeper runs, and read its log.",
        runbook="table-not-read",
    ),
    "cannot_act": Description(
        title="Actions on the attached table fail",
        meanwhile="The table is still read, and your workers go on.",
        next_step="Run `fencewatch doctor`.",
        runbook="table-not-read",
    ),
    "change_unconfirmed": Description(
        title="A change of the attached table is unconfirmed",
        meanwhile="It may have been applied, and has no audit entry yet. Its item is blocked; other items are not.",
        next_step="See that `fencewatch attach` or the keeper runs, and that it reaches the table's primary.",
        runbook="table-not-read",
    ),
}
OF_SCANS = ("table_unreadable", "first_scan", "mirror_stale", "cannot_act")  # a mirror's banner shows these in detail
OF_MIRRORS = (*OF_SCANS, "change_unconfirmed")
MIRROR_SUSPENDED = Description(
    title="All actions are suspended",
    meanwhile="Your own workers are not stopped, but no item can be changed here.",
    next_step="Follow the runbook.",
    runbook="database-restored",
)
TABLE_RESTORED = replace(MIRROR_SUSPENDED, runbook="table-restored")
# Problems that affect one job type.
ONE_JOB_TYPE = {
    "unregistered": Description(
        title="No worker can run {job_type}",
        meanwhile="This job type is not registered. Other job types are not affected.",
        next_step="Deploy the code that defines it, or correct the name at the producer.",
    ),
    "no_code": Description(
        title="No worker can run {job_type}",
        meanwhile="No running worker has its code. Other job types are not affected.",
        next_step="Start a worker that has its code. If its function was renamed, add this name to `former_names`.",
    ),
    "differs": Description(
        title="No worker can run {job_type}",
        meanwhile="Its code differs from the job_type table. Other job types are not affected.",
        next_step="Run `fencewatch sync_job_types` with the version that should run.",
    ),
    "late": Description(
        title="Work of {job_type} waits too long",
        meanwhile="Workers have its code, but do not claim it in time. Claimed items go on.",
        next_step="Check whether long items keep the workers busy. If so, start more workers.",
    ),
    "unserved": Description(
        title="No worker reports {job_type}",
        meanwhile="No running worker has this code in the registered version. Other job types are not affected.",
        next_step="Start a worker with this code. If the code is gone for good, run `fencewatch job_type retire`.",
    ),
    "check_failed": Description(
        title="A failed check has stopped {job_type}",
        meanwhile="Its queued items wait until the check passes. Claimed items go on.",
        next_step="Fix what the page “Go or no-go” reports. Then click “Check now” there.",
    ),
    "tenant_needed": Description(
        title="The periodic job {job_type} is not enqueued",
        meanwhile="It names no tenants, and there is not exactly one. Other job types are not affected.",
        next_step='Give the job the option `cron_tenants="all"`, or a list of tenant ids, and deploy it.',
        runbook="",
    ),
    "held": Description(
        title="{job_type} is paused",
        meanwhile="Its queued items wait until then. Claimed items go on. Other job types are not affected.",
        next_step="Nothing to do. Workers continue automatically.",
        runbook="",
    ),
}
# Late work of a job type that only foreign workers run: with and without recent claims by them.
FOREIGN_BUSY = replace(
    ONE_JOB_TYPE["late"], meanwhile="Your workers claim work, but do not get to this in time. Claimed items go on."
)
FOREIGN_GONE = Description(
    title="Your workers do not claim {job_type}",
    meanwhile="None of them has claimed, renewed or ended anything for 5 minutes. New work is accepted and waits.",
    next_step="Check that your own workers run, and read their logs. Fencewatch does not run this work.",
)
# Rate limits: the job type's provider responded with 429 or Retry-After.
PAUSES = {
    "paused": Description(
        title="The provider of {job_type} has asked for a pause",
        meanwhile="Its queued items wait, and lose no attempt. Other job types are not affected.",
        next_step="Nothing to do. Workers continue automatically.",
        runbook="",
    ),
    "long_pause": Description(
        title="The provider of {job_type} keeps asking for a pause",
        meanwhile="Its queued items wait, and lose no attempt. More workers do not help.",
        next_step="Ask the provider why it limits your calls, or for a higher limit.",
        runbook="long-pause",
    ),
}
# Shown only by the overview and the doctor, because a nightly dump must not page anybody.
OLD_SNAPSHOT = Description(
    title="An old snapshot of the database is held by {holder}",
    meanwhile="Work goes on. PostgreSQL cannot remove old rows, so tables grow, and queries and takeovers get slower.",
    next_step="If this is a dump or a report that will end soon, do nothing. Otherwise ask your DBA to end it.",
    runbook="old-snapshot",
)
# Shown only by the overview and the doctor. If it matters, the notification about unknown items follows.
NO_FILE_KEEPER = Description(
    title="No keeper reports the file of job types",
    meanwhile="Your workers go on. Unknown items are not looked up, and payloads are not checked.",
    next_step="Check that `fencewatch keeper --job-types FILE` runs with the current file, and read its log.",
    runbook="",
)
# Shown only by the overview and the doctor, during the resend period set by `fencewatch restored`.
RESEND = Description(
    title="After a restore, new operations are in doubt",
    meanwhile="A producer may send again what ran in the lost time. So workers look it up in the target first. Where"
    " no lookup is possible, the item becomes unknown.",
    next_step="Decide about the unknown items. When no producer sends old operations again, run"
    " `fencewatch restored --end-resend`.",
    runbook="database-restored",
)
# Shown only by the overview and the doctor.
TENANT_HELD = replace(
    ONE_JOB_TYPE["held"],
    title="{job_type} is paused for {holder}",
    meanwhile="That tenant's queued items wait at least until then. This pause stops no other tenant.",
)
# Shown only by the overview.
UNDONE = Description(
    title="The adoption of the work table is undone",
    meanwhile="Its workers run without Fencewatch, so the dashboard shows no work. The audit log is still here.",
    next_step="Nothing to do. `fencewatch adopt` takes the table over again.",
    runbook="",
)
# Reported only in notifications. The problem's kind is this prefix followed by the shard's name.
UNREACHABLE = "away "
DATABASE_UNREACHABLE = Description(
    title="The database {} does not answer",
    meanwhile="The work of its tenants waits, and no new work is accepted for them. The other databases go on.",
    next_step="Check its server, and the network to it. Workers and intakes resume automatically when it is back.",
    runbook="",
)
