"""Approving a quarantined job that may have acted needs the settle time, and a verdict that it did not happen."""

from typing import Any

import pytest

from fencewatch.workitems.db.tenancy import add_membership
from fencewatch.workitems.operations.messages import refusal_message
from tests.factories import batches
from tests.factories.people import add_person, signed_in
from tests.fixtures.attach_folder import WHY, _form, words
from tests.mirror.attached import Attached
from tests.mirror.libraries.oban import ElixirOban
from tests.mirror.pages.oban_jobs import discarded

AND_APPROVE = "did_not_happen+approve"


@pytest.fixture
def queue(team, tmp_path):
    with ElixirOban.installed(team, tmp_path) as made:
        yield made


def quarantined(queue: ElixirOban, attach: Any, jobs: int = 1) -> tuple[Attached, list[str]]:
    made = [discarded(queue, "no amount") for _ in range(jobs)]
    return attach(profile=f'{queue.profile}read.invalid_payload = "true"'), made


def approver(attached: Attached, name: str) -> Any:
    """Sign in a user who may approve payloads, and is no operator."""
    attached.people[name] = user = add_person(name, None, role="viewer")
    add_membership(user_id=user.pk, tenant_id=None, role="approver")
    return signed_in(user)


def test_an_approver_waits_for_the_settle_time_and_then_denies_and_approves_in_one_form(queue, attach) -> None:
    attached, (job,) = quarantined(queue, attach)
    cleo = approver(attached, "cleo")
    attached.let_settle(by="-1 hour")
    assert [attached.form(job, verb, cleo) for verb in ("approve", "verdict")] == [None, None]
    assert "Wait for the settle time" in attached.text(attached.page(job), cleo)

    attached.let_settle()
    page = cleo.get(attached.page(job)).text
    assert ('data-step="verdict"' in page, AND_APPROVE in page, "cannot_tell" in page) == (True, True, False)
    assert attached.form(job, "approve", cleo) is None
    form = attached.form(job, "verdict", cleo)
    assert [attached.send(form, cleo, verdict=AND_APPROVE).status_code for _ in range(2)] == [303, 303]
    assert attached.items() == {job: "quarantined"}
    assert f"It did not happen: “{WHY}”" in attached.text("/requests/", attached.ben)
    assert attached.agree().status_code == 303
    assert (attached.items(), queue.of(job, "state")) == ({job: "queued"}, "available")
    assert attached.entries(job) == [("verdict", "applied"), ("approve", "applied")]


def test_an_approver_ends_a_job_that_did_happen_but_decides_nothing_about_an_unknown_one(queue, attach) -> None:
    attached, (paid, rejected) = quarantined(queue, attach, 2)
    cleo = approver(attached, "cleo")
    attached.act(rejected, "reject")
    attached.let_settle()
    unresolved = attached.send(attached.form(paid, "verdict", cleo), cleo, verdict="cannot_tell")
    assert refusal_message("reject_if_unresolved") in words(unresolved)
    assert attached.send(attached.form(paid, "verdict", cleo), cleo, verdict="happened").status_code == 303
    attached.scan()
    assert (attached.items(), queue.of(paid, "state")) == ({paid: "succeeded", rejected: "unknown"}, "completed")
    assert [bool(attached.form(rejected, "verdict", one)) for one in (cleo, attached.ada)] == [False, True]


@pytest.mark.parametrize(
    "change",
    [
        "DELETE FROM reconcile_run",  # as for a request that was open at the upgrade
        "UPDATE reconcile_run SET asked_at = asked_at - interval '5 hours'",
    ],
)
def test_an_open_request_approves_nothing_without_a_valid_verdict(queue, attach, change: str) -> None:
    attached, (job,) = quarantined(queue, attach)
    attached.let_settle()
    attached.send(attached.form(job, "verdict"), verdict=AND_APPROVE)
    attached.ours.execute(change)
    assert refusal_message("verdict_needed") in words(attached.agree())
    assert (attached.items(), queue.of(job, "state")) == ({job: "quarantined"}, "discarded")
    assert refusal_message("verdict_needed") in attached.text("/requests/")


def test_a_verdict_does_not_cover_a_later_run_of_the_row(queue, attach) -> None:
    attached, (job,) = quarantined(queue, attach)
    attached.let_settle()
    attached.deny(job)
    assert attached.form(job, "approve")
    queue.team.superuser.execute("UPDATE oban_jobs SET attempt = 2, max_attempts = 2")
    attached.scan()
    attached.let_settle()
    assert (attached.form(job, "approve"), bool(attached.form(job, "verdict"))) == (None, True)


def test_a_harmless_job_is_approved_at_once_by_one_person(queue, attach) -> None:
    attached, (job,) = quarantined(queue, attach)
    attached.loosen("Shop.Pay", "harmless")
    assert attached.form(job, "verdict") is None
    assert attached.send(attached.form(job, "approve")).status_code == 303
    assert attached.items() == {job: "queued"}


def test_a_batch_of_approvals_starts_only_with_the_verdict_and_records_it_for_each_job(queue, attach) -> None:
    attached, jobs = quarantined(queue, attach, 2)
    cleo = approver(attached, "cleo")
    attached.let_settle()
    chosen = {"verb": "approve", "item": [attached.digest(job).hex() for job in jobs]}
    path = cleo.post("/batches/new/", chosen)["Location"]

    def start(**given: str) -> Any:
        return attached.send(_form(cleo.get(path).text, "/start/"), cleo, **given)

    assert "None of them happened" in attached.text(path, cleo)
    assert all(refusal_message("batch_needs_verdict") in words(start(verdict=one)) for one in ("", "happened"))
    assert start(verdict="did_not_happen").status_code == 303
    assert f"It did not happen: {WHY}" in attached.text(path, attached.ben)
    assert attached.send(_form(attached.ben.get(path).text, "/agree/"), attached.ben).status_code == 303
    attached.run_batches(4)
    assert attached.items() == dict.fromkeys(jobs, "queued")
    assert [attached.entries(job) for job in jobs] == [[("verdict", "applied"), ("approve", "applied")]] * 2


def test_a_batch_that_was_asked_for_without_the_verdict_approves_nothing(queue, attach) -> None:
    attached, (job,) = quarantined(queue, attach)
    attached.let_settle()
    assert all((attached.ada, attached.ben))
    batch = batches.preview(attached.people["ada"], "approve", [attached.digest(job)])
    batches.start(attached.people["ada"], batch, verdict="did_not_happen", evidence=WHY)
    attached.ours.execute("UPDATE batch SET given = '{}', proof = ''")  # as at the upgrade
    batches.decide(attached.people["ben"], "agree_to_batch", batch)
    attached.run_batches(3)
    assert batches.results(attached.ours, batch) == [("refused", "verdict_needed")]
    assert attached.items() == {job: "quarantined"}


def test_the_approver_is_warned_if_an_earlier_attempt_may_still_run(queue, attach) -> None:
    lost, plain = (discarded(queue, "no amount") for _ in range(2))
    keys = f'read.invalid_payload = "true"\nread.may_have_lost_attempt = "id = {lost}"'
    attached = attach(profile=queue.profile + keys)
    warning = "An earlier worker may still be alive."
    assert [warning in attached.text(attached.page(job)) for job in (lost, plain)] == [True, False]
