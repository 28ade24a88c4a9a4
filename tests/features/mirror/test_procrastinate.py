"""The view of docs/migrate/watch.md, "A view", on procrastinate's own tables and with its own workers."""

import re
import shlex
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import httpx
import pytest
from psycopg.conninfo import make_conninfo

from fencewatch.demo import servers
from tests.features.mirror.attached import words
from tests.features.mirror.team import Team
from tests.fixtures.cluster import Cluster
from tests.fixtures.processes import ROOT, WAIT_SECONDS, StartProcess, wait_until

PYTHON = ROOT / ".venv-procrastinate/bin/python"
SECTION = (ROOT / "docs/migrate/watch.md").read_text().partition("## A view\n")[2].partition("\n## ")[0]
VIEW, COMMAND = re.findall(r"^```\w+\n(.*?)^```", SECTION, re.MULTILINE | re.DOTALL)


@dataclass(frozen=True)
class Queue:
    team: Team
    url: str
    folder: Path
    stack: ExitStack

    def command(self, *arguments: str) -> list[str]:
        return [str(PYTHON), "-I", "-B", str(Path(__file__).with_name("procrastinate_app.py")), self.url, *arguments]

    def run(self, *arguments: str) -> str:
        return subprocess.check_output(self.command(*arguments), text=True, timeout=WAIT_SECONDS).strip()

    def start_job(self, name: str) -> tuple[str, subprocess.Popen[bytes]]:
        """A new worker that has finished one job, and runs another that never ends. Returns that job's id."""
        job = self.run("defer", name)
        log = self.folder / f"{name}.log"
        worker = servers.spawn(self.command("work", name), log=log, environment={"PGAPPNAME": name})
        self.stack.callback(servers.end, worker)
        wait_until(lambda: self.of(job, "status") == "doing", what="the job runs", process=worker)
        return job, worker

    def of(self, job: str, column: str) -> object:
        return self.team.run(f"SELECT {column} FROM procrastinate_jobs WHERE id = {job}").fetchone()[0]

    def let_an_hour_pass(self) -> None:
        self.team.run("UPDATE procrastinate_events SET at = at - interval '1 hour'")
        self.team.run("UPDATE procrastinate_workers SET last_heartbeat = last_heartbeat - interval '1 hour'")


@pytest.fixture
def queue(team: Team, cluster: Cluster, tmp_path: Path) -> Iterator[Queue]:
    if not PYTHON.exists():
        pytest.skip("procrastinate is not installed. `make test-system` installs it.")
    with ExitStack() as stack:
        made = Queue(team, make_conninfo(cluster.superuser_url, dbname=team.superuser.info.dbname), tmp_path, stack)
        made.run("schema")
        team.run(f"REVOKE ALL ON ALL TABLES IN SCHEMA public FROM {team.role}")
        team.run(VIEW.replace("TO reader", f"TO {team.role}"))
        yield made


@pytest.fixture
def open_watch(team: Team, start_process: StartProcess, tmp_path: Path) -> Iterator[Callable[[], httpx.Client]]:
    """Types the page's command, and signs in."""
    port = servers.free_port()

    def start() -> httpx.Client:
        command = shlex.split(COMMAND.replace("postgresql://reader@db.example/shop", team.url))
        process, log = start_process("-m", *command, "--port", str(port), HOME=str(tmp_path))
        wait_until(lambda: "with the password" in log.read_text(), what=f"it is ready (see {log})", process=process)
        ((name, password),) = re.findall(r"as (\S+) with the password (\S+)", log.read_text())
        send(client, client.get("/").url.path, username=name, password=password)
        return client

    base = f"http://127.0.0.1:{port}"
    with httpx.Client(base_url=base, follow_redirects=True, timeout=WAIT_SECONDS, trust_env=False) as client:
        yield start


def send(client: httpx.Client, path: str, **fields: str) -> httpx.Response:
    token = re.findall(r'name="csrfmiddlewaretoken" value="(\w+)"', client.get("/").text)[0]
    return client.post(path, data={"csrfmiddlewaretoken": token, **fields}).raise_for_status()


def listed(client: httpx.Client, query: str) -> set[str]:
    return set(re.findall(r"/work/[0-9a-f]{32,}/", client.get(f"/work/?{query}").raise_for_status().text))


@pytest.mark.long
def test_a_job_whose_worker_was_killed_is_stalled_and_a_long_healthy_one_is_not(
    queue: Queue, open_watch: Callable[[], httpx.Client]
) -> None:
    (healthy, _), (doomed, worker) = queue.start_job("healthy"), queue.start_job("doomed")
    queue.let_an_hour_pass()
    beating = "SELECT FROM procrastinate_workers WHERE last_heartbeat > now() - interval '1 minute'"
    wait_until(lambda: queue.team.run(beating).rowcount == 2, what="both workers have sent a heartbeat")
    client = open_watch()
    wait_until(lambda: len(listed(client, "state=claimed")) == 2, what="both jobs are listed")
    pages = {job: send(client, "/work/find/", q=job).url.path for job in (healthy, doomed)}
    assert listed(client, "stalled=yes") == set()

    worker.kill()
    worker.wait()
    sessions = "SELECT FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'doomed'"
    wait_until(lambda: not queue.team.run(sessions).rowcount, what="its last heartbeat has ended")
    queue.let_an_hour_pass()
    wait_until(lambda: listed(client, "stalled=yes") == {pages[doomed]}, what="only the killed job is stalled")
    assert "Stalled" in words(client.get(pages[doomed]))
    assert "export" in words(client.get(pages[doomed]))

    queue.start_job("next")  # a starting worker deletes the rows of dead ones
    assert queue.of(doomed, "worker_id") is None
    wait_until(lambda: len(listed(client, "state=claimed")) == 3, what="the next job is listed")
    assert listed(client, "stalled=yes") == {pages[doomed]}
