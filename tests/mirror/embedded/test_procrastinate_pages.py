"""A team on procrastinate installs the wheel, attaches by its URL alone, and resolves its jobs in a browser."""

import re
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import psycopg
import pytest
from playwright.sync_api import Page, expect

from fencewatch.demo import servers
from tests.factories.guide_reader import WAIT_MS, Person, shows
from tests.factories.payment_provider import answer
from tests.fixtures import attach_folder
from tests.fixtures.attach_folder import Folder
from tests.fixtures.cluster import Cluster
from tests.fixtures.processes import ROOT, wait_until
from tests.fixtures.wheels import build_wheel, install
from tests.mirror.procrastinate_queue import Queue, procrastinate_queue
from tests.mirror.team import Team

GUIDE = (ROOT / "docs/start/attach.md").read_text()
LET_SETTLE = """
SET LOCAL ROLE fencewatch_owner; SET LOCAL fencewatch.syncs = 'on';
UPDATE fencewatch.work_item SET updated_at = updated_at - interval '1 hour' WHERE state = 'unknown';
UPDATE fencewatch.mirrored_row SET lease_until = lease_until - interval '1 hour' WHERE row_state <> 'claimed'
"""


@pytest.fixture
def queue(team: Team, cluster: Cluster, tmp_path: Path) -> Iterator[Queue]:
    """A procrastinate queue on whose tables the team's role has no privilege."""
    with procrastinate_queue(team, cluster, tmp_path) as made:
        team.run(f"REVOKE ALL ON ALL TABLES IN SCHEMA public FROM {team.role}")
        yield made


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Folder]:
    """An empty folder, in which `fencewatch` is the program of a wheel."""
    programs = install(tmp_path / "venv", wheel=build_wheel(tmp_path), requirements=None)
    monkeypatch.setattr(attach_folder, "FENCEWATCH", (str(programs / "fencewatch"),))
    monkeypatch.delenv("PYTHONPATH", raising=False)
    (tmp_path / "ops").mkdir()
    with closing(Folder(tmp_path / "ops")) as made:
        yield made


@pytest.mark.browser
def test_the_url_alone_leads_to_one_payment_for_a_killed_a_failed_and_a_frozen_job(
    queue: Queue, folder: Folder, new_page: Callable[..., Page]
) -> None:
    frozen, late = queue.defer(), queue.freeze_worker()
    killed = queue.kill_worker()
    queue.bank.answers.append(answer(503))
    failed, long = queue.defer(), queue.defer("export")
    queue.worker("healthy")
    queue.wait_for(failed, "failed")
    queue.wait_for(long, "doing")
    queue.let_an_hour_pass()
    beating = "SELECT FROM procrastinate_workers WHERE last_heartbeat > now() - interval '1 minute'"
    wait_until(lambda: queue.team.run(beating).rowcount, what="the healthy worker has sent a heartbeat")

    refusal = folder.refusal("attach", "--url", queue.team.url, "--port", str(servers.free_port()))
    queue.team.run(" ".join(re.findall(r"GRANT [^;\n]+;", refusal)))
    running = folder.attach("--url", queue.team.url, "--user", "ada", "--user", "ben")
    assert "GRANT" not in running.said
    ada, ben = (Person(page=new_page(), url=running.url, guide=GUIDE) for _ in range(2))
    for person, (name, password) in zip((ada, ben), running.passwords.items(), strict=True):
        person.sign_in(name, password)
    pages = {job: running.url + folder.page(job) for job in (frozen, killed, failed, long)}
    ada.page.goto(f"{running.url}/work/?stalled=yes")
    expect(ada.page.locator("#work a[data-row]")).to_have_count(2, timeout=WAIT_MS)

    for job in (killed, frozen):
        shows(ada.find(job), "Stalled")
        shows(ada.page.locator("#risk"), "cannot write to the row while it is parked")
        shows(ada.offer("Take from worker"), "it can still make its call")
        ada.choose("Take from worker")
    version = queue.of(frozen, "xmin")
    late.wake()
    assert "Job was not found or not in" in late.said, "it has tried to write"
    assert (queue.of(frozen), queue.of(frozen, "xmin"), list(queue.bank.effects)) == ("aborted", version, [frozen])

    with psycopg.connect(folder.variables["FENCEWATCH_OWNER_DATABASE_URL"]) as ours:
        ours.execute(LET_SETTLE)
    ada.page.goto(pages[frozen])
    ada.choose("Record verdict", option="It happened", evidence="the bank lists the payment")
    for job in (killed, failed):
        ada.page.goto(pages[job])
        ada.choose("Record verdict", option="It did not happen", evidence="the bank lists no payment")
        if job == killed:
            confirm_exit(ada)
        ada.choose("Run again")
        assert queue.of(job) in ("aborted", "failed")
        ben.agree()
        queue.wait_for(job, "succeeded")
    shows(ada.page.locator("#item"), "Succeeded")

    assert (list(queue.bank.effects), queue.bank.repeats) == ([frozen, killed, failed], 0)
    statuses = dict(queue.team.run("SELECT id::text, status FROM procrastinate_jobs").fetchall())
    assert statuses == {frozen: "succeeded", killed: "succeeded", failed: "succeeded", long: "doing"}
    shows(ada.find(long), "export")
    expect(ada.page.locator("#item")).not_to_contain_text("Stalled")
    assert "Traceback" not in running.said


def confirm_exit(person: Person) -> None:
    form = person.offer("Run again")
    form.locator("> summary").click()
    form.get_by_role("checkbox", name="exited").check()
    form.locator("> summary").click()
