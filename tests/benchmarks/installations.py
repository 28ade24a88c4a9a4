"""A new `fencewatch attach` on a new table of stuck rows, by this checkout or an earlier release, and its user."""

import contextlib
import dataclasses
import tempfile
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

import psycopg

from fencewatch.demo import servers
from fencewatch.demo.descendants import descendants
from tests.benchmarks.latency import at_a_distance
from tests.benchmarks.server import ROOT
from tests.benchmarks.usage import memory_bytes
from tests.factories.plain_table import INDEX, KEY, TABLE
from tests.fixtures.attach_folder import Folder, Running
from tests.fixtures.releases import code_of

AS_FAST_AS_POSSIBLE, IDLE_SECONDS, POLL_SECONDS, PATIENCE_SECONDS = 10_000, 90, 2, 1800
FILL = """
INSERT INTO work_item (tenant_id, operation_id, payload_hash, payload_ref, state, fence, attempts, updated_at)
SELECT 'tenant-' || n % 7, 'refund-' || n, '', '', 'unknown', 1, 1, now() - interval '1 day' FROM generate_series(1, {rows}) n
"""
# These jobs were taken from their worker. The baseline would list only 1,000 failed ones.
PARKED_JOBS = """
INSERT INTO procrastinate_jobs (queue_name, task_name, args)
SELECT 'default', 'refund', jsonb_build_object('order', n) FROM generate_series(1, {rows}) n;
UPDATE procrastinate_jobs SET status = 'doing';
UPDATE procrastinate_jobs SET status = 'aborted', abort_requested = true, attempts = 1;
UPDATE procrastinate_events SET at = at - interval '1 day'
"""
# A lookup must find an earlier success before its "not found" counts.
PAID = """
INSERT INTO work_item (tenant_id, operation_id, payload_hash, payload_ref, state, fence, attempts, updated_at)
SELECT 'tenant-' || n, 'refund-paid-' || n, '', '', 'succeeded', 1, 1, now() - interval '2 days' FROM generate_series(0, 6) n
"""
LOOKUP = """
[job_types.refund]
operation_prefix = "refund-"
[job_types.refund.reconcile]
url = "${PROVIDER}/payments/{operation_id}"
match = { id = "{operation_id}" }
happened = ["paid"]
not_found = "did not happen"
not_found_text = "no payment"
remembers_records = "365d"
unique_across_tenants = true
"""
WRITES = """
SELECT date_part('epoch', e.at - coalesce(b.agreed_at, b.started_at))
  FROM batch b JOIN audit_entry e ON e.batch = b.batch_id AND e.verb = b.verb AND e.outcome = 'applied' ORDER BY 1
"""


@dataclass(frozen=True, kw_only=True)
class Queue:
    """A table of stuck rows, and the batch that resolves them."""

    name: str
    schema: Callable[[], str]
    verb: str
    options: tuple[str, ...] = ()
    job_types: str = ""
    work: str = "SELECT"  # what the team's workers do with the requeued rows
    is_stuck: str
    plain_update: str

    def create(self, theirs: psycopg.Connection[Any], rows: int) -> None:
        theirs.execute("DROP SCHEMA public CASCADE; CREATE SCHEMA public")
        theirs.execute(self.schema().replace("{rows}", str(rows)).encode())
        theirs.execute("VACUUM ANALYZE")


def _procrastinate() -> str:
    (file,) = ROOT.glob(".venv-procrastinate/lib/*/site-packages/procrastinate/sql/schema.sql")
    return f"{file.read_text()}; {PARKED_JOBS}"


VERDICTS = Queue(
    name="verdicts",
    schema=lambda: f"{TABLE}; {KEY}; {INDEX.replace(' CONCURRENTLY', '')}; {FILL}",
    verb="verdict",
    options=("--verdict", "happened", "--evidence", "on the statement"),
    is_stuck="SELECT FROM work_item WHERE state = 'unknown' LIMIT 1",
    plain_update="UPDATE work_item SET state = 'succeeded', fence = fence + 1, updated_at = now()",
)
REDRIVES = Queue(
    name="redrives on procrastinate",
    schema=_procrastinate,
    verb="redrive",
    job_types='[job_types.refund]\ntarget = "safe to repeat"\n',
    work="UPDATE procrastinate_jobs SET status = 'doing' WHERE status = 'todo';"
    " UPDATE procrastinate_jobs SET status = 'succeeded' WHERE status = 'doing'",
    is_stuck="SELECT FROM procrastinate_jobs WHERE status = 'aborted' LIMIT 1",
    plain_update="UPDATE procrastinate_jobs SET status = 'todo', abort_requested = false, scheduled_at = now()",
)
WITH_LOOKUP = dataclasses.replace(
    VERDICTS,
    name="redrives with a lookup of 50 ms",
    schema=lambda: f"{VERDICTS.schema()}; {PAID}",
    verb="redrive",
    options=(),
    job_types=LOOKUP,
    work="UPDATE work_item SET state = 'succeeded', fence = fence + 1, attempts = attempts + 1 WHERE state = 'queued'",
)


class Run(NamedTuple):
    writes: list[float]  # the seconds from the batch's start to each audited write
    megabytes: float  # the most, of all processes together

    @property
    def rate(self) -> float:
        """Items a second. The first three wait for the team's workers, and for the scan that shows their outcomes."""
        return (len(self.writes) - 4) / (self.writes[-1] - self.writes[3])


@dataclass(frozen=True)
class Installation:
    queue: Queue
    folder: Folder
    running: Running
    theirs: psycopg.Connection[Any]

    def idle_memory(self) -> tuple[float, int]:
        """Megabytes and processes, a while after a user has read some pages."""
        user = self.running.user("ada")
        for path in ("/", "/work/", self.folder.page("refund-1"), "/audit/") * 3:
            user.text(path)
        time.sleep(IDLE_SECONDS)  # so that the memory of the start and of these pages is given back
        samples = []
        for _ in range(15):
            samples.append((self._megabytes(), 1 + len(descendants(self.running.process.pid))))
            time.sleep(1)  # between samples, so that they cover the keeper's periodic tasks
        return sorted(samples)[len(samples) // 2]

    def single_verdicts(self, number: int) -> list[float]:
        """Send the form of one item after the other. Returns the seconds until each answer."""
        user, took = self.running.user("ada"), []
        for n in range(1, number + 1):
            form = user.form(self.folder.page(f"refund-{n}"), "verdict")
            answer = user.send(form, verdict="happened", evidence="on the statement")
            assert answer.status_code == 303
            took.append(answer.elapsed.total_seconds())
        return took

    def batch(self, *, seconds: int | None) -> Run:
        """Run a batch of all rows as fast as possible, with its page open, to its end or for so many seconds."""
        tokens = {name: self.folder.token(name, password) for name, password in self.running.passwords.items()}
        user, queue = self.running.user("ada"), self.queue

        def command(name: str, *words: str) -> str:
            return self.folder.run("batch", *words, "--json", FENCEWATCH_TOKEN=tokens[name])

        command("ada", "new", queue.verb, "--state", "unknown")
        _await(lambda: not self.folder.ask("SELECT FROM batch WHERE due_at IS NOT NULL"), "the preview")
        ((batch, takes_two),) = self.folder.ask("SELECT batch_id::text, takes_two FROM batch")
        command("ada", "start", batch, "--reason", "it is over", "--speed", str(AS_FAST_AS_POSSIBLE), *queue.options)
        if takes_two:
            command("ben", "agree", batch, "--reason", "I have checked it too")
        ends_at, megabytes = time.monotonic() + (seconds or PATIENCE_SECONDS), 0.0
        while time.monotonic() < ends_at and self.theirs.execute(queue.is_stuck).rowcount:
            self.theirs.execute(queue.work)
            user.text(f"/batches/{batch}/")
            megabytes = max(megabytes, self._megabytes())
            time.sleep(POLL_SECONDS)  # as an open page and a polling worker would
        time.sleep(1)  # for the last audit entry
        return Run([at for (at,) in self.folder.ask(WRITES)], megabytes)

    def _megabytes(self) -> float:
        return memory_bytes([self.running.process.pid]) / 1e6


@contextlib.contextmanager
def installed(
    server: servers.Postgres, queue: Queue, *, rows: int, release: str = "", round_trip: float = 0, provider: str = ""
) -> Iterator[Installation]:
    """`round_trip` is in seconds, between Fencewatch and the table. `provider` is the URL of the queue's lookup."""
    code = {"PYTHONPATH": str(code_of(release) / "deploy/package")} if release else {}
    with (
        psycopg.connect(server.url(), autocommit=True) as theirs,
        at_a_distance("127.0.0.1", server.port, seconds=round_trip) as distance,
        tempfile.TemporaryDirectory() as home,
        contextlib.closing(Folder(Path(home) / "ops", exported=code | {"PROVIDER": provider})) as folder,
    ):
        queue.create(theirs, rows)
        folder.path.mkdir()
        url = server.url().replace(f":{server.port}", f":{distance.port}") if round_trip else server.url()
        options = ["--url", url, "--user", "ada", "--user", "ben"]
        if queue.job_types:
            (folder.path / "job-types.toml").write_text(queue.job_types)
            options += ["--job-types", "job-types.toml"]
        running = folder.attach(*options)
        read = "SELECT count(*) FROM work_item, attachment WHERE is_complete AND (job_type <> 'legacy') = %s"
        _await(lambda: folder.ask(read, bool(queue.job_types)) == [(rows,)], "the first scan")
        yield Installation(queue, folder, running, theirs)


def _await(happened: Callable[[], bool], what: str) -> None:
    ends_at = time.monotonic() + PATIENCE_SECONDS
    while not happened():
        if time.monotonic() > ends_at:
            raise SystemExit(f"{what} did not end.")
        time.sleep(1)  # a faster poll would take processor time from what it waits for
