"""One condition sends dead rows to the inbox, whose pages say what Reject does and how to correct a payload."""

import html
import re

import pytest

from fencewatch.workitems.mirror.profiles.mistakes import BadProfile
from fencewatch.workitems.operations.messages import refusal_message
from tests.fixtures.attach_folder import words
from tests.mirror.attached import Attached
from tests.mirror.libraries.oban import ElixirOban
from tests.mirror.queues import RUNS

CORRECTING = "Do not enqueue a corrected payload yet"
TRACEBACK = 'Traceback (most recent call last):\n  File "a.py", line 1, in pay\n    with suppress(ValidationError):\n'


@pytest.fixture
def queue(team, tmp_path):
    with ElixirOban.installed(team, tmp_path) as made:
        yield made


def discarded(queue: ElixirOban, error: str) -> str:
    job = queue.enqueue()
    queue.team.run(f"""
        UPDATE oban_jobs SET state = 'discarded', attempt = 1, discarded_at = timezone('UTC', now()),
               errors = ARRAY[jsonb_build_object('attempt', 1, 'error', '{error}')] WHERE id = {job}""")
    return job


def example_in(attached: Attached) -> str:
    return "".join(
        map(html.unescape, re.findall(r"<pre[^>]*>(.*?)</pre>", attached.ada.get("/inbox/").text, re.DOTALL))
    )


def group_page(attached: Attached) -> str:
    (path,) = re.findall(r'href="(/inbox/items/[^"]+)"', attached.ada.get("/inbox/").text)
    return attached.text(html.unescape(path))


def test_the_inboxs_example_quarantines_the_dead_rows_that_it_matches_unless_they_have_ended(queue, attach) -> None:
    invalid, decided = (discarded(queue, "** (Shop.ValidationError) no amount") for _ in range(2))
    other = discarded(queue, "** (RuntimeError) no answer")
    attached = attach(profile=queue.profile)
    attached.ours.execute("""UPDATE attachment SET names = names || '{"source": "oban"}'""")  # as by the URL alone
    attached.let_settle()
    attached.act(decided, "verdict", verdict="happened", evidence="it is on the statement")
    attached.map(profile=example_in(attached))
    attached.scan()
    assert attached.items() == {invalid: "quarantined", decided: "succeeded", other: "unknown"}
    assert (example_in(attached), attached.alarms()) == ("", {})


@pytest.mark.parametrize(
    ("error", "state"),
    [
        (f"{TRACEBACK}pydantic_core.ValidationError: 1 validation error\namount\n  Field required\n", "quarantined"),
        (f"{TRACEBACK}KeyError: 1\n\nDuring handling:\n\n{TRACEBACK}ValidationError: no amount\n", "quarantined"),
        (f"{TRACEBACK}ValidationError: no name\n\nDuring handling:\n\n{TRACEBACK}TimeoutError\n", "unknown"),
        (f"{TRACEBACK}TimeoutError\n", "unknown"),
        ("** (Req.TransportError) timeout, after a Shop.ValidationError: no name", "unknown"),
    ],
    ids=["last", "last of two", "handled", "only in quoted code", "only in the message"],
)
def test_the_example_for_oban_matches_only_the_exception_that_ended_the_job(queue, attach, error: str, state: str):
    job = discarded(queue, error)
    attached = attach(profile=queue.profile)
    attached.map(profile=f"{queue.profile}[read]\n{example_in(attached)}")
    attached.scan()
    assert attached.items() == {job: state}


def test_the_inbox_names_the_key_for_a_teams_own_table_and_guesses_no_example(team, attach) -> None:
    attached = RUNS.attached(team, attach)
    assert ("read.invalid_payload" in attached.text("/inbox/"), example_in(attached)) == (True, "")


@pytest.mark.parametrize(
    ("lines", "keys"),
    [
        ('invalid_payload = "worker"', ["read.invalid_payload"]),
        ('invalid_payload = "true"\noutcome_code = "no_such_column"', ["read.outcome_code"]),
        ('invalid_payload = "no_such_column"\nunfinished = "false"', ["read.invalid_payload", "read.unfinished"]),
    ],
)
def test_a_mistake_is_reported_for_the_key_that_has_it(queue, attach, lines: str, keys: list[str]) -> None:
    discarded(queue, "no amount")
    with pytest.raises(BadProfile) as refused:
        attach(profile=f"{queue.profile}[read]\n{lines}")
    assert [mistake.key for mistake in refused.value.mistakes if mistake.key.startswith("read.")] == keys


def test_the_pages_say_that_a_rejected_job_becomes_unknown_and_when_to_send_a_corrected_one(queue, attach) -> None:
    job = discarded(queue, "no amount")
    attached = attach(profile=f'{queue.profile}read.invalid_payload = "true"')
    preview = attached.ada.post("/batches/new/", {"verb": "reject", "item": attached.digest(job).hex()}, follow=True)
    group, item = group_page(attached), attached.text(attached.page(job))
    assert "Approve runs the whole job again" in group
    assert "Reject hands them to on-call as unknown" in group
    assert all("becomes unknown if it may have acted" in text for text in (item, words(preview)))
    assert [(CORRECTING in text, "Reject ends" in text) for text in (group, item)] == [(True, False)] * 2
    attached.act(job, "reject")
    attached.let_settle()
    attached.deny(job)
    assert "enqueue a corrected payload as a new job" in attached.text(attached.page(job))


def test_the_inbox_promises_an_end_if_the_work_is_safe_to_repeat(queue, attach) -> None:
    job = discarded(queue, "no amount")
    attached = attach(profile=f'{queue.profile}read.invalid_payload = "true"')
    attached.declare('[job_types."Shop.Pay"]\ntarget = "safe to repeat"')
    assert ("Reject ends them;" in group_page(attached), CORRECTING in group_page(attached)) == (True, False)
    attached.act(job, "reject")
    assert attached.items() == {job: "failed_terminal"}


def test_the_inbox_offers_no_approval_without_requeue_and_names_that_key(queue, attach) -> None:
    discarded(queue, "no amount")
    text = group_page(attach(profile=f'{queue.profile}read.invalid_payload = "true"\nwrite.requeue = ""'))
    assert (
        f"Approve {refusal_message('not_in_profile')} Its key is write.requeue." in text,
        "lets them run" in text,
    ) == (True, False)
