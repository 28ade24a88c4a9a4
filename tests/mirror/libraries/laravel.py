"""The adapters of Laravel: one for its failed jobs, and one for the queue of its database driver."""

from tests.fixtures.processes import wait_until
from tests.fixtures.skips import require
from tests.mirror.libraries.adapter import APPS, Adapter, Limit

_PACKAGES = ("php-pgsql", *(f"php-illuminate-{name}" for name in ("bus", "encryption", "events", "queue")))
_PASS = """
UPDATE jobs SET created_at = created_at - %(seconds)s, reserved_at = reserved_at - %(seconds)s,
       available_at = CASE available_at WHEN 2147483647 THEN available_at ELSE available_at - %(seconds)s END,
       payload = {payload}
 WHERE %(all)s OR id::text = ANY (%(jobs)s) OR substring(payload FROM '"uuid":"([^"]*)"') = ANY (%(jobs)s)
"""
_PASS_FAILED = """
UPDATE failed_jobs SET failed_at = failed_at - make_interval(secs => %(seconds)s), payload = {payload}
 WHERE %(all)s OR uuid = ANY (%(jobs)s)
"""
_EARLIER_DEADLINE = """
coalesce(regexp_replace(payload, '"retryUntil":[0-9]+',
                        '"retryUntil":' || substring(payload FROM '"retryUntil":([0-9]+)')::bigint - %(seconds)s), payload)
"""


class _Laravel(Adapter):
    versions = ("8",)
    shop = "substring(payload FROM 'shop..;s:[0-9]+:..([[:alnum:]_-]+)')"
    keeps_successes = False
    tested_with = "8.83"
    variables: dict[str, str] = {}

    def install(self):
        self.call("migrate")

    def dispatch(self, payload, *, later, retries, **options) -> list[str]:
        """Return the id and the uuid of a new job."""
        return self.call("enqueue", payload or {}, {"tries": 3 if retries else 1, "delay": 86400 * later, **options})

    def let_pass(self, interval, *jobs):
        ((seconds,),) = self.team.run(f"SELECT date_part('epoch', interval '{interval}')::int")
        for statement in (_PASS, _PASS_FAILED):
            values = {"seconds": seconds, "all": not jobs, "jobs": list(jobs)}
            self.team.superuser.execute(statement.format(payload=_EARLIER_DEADLINE), values)

    def program(self):
        for package in _PACKAGES:
            require(package)
        return [require("php-cli"), APPS / "laravel_app.php"], dict(self.variables)


class Laravel(_Laravel):
    """Jobs are named by their uuids."""

    name, table, id_column = "laravel", "public.failed_jobs", "uuid"
    title = "Laravel's `failed_jobs`"
    next_schema = "ALTER TABLE failed_jobs ADD COLUMN shop text"
    lacks = {
        **dict.fromkeys(("healthy", "scheduled", "retrying", "killed", "frozen", "holding back"), "they are in `jobs`"),
        "unique keys": "their locks are in the cache",
    }
    limits = (
        Limit(
            write="requeue",
            what="rerun a job of another connection than `database`",
            because="its workers read no table",
            page_says="its workers may not read the table jobs",
            then=lambda queue: queue.team.run(
                "UPDATE failed_jobs SET connection = 'redis' WHERE id = (SELECT max(id) FROM failed_jobs)"
            ),
        ),
        Limit(
            write="requeue",
            what="rerun one after its `retryUntil`",
            because="it would fail without a run",
            page_says="Its retryUntil is over",
            options={"lifetime": 3600},
            then=lambda queue: queue.let_pass("2 hours"),
        ),
        Limit(
            write="requeue",
            what="rerun one of a cancelled batch, or a unique or debounced one",
            because="it may be dropped, or be done",
            page_says="Its Laravel batch was cancelled",
            options={"batched": True},
        ),
        Limit(
            write="succeed",
            what="delete a done job that a chain or a batch may wait for",
            because="they would be lost",
            page_says="A chain or a batch waits for this job",
            options={"chained": True},
        ),
    )
    itself = "reruns each failed job at `queue:retry all`; deletes failed jobs if you prune them"

    def enqueue(self, payload=None, *, later=False, retries=False, **options):
        return self.dispatch(payload, later=later, retries=retries, **options)[1]

    def wait_for_end(self, *jobs):
        """Wait until these jobs have paid or failed. A worker deletes a job's row before it records the failure."""

        def has_ended(job: str) -> bool:
            is_queued = self.team.run(f"SELECT FROM jobs WHERE payload LIKE '%{job}%'").rowcount
            return not is_queued and (job in self.bank.payments or self.of(job, "true"))

        wait_until(lambda: all(map(has_ended, jobs)), what=f"{jobs} end (see {self.folder})")

    def give_up(self):
        self.freeze_worker(job := self.enqueue())
        self.let_pass("2 minutes")
        self.work_off(job)
        return [job]


class LaravelJobs(_Laravel):
    """Jobs are named by their rows' ids. Its workers leave a reserved job alone for a month."""

    name, table, options = "laravel-jobs", "public.jobs", ("--table", "jobs")
    title = "Laravel's `jobs`"
    next_schema = "ALTER TABLE jobs ADD COLUMN shop text"
    variables = {"BY_ID": "1", "RETRY_AFTER": str(30 * 86400)}
    lacks = {
        **dict.fromkeys(("dead", "quarantined", "giving up"), "they are in `failed_jobs`"),
        "holding back": "its locks release a job for another try",
        "unique keys": "their locks are in the cache",
    }
    limits = (
        Limit(
            write="requeue",
            what="rerun a job after its `retryUntil`, or one of a cancelled batch",
            because="it may end without a run",
            page_says="Its retryUntil is over",
            state="killed",
            options={"lifetime": 3600},
        ),
        Limit(
            write="succeed",
            what="delete a done job that a chain, a batch or a lock may wait for",
            because="they would be lost",
            page_says="A chain, a batch or a unique lock waits for this job",
            state="killed",
            options={"chained": True},
        ),
    )
    itself = "reruns a reserved job after `retry_after` if it has tries left"

    def enqueue(self, payload=None, *, later=False, retries=False, **options):
        job, self.uuids[job] = self.dispatch(payload, later=later, retries=retries, **options)
        return job

    def install(self):
        self.uuids: dict[str, str] = {}
        super().install()

    def retry_of(self, job):
        ((retry,),) = self.team.run(f"SELECT id::text FROM jobs WHERE payload LIKE '%{self.uuids[job]}%'")
        self.bank.runs[retry] = self.bank.runs[job]
        return retry
