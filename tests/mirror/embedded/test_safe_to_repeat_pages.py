"""In a browser, a user redrives all failed jobs of a type that is safe to repeat, and a real worker runs them."""

import re
from contextlib import closing

import pytest
from playwright.sync_api import expect

from tests.factories.guide_reader import WAIT_MS, Person
from tests.fixtures.attach_folder import Folder
from tests.fixtures.processes import wait_until
from tests.mirror.procrastinate_queue import Queue


@pytest.mark.browser
@pytest.mark.parametrize("jobs", [30, pytest.param(1000, marks=pytest.mark.long)])
def test_three_clicks_redrive_all_failed_jobs_of_a_safe_type(team, tmp_path, new_page, jobs: int) -> None:
    (ops := tmp_path / "ops").mkdir()
    (ops / "job-types.toml").write_text('[job_types.pay]\ntarget = "safe to repeat"\n')
    with Queue.installed(team, tmp_path) as queue, closing(Folder(ops)) as folder:
        for kind in ("TABLES", "SEQUENCES"):
            team.run(f"GRANT ALL ON ALL {kind} IN SCHEMA public TO {team.role}")
        other = queue.finish(queue.running(task="export"), "failed")
        failed = [queue.finish(queue.running(), "failed") for _ in range(jobs)]
        queue.worker()
        running = folder.attach("--url", team.url, "--user", "ada", "--job-types", "job-types.toml")
        page = new_page()
        Person(page=page, url=running.url, guide="").sign_in("ada", running.passwords["ada"])
        expect(page.get_by_role("row").filter(has_text="Run again")).to_contain_text(f"{jobs:,}", timeout=WAIT_MS)

        page.get_by_role("button", name="Run again").click()
        page.locator("#why-start").click()
        page.keyboard.type("The bug is fixed")
        page.get_by_role("button", name=re.compile(f"Run again: {jobs:,} items")).click()

        for done in range(10, jobs + 1, 10):
            wait_until(lambda done=done: len(queue.bank.payments) >= done, what=f"{done} jobs have run again")
        assert (sorted(queue.bank.payments), queue.of(other)) == (sorted(failed), "failed")
        audited = "SELECT count(*) FROM audit_entry WHERE verb = 'redrive' AND subject ? 'safe_to_repeat'"
        wait_until(lambda: folder.ask(audited) == [(jobs,)], what="each has its audit entry")
        page.close()
