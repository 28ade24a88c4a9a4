"""Both people see a decline until its action is done after all, and see what has made a request outdated."""

from typing import Any

import pytest

from tests.factories.api_client import api_of
from tests.fixtures.attach_folder import _form, words
from tests.mirror.attached import Attached
from tests.mirror.libraries.oban import ElixirOban
from tests.mirror.pages.oban_jobs import discarded

NO = "do not charge, the customer has cancelled"
AND_RUN = "did_not_happen+redrive"


@pytest.fixture
def queue(team, tmp_path):
    with ElixirOban.installed(team, tmp_path) as made:
        yield made


def failed(queue: ElixirOban, attach: Any, jobs: int = 1) -> tuple[Attached, list[str]]:
    made = [discarded(queue, "no answer") for _ in range(jobs)]
    attached = attach(profile=queue.profile)
    attached.let_settle()
    return attached, made


def ask(attached: Attached, job: str) -> None:
    assert attached.send(attached.form(job, "verdict"), verdict=AND_RUN).status_code == 303


def decline(attached: Attached, path: str = "/requests/") -> None:
    form = _form(attached.ben.get(path).text, "/decline/")
    assert attached.send(form, attached.ben, reason=NO).status_code == 303


def preview(attached: Attached, jobs: list[str]) -> str:
    chosen = {"verb": "verdict", "item": [attached.digest(job).hex() for job in jobs]}
    return str(attached.ada.post("/batches/new/", chosen)["Location"])


def start(attached: Attached, path: str) -> None:
    assert attached.send(_form(attached.ada.get(path).text, "/start/"), verdict=AND_RUN).status_code == 303


def test_a_decline_is_the_next_step_and_stands_in_the_next_form_and_card_until_the_job_runs(queue, attach) -> None:
    attached, (job,) = failed(queue, attach)
    ask(attached, job)
    decline(attached)
    for client in (attached.ada, attached.ben):
        page = client.get(attached.page(job))
        assert ('data-step="declined"' in page.text, "ben declined Run again" in words(page)) == (True, True)
    form = attached.ada.get(attached.page(job)).text.partition('id="act-redrive"')[2].partition("</form>")[0]
    assert NO in form

    ask(attached, job)  # with a new verdict, which raises the fence
    for client in (attached.ada, attached.ben):
        assert NO in client.get("/requests/").text.partition("Recently decided")[0]
    assert attached.agree().status_code == 303
    assert (attached.items(), "declined Run again" in attached.text(attached.page(job))) == ({job: "queued"}, False)


def test_a_batch_is_declined_with_a_reason_which_its_jobs_and_the_next_batch_show(queue, attach) -> None:
    attached, (*jobs, other) = failed(queue, attach, 3)
    first = preview(attached, jobs)
    start(attached, first)
    assert _form(attached.ada.get(first).text, "/decline/") is None
    decline(attached, first)
    attached.run_batches()
    assert all(NO in attached.text(path) for path in (first, *map(attached.page, jobs)))
    assert 'data-step="declined"' in attached.ada.get(attached.page(jobs[0])).text
    assert (NO in attached.text(attached.page(other)), set(attached.items().values())) == (False, {"unknown"})

    assert ("Declined" in attached.text("/batches/"), "Try the other" in attached.text(first)) == (True, False)
    (entry,) = api_of(attached.people["ada"]).get("audit-entries", verb="decline_batch").json()["entries"]
    assert (entry["who_name"], entry["approved_by"]) == ("ben", None)
    assert "Discuss the decline" in attached.text("/")

    second = preview(attached, [*jobs, other])
    assert "ben declined Run again for 2 of these jobs" in attached.text(second)
    start(attached, second)
    assert NO in attached.text(second, attached.ben)


def test_a_user_who_does_not_see_a_declined_batch_sees_the_decline_without_its_reason(queue, attach) -> None:
    jobs = [discarded(queue, "no answer") for _ in range(2)]
    attached = attach(profile=f'{queue.profile}read.tenant_id = "id::text"')
    attached.let_settle()
    start(attached, path := preview(attached, jobs))
    decline(attached, path)
    text = attached.text(attached.page(jobs[0]), attached.person("cleo", jobs[0]))
    assert ("declined Run again" in text, NO in text) == (True, False)


@pytest.mark.parametrize(
    ("change", "said"),
    [
        ("UPDATE oban_jobs SET args = '{\"amount\": 900}'", "its payload had changed"),
        ("UPDATE oban_jobs SET attempt = 2, max_attempts = 2", "it had run again"),
        ("", "ben: Verdict recorded"),
    ],
)
def test_an_outdated_request_tells_both_people_what_changed(queue, attach, change: str, said: str) -> None:
    attached, (job,) = failed(queue, attach)
    ask(attached, job)
    agreement = attached.agreement()
    if change:
        queue.team.superuser.execute(change)
        attached.scan()
    else:
        attached.send(attached.form(job, "verdict", attached.ben), attached.ben, verdict="did_not_happen")
    assert [said in attached.text(path) for path in ("/requests/", attached.page(job))] == [True, True]
    assert said in words(attached.send(agreement, attached.ben)).partition("Decisions that need")[0]
