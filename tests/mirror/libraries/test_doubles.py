"""`fencewatch attach` on real queues that would pay twice, by their own retries or by a redrive. The bank counts."""

import socket
from threading import Thread

import pytest

from tests.fixtures.attach_folder import Folder
from tests.fixtures.processes import wait_until
from tests.mirror.libraries.bank import FAILS, HANGS
from tests.mirror.libraries.pg_boss import PgBoss
from tests.mirror.procrastinate_queue import Queue
from tests.mirror.starting import grant_as_printed

pytestmark = [pytest.mark.programs, pytest.mark.usefixtures("source_at")]

LOOKUP = """
[job_types.pay]
settle_time = "1s"
[job_types.pay.reconcile]
url = "${SYSTEM}/payments?job={operation_id}"
match.job = "{operation_id}"
not_found = "did not happen"
unique_across_tenants = true
"""
DENIAL = {"verdict": "did_not_happen", "evidence": "it is not on the statement"}


@pytest.fixture
def folder(tmp_path):
    tmp_path.chmod(0o711)
    (made := Folder(tmp_path / "ops")).path.mkdir()
    yield made
    made.close()


def test_a_rescue_by_procrastinate_is_counted_and_its_retry_during_a_last_lookup_raises_an_alarm(
    folder, team, system, tmp_path
):
    with Queue.installed(team, tmp_path) as queue:
        payments, retried_by_lookup = queue.bank.payments, []

        def answer(path, _):
            job = path.rpartition("=")[2]
            if job in retried_by_lookup:
                queue.retry(retried_by_lookup.pop())
            found = [{"id": f"p{n}", "job": job, "status": "paid"} for n, one in enumerate(payments) if one == job]
            return 200, {"data": found, "has_more": False}

        system.answer_to = answer
        grant_as_printed(team, queue.schema)
        queue.work_off(queue.enqueue())
        queue.work_off(dead := queue.enqueue(FAILS))
        queue.freeze_worker(stalled := queue.enqueue()).kill()
        payments.append(stalled)  # its call had arrived
        queue.let_pass("1 hour")
        (folder.path / "job-types.toml").write_text(LOOKUP)
        running = folder.attach("--url", team.url, "--user=ada", "--user=ben", "--job-types=job-types.toml")
        ada, ben, page = running.user("ada"), running.user("ben"), folder.page(dead)
        # The lookup's end raises the item's version, so a form that is loaded just then is refused as stale.
        wait_until(
            lambda: (form := ada.form(page, "redrive")) and ada.send(form).status_code == 303,
            what="the lookup says that it did not happen, and the redrive is requested",
        )
        payments.append(dead)
        retried_by_lookup.append(dead)
        assert ben.send(ben.form("/requests/", "agree")).status_code == 409
        assert "Cancel it now" in ada.text(page)
        ada.act(page, "abandon")

        assert "may have acted" in ada.text(folder.page(stalled)).lower()
        queue.work_off(queue.retry(stalled))
        wait_until(lambda: "1 item of pay happened twice" in ada.text(), what="the double is reported")
        wait_until(lambda: queue.of(dead) == "succeeded", what="the next lookup ends the cancelled job")
        assert (payments.count(stalled), payments.count(dead)) == (2, 1)
    assert "Traceback" not in running.said


def test_pg_boss_jobs_that_may_still_pay_or_whose_key_has_paid_are_not_simply_run_again(folder, team, tmp_path):
    with PgBoss.installed(team, tmp_path) as queue, socket.create_server(("127.0.0.1", 0)) as server:
        grant_as_printed(team, queue.schema)
        queue.bank.url, bank_url = f"http://127.0.0.1:{server.getsockname()[1]}", queue.bank.url
        Thread(target=lambda: server.accept()[0].recv(4096), daemon=True).start()  # it reads a call, and hangs up
        queue.work_off(cut_off := queue.enqueue())
        queue.bank.url = bank_url

        queue.worker()
        slow, replaced = queue.enqueue(HANGS, expireInSeconds=1), queue.enqueue(FAILS, **queue.unique)
        queue.wait_for_end(slow, replaced)
        queue.wait_for_end(later := queue.enqueue(**queue.unique))
        running = folder.attach("--url", team.url, "--user=ada", "--user=ben")
        ada, pages = running.user("ada"), {job: folder.page(job) for job in (cut_off, slow, replaced)}
        folder.let_settle()
        for job in (slow, replaced):
            ada.act(pages[job], "verdict", **DENIAL)

        assert "TypeError, connection lost" in ada.text(pages[cut_off])
        assert "A later job has its singleton key" in ada.text(pages[replaced])
        assert ada.form(pages[replaced], "redrive") is None
        assert "its handler may live on in a healthy worker" in ada.text(pages[slow])
        assert ada.send(ada.form(pages[slow], "redrive"), worker_exited="").status_code == 422
        queue.bank.open(slow)
        wait_until(lambda: slow in queue.bank.payments, what="the call that pg-boss gave up on pays")
        assert sorted(queue.bank.payments) == sorted([later, slow])
