"""The second part of `make bench-attach`: the rate of batches and idle memory, beside the release of data format 4."""

import contextlib
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psycopg

from fencewatch.demo import servers
from fencewatch.demo.descendants import descendants
from tests.benchmarks.usage import memory_bytes
from tests.factories.plain_table import KEY, TABLE
from tests.fixtures.attach_folder import Folder, Running
from tests.fixtures.processes import wait_until
from tests.fixtures.releases import code_of

BASELINE = "9d72c073"
LEAST_SPEED_UP, MOST_MEMORY = 8, 0.8
SPEED, IDLE_SECONDS, POLL_SECONDS = 100, 90, 2
# The baseline would take half an hour. Its rate is that of its second minute, when autovacuum has analyzed its tables.
BASELINE_SECONDS, LONGEST_SECONDS = 130, 900
FILL = """
INSERT INTO work_item (tenant_id, operation_id, payload_hash, payload_ref, state, fence, attempts, updated_at)
SELECT 'tenant-' || n %% 7, 'refund-' || n, '', '', 'unknown', 1, 1, now() - interval '1 day' FROM generate_series(1, %s) n
"""
WORK = "UPDATE work_item SET state = 'succeeded', fence = fence + 1, attempts = attempts + 1 WHERE state = 'queued'"
SAFE = '[job_types.refund]\noperation_prefix = "refund-"\ntarget = "safe to repeat"\n'
WRITES = """
SELECT date_part('epoch', e.at - coalesce(b.agreed_at, b.started_at))
  FROM batch b JOIN audit_entry e ON e.verb = b.verb AND e.outcome = 'applied' ORDER BY 1
"""


@dataclass(frozen=True)
class Installation:
    folder: Folder
    running: Running
    theirs: psycopg.Connection[Any]

    def idle_memory(self) -> tuple[float, int]:
        """Megabytes and processes, a while after a user has read some pages."""
        user = self.running.user("ada")
        for path in ("/", "/work/", self.folder.page("refund-1"), "/audit/") * 3:
            user.text(path)
        time.sleep(IDLE_SECONDS)
        samples = []
        for _ in range(15):
            pid = self.running.process.pid
            samples.append((memory_bytes([pid]) / 1e6, 1 + len(descendants(pid))))
            time.sleep(1)
        return sorted(samples)[len(samples) // 2]

    def batch(self, verb: str, *, seconds: int) -> list[float]:
        """Run a batch of all rows, with its page open. Returns the seconds from its start to each audited write."""
        tokens = {name: self.folder.token(name, password) for name, password in self.running.passwords.items()}
        user = self.running.user("ada")

        def command(name: str, *words: str) -> str:
            return self.folder.run("batch", *words, "--json", FENCEWATCH_TOKEN=tokens[name])

        command("ada", "new", verb, "--state", "unknown")
        wait_until(lambda: not self.folder.ask("SELECT FROM batch WHERE due_at IS NOT NULL"), what="it is examined")
        ((batch, takes_two),) = self.folder.ask("SELECT batch_id::text, takes_two FROM batch")
        verdict = ["--verdict", "happened", "--evidence", "on the statement"] * (verb == "verdict")
        command("ada", "start", batch, "--reason", "the outage is over", "--speed", str(SPEED), *verdict)
        if takes_two:
            command("ben", "agree", batch, "--reason", "I have checked it too")
        ends_at = time.monotonic() + seconds
        while (
            time.monotonic() < ends_at and self.theirs.execute("SELECT FROM work_item WHERE fence = 1 LIMIT 1").rowcount
        ):
            self.theirs.execute(WORK)
            user.text(f"/batches/{batch}/")
            time.sleep(POLL_SECONDS)
        time.sleep(1)  # for the last audit entry
        return [at for (at,) in self.folder.ask(WRITES)]


@contextlib.contextmanager
def installed(server: servers.Postgres, *, rows: int, release: str = "", job_types: str = "") -> Iterator[Installation]:
    """A new installation on a new table, by this checkout or by an earlier release."""
    code = {"PYTHONPATH": str(code_of(release) / "deploy/package")} if release else {}
    with (
        psycopg.connect(server.url(), autocommit=True) as theirs,
        tempfile.TemporaryDirectory() as home,
        contextlib.closing(Folder(Path(home) / "ops", exported=code)) as folder,
    ):
        theirs.execute(f"DROP TABLE IF EXISTS work_item; {TABLE}; {KEY}")
        theirs.execute(FILL, [rows])
        folder.path.mkdir()
        (folder.path / "job-types.toml").write_text(job_types)
        more = ["--job-types", "job-types.toml"] * bool(job_types)
        running = folder.attach("--url", server.url(), "--user", "ada", "--user", "ben", *more)
        read = "SELECT count(*) FROM work_item, attachment WHERE is_complete AND (job_type <> 'legacy') = %s"
        wait_until(lambda: folder.ask(read, bool(job_types)) == [(rows,)], what="the table is read")
        yield Installation(folder, running, theirs)


def memory(server: servers.Postgres) -> list[str]:
    """Returns the target if it is missed."""
    megabytes = {}
    for release in (BASELINE, ""):
        with installed(server, rows=1_000, release=release) as one:
            megabytes[release], processes = one.idle_memory()
        print(f"  idle memory, {release or 'now'}: {megabytes[release]:.0f} MB in {processes} processes", flush=True)
    share = megabytes[""] / megabytes[BASELINE]
    print(f"  that is {share:.2f} of it (limit {MOST_MEMORY})", flush=True)
    return ["idle memory"] * (share > MOST_MEMORY)


def batches(server: servers.Postgres) -> list[str]:
    """Returns the missed targets."""
    with installed(server, rows=10_000, release=BASELINE) as one:
        writes = one.batch("verdict", seconds=BASELINE_SECONDS)
    baseline = sum(at > writes[-1] - 60 for at in writes) / 60
    print(f"  10,000 verdicts, {BASELINE}: {baseline:.1f} a second", flush=True)
    missed = []
    for rows in (1_000, 10_000):
        for verb, job_types in (("verdict", ""), ("redrive", SAFE)):
            with installed(server, rows=rows, job_types=job_types) as one:
                writes = one.batch(verb, seconds=LONGEST_SECONDS)
            # The first three wait for the team's workers, and for the scan that shows their outcomes.
            name, rate = f"{rows:,} {verb}s", (len(writes) - 4) / (writes[-1] - writes[3])
            print(
                f"  {name}: {rate:.1f} a second after the first three, {rate / baseline:.1f} times as many"
                f" (limit {LEAST_SPEED_UP}); {len(writes):,} written {writes[-1]:.0f} s after the start",
                flush=True,
            )
            missed += [name] * (rate < LEAST_SPEED_UP * baseline or len(writes) != rows)
    return missed
