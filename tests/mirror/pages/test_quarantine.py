"""One condition sends dead rows to the inbox, whose pages say what Reject does and how to correct a payload."""

import html
import re

import pytest

from fencewatch.workitems.mirror.profiles.mistakes import BadProfile
from tests.fixtures.attach_folder import words
from tests.mirror.attached import Attached
from tests.mirror.libraries.oban import ElixirOban
from tests.mirror.pages.oban_jobs import discarded
from tests.mirror.queues import RUNS

CORRECTING = "Do not enqueue a corrected payload yet"
TRACEBACK = 'Traceback (most recent call last):\n  File "a.py", line 1, in pay\n    with suppress(ValidationError):\n'
INVALID, TIMEOUT = f"{TRACEBACK}ValidationError: no amount\n", f"{TRACEBACK}TimeoutError\n"
HANDLING = "\nDuring handling of the above exception, another exception occurred:\n\n"
# The errors of a job's attempts, by the name of the case.
ONLY_INVALID = {
    "with a module": [f"{TRACEBACK}pydantic_core.ValidationError: 1 validation error\namount\n  Field required\n"],
    "in each attempt": [INVALID, INVALID],
}
MAY_HAVE_ACTED = {
    "handled": [INVALID + HANDLING + TIMEOUT],
    "handled before a group": [f"{INVALID}{HANDLING}  + Exception Group Traceback (most recent call last):\n  | Exc"],
    "raised while handling a timeout": [TIMEOUT + HANDLING + INVALID],
    "only in quoted code": [TIMEOUT],
    "only in the message": ["** (Req.TransportError) timeout, after a Shop.ValidationError: no name"],
    "in the message's second line": [f"{TRACEBACK}RuntimeError: HTTP 500:\nValidationError: receipt\n"],
    "about the provider's answer": [f"{TRACEBACK}sdk.APIResponseValidationError: bad answer\n"],
    "after an attempt that timed out": [TIMEOUT, INVALID],
    "before an attempt that timed out": [INVALID, TIMEOUT],
    "after an attempt that was rescued": [None, INVALID],
    "very long": [INVALID + "ValidationError: a line of a long message\n" * 20_000 + TIMEOUT],
}


@pytest.fixture
def queue(team, tmp_path):
    with ElixirOban.installed(team, tmp_path) as made:
        yield made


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


def test_the_example_for_oban_matches_only_a_job_that_raised_the_same_validation_error_each_time(queue, attach) -> None:
    jobs = {name: discarded(queue, *errors) for name, errors in (ONLY_INVALID | MAY_HAVE_ACTED).items()}
    attached = attach(profile=queue.profile)
    attached.map(profile=f"{queue.profile}[read]\n{example_in(attached)}")
    attached.scan()
    items = attached.items()
    expected = dict.fromkeys(ONLY_INVALID, "quarantined") | dict.fromkeys(MAY_HAVE_ACTED, "unknown")
    assert {name: items[job] for name, job in jobs.items()} == expected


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
        "Approve The table's profile lacks write.requeue, which this needs." in text,
        "lets them run" in text,
    ) == (True, False)
