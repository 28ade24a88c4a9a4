"""Forms that take two decisions, Run now, confirmed exits, and what the pages warn of."""

import csv
import io
import re
import zipfile

import pytest

from tests.factories import batches
from tests.factories.audit_log import seal_and_publish
from tests.fixtures.attach_folder import _form, words
from tests.mirror.attached import Attached
from tests.mirror.queues import MAILS
from tests.mirror.team import Team

ROWS = """
INSERT INTO mails (id, status, attempts, last_error, run_at) VALUES
    (6, 'failed', 1, 'TypeError: x', now()), (7, 'failed', 1, 'CardDeclined: no', now()),
    (8, 'queued', 2, 'HTTP 503', now() + interval '1 hour'), (9, 'failed', 1, 'Invalid amount', now());
UPDATE mails SET payload = '{"amount": 100}' WHERE id = 9"""
PROFILE = MAILS.reading('due_at = "run_at"\nclaim = "locked_at"')
FROZEN = "An earlier worker may still be alive"


@pytest.fixture
def start(team: Team, attach):
    def start(run_now: str = "run_at = now()") -> Attached:
        profile = PROFILE + (f'run_now = "{run_now}"' if run_now else "")
        (made := MAILS.attached(team, attach, ROWS, profile=profile)).let_settle()
        return made

    return start


def status(team: Team, row: int) -> str:
    return team.run(f"SELECT status FROM mails WHERE id = {row}").fetchone()[0]


def test_one_form_records_the_verdict_and_cancels_even_if_it_is_sent_twice(start) -> None:
    attached = start()
    form = attached.form("7", "verdict")
    assert [attached.send(form, verdict="did_not_happen+abandon").status_code for _ in range(2)] == [303, 303]
    assert (attached.items()["7"], attached.entries("7")) == (
        "failed_terminal",
        [("verdict", "applied"), ("abandon", "applied")],
    )
    texts = "SELECT reason = evidence FROM audit_text JOIN audit_entry USING (entry_id) WHERE verb = 'verdict'"
    assert attached.ours.execute(texts).fetchall() == [(True,)]
    page = attached.text(attached.page("7"))
    assert ("It did not happen, by" in page, "May have acted" in page) == (True, False)


def test_a_refused_second_step_says_that_the_verdict_stands(team: Team, start) -> None:
    attached = start()
    attached.loosen("receipt", "one")
    team.run("ALTER TABLE mails ADD CHECK (id <> 6 OR status <> 'queued')")
    answer = attached.send(attached.form("6", "verdict"), verdict="did_not_happen+redrive")
    assert "Verdict recorded. Run again: nothing was done. The table refused" in words(answer)


def test_no_second_step_follows_another_verdict(team: Team, start) -> None:
    attached = start()
    attached.loosen("receipt", "one")
    for verdict in ("cannot_tell+redrive", "happened+redrive", "did_not_happen+approve"):
        assert attached.send(attached.form("6", "verdict"), verdict=verdict).status_code == 422
    batch = batches.preview(attached.people["ada"], "verdict", [attached.digest("6")])
    given = {"verdict": "cannot_tell", "then": "redrive"}
    assert batches.decide(attached.people["ada"], "start_batch", batch, **given).because == "no_such_follow_up"


def test_a_batch_of_two_steps_needs_the_approver_of_its_second_and_logs_both(team: Team, start) -> None:
    attached = start()
    page = attached.ada.post(
        "/batches/new/", {"verb": "verdict", "item": [attached.digest(one).hex() for one in "67"]}
    ).url
    attached.send(_form(attached.ada.get(page).text, "/start/"), verdict="did_not_happen+redrive")
    attached.run_batches(3)
    assert attached.entries("6") == []
    assert "Agree: record verdict, then run again, 2 items" in attached.text(page, attached.ben)
    attached.send(_form(attached.ben.get(page).text, "/agree/"), attached.ben)
    attached.run_batches(4)
    assert (status(team, 6), status(team, 7)) == ("queued", "queued")
    assert attached.entries("7") == [("verdict", "applied"), ("redrive", "applied")]


def test_a_row_that_moves_between_the_two_steps_of_a_batch_is_not_run_again(team: Team, start) -> None:
    attached = start()
    attached.loosen("receipt", "one")
    batch = batches.preview(attached.people["ada"], "verdict", [attached.digest("6")])
    batches.start(attached.people["ada"], batch, verdict="did_not_happen", evidence="not sent", then="redrive")
    attached.run_batches()
    assert attached.entries("6") == [("verdict", "applied")]
    team.run("UPDATE mails SET attempts = 2 WHERE id = 6")
    attached.run_batches(4)
    assert (status(team, 6), batches.results(attached.ours, batch)[0][0]) == ("failed", "changed")


def test_a_finished_batch_of_cancellations_is_not_shown_as_undone(start) -> None:
    attached = start()
    assert attached.ada
    batch = batches.preview(attached.people["ada"], "verdict", [attached.digest("7")])
    batches.start(attached.people["ada"], batch, verdict="did_not_happen", evidence="declined", then="abandon")
    attached.run_batches(5)
    page = attached.text(f"/batches/{batch}/")
    assert ("1 Cancelled" in page, "Not done" in page) == (True, False)


def test_the_overview_names_the_step_that_follows_a_verdict_and_does_not_rerun_a_decline(start) -> None:
    attached = start()
    attached.deny("6")
    assert "Run again or cancel" in attached.text()
    attached.loosen("receipt", "harmless")
    rows = attached.ada.get("/").text.split("<tr")
    assert [("Cancel these items" in row, "Run again" in row) for row in rows if "declined" in row] == [(True, False)]


def test_run_now_changes_only_the_due_time_and_waits_for_the_settle_time(team: Team, start) -> None:
    attached = start()
    team.run("UPDATE mails SET attempts = 3 WHERE id = 8")
    attached.scan()
    assert (attached.form("8", "run_now"), attached.form("1", "run_now")) == (None, None)
    attached.let_settle()
    row = "SELECT to_jsonb(m) - 'run_at', run_at <= now() FROM mails m WHERE id = 8"
    before, _ = team.run(row).fetchone()
    attached.act("8", "run_now")
    attached.scan()
    assert (team.run(row).fetchone(), attached.form("8", "run_now"), attached.alarms()) == ((before, True), None, {})


def test_a_cause_that_waits_for_a_retry_offers_run_now_for_all(team: Team, start) -> None:
    attached = start()
    (link,) = {
        part.partition('"')[0]
        for part in attached.ada.get("/").text.split('href="')
        if "retrying" in part[:40] and part.startswith("/cause")
    }
    preview = attached.send(_form(attached.ada.get(link.replace("&amp;", "&")).text, "/batches/new/")).url
    attached.send(_form(attached.ada.get(preview).text, "/start/"))
    attached.run_batches(2)
    assert team.run("SELECT run_at <= now() FROM mails WHERE id = 8").fetchone() == (True,)


@pytest.mark.parametrize(
    ("run_now", "says"),
    [
        ("run_at = now(), attempts = 0", "would change the row's attempts"),
        ("locked_by = NULL", "claimable would be false"),
    ],
)
def test_a_run_now_that_does_more_or_less_is_rolled_back(team: Team, start, run_now: str, says: str) -> None:
    attached = start(run_now)
    assert says in words(attached.send(attached.form("8", "run_now")))
    assert team.run("SELECT attempts, run_at > now() FROM mails WHERE id = 8").fetchone() == (2, True)


def test_a_profile_without_run_now_says_which_key_it_lacks(start) -> None:
    attached = start("")
    assert "lacks write.run_now" in attached.text(attached.page("8"))


def test_a_confirmed_exit_replaces_the_wait_for_the_lease_and_ends_the_warning(team: Team, start) -> None:
    attached = start()
    team.run("UPDATE mails SET locked_at = now() + interval '3 hours' WHERE id = 2")
    attached.scan()
    attached.act("2", "revoke")
    attached.let_settle()
    page = attached.ada.get(attached.page("2"))
    assert ('data-step="confirm_exit"' in page.text, FROZEN in page.text) == (True, True)
    attached.act("2", "confirm_exit")
    assert attached.form("2", "verdict") is None, "its last call may still arrive"
    attached.let_settle()
    attached.deny("2")
    assert (FROZEN in attached.text(attached.page("2")), "worker_exited" in attached.form("2", "redrive")[1]) == (
        False,
        False,
    )


def test_a_preview_links_to_the_rule_that_would_save_steps_until_the_job_type_is_harmless(start) -> None:
    attached, hint = start(), "If a second run of receipt is harmless"

    def preview(verb: str, row: str, client=attached.boss):
        return client.post("/batches/new/", {"verb": verb, "item": attached.digest(row).hex()}, follow=True)

    page = preview("revoke", "2")
    assert (hint in words(page), 'href="/job-types/?type=receipt#rule"' in page.text) == (True, True)
    assert hint not in words(preview("verdict", "6"))
    assert hint not in words(preview("revoke", "2", attached.ben)), "only an administrator can loosen the rule"
    attached.loosen("receipt", "harmless")
    page = words(preview("revoke", "2"))
    assert (hint in page, "Then run them again" in page) == (False, True)
    assert "assumes the worst" not in attached.text("/job-types/?type=receipt")


def test_no_page_of_a_preview_with_two_job_types_suggests_the_rule_of_one(team: Team, start) -> None:
    attached = start()
    team.run("INSERT INTO mails (id, type, status, locked_at) VALUES (20, 'invoice', 'running', now())")
    attached.scan()
    items = [attached.digest(row).hex() for row in ("2", "20")]
    url = attached.boss.post("/batches/new/", {"verb": "revoke", "item": items}).url
    last = words(attached.boss.get(f"{url}?after=1"))
    assert ("receipt" in last) != ("invoice" in last)
    assert "is harmless" not in last


def test_a_batch_of_verdicts_is_listed_with_its_second_step_and_calls_its_jobs_cancelled(start) -> None:
    attached = start()
    page = attached.ada.post("/batches/new/", {"verb": "verdict", "item": attached.digest("7").hex()}, follow=True)
    attached.send(_form(page.text, "/start/"), verdict="did_not_happen+abandon")
    attached.run_batches(4)
    assert "Record verdict, then cancel" in attached.text("/batches/")
    result = attached.text(page.redirect_chain[-1][0])
    assert ("1 Cancelled" in result, "It is cancelled" in result, "nded" in result) == (True, True, False)


def test_the_second_approver_is_told_who_confirmed_an_exit(start) -> None:
    attached = start()
    attached.act("2", "revoke", then="confirm_exit")
    attached.let_settle()
    attached.send(attached.form("2", "verdict"), verdict="did_not_happen+redrive")
    assert re.search("ada confirmed .* that it had exited", attached.text("/requests/", attached.ben))
    assert "a user has confirmed that its worker" in attached.text(
        f"/batches/{attached.start_batch('redrive', ['2'])}/", attached.ben
    )


def test_a_retrying_job_warns_of_a_lost_claim_only_after_an_unclear_error(team: Team, start) -> None:
    attached = start()
    assert "lost its claim" not in attached.text(attached.page("8"))
    team.run("UPDATE mails SET attempts = 3, last_error = 'TimeoutError' WHERE id = 8")
    attached.scan()
    assert "lost its claim" in attached.text(attached.page("8"))


def test_a_confirmed_exit_voids_an_earlier_verdict(start) -> None:
    attached = start()
    attached.act("3", "revoke")
    attached.let_settle()
    assert attached.send(attached.form("3", "verdict"), verdict="did_not_happen+redrive").status_code == 422
    attached.deny("3")
    attached.act("3", "confirm_exit")
    attached.let_settle()
    assert attached.form("3", "redrive") is None


def test_only_a_lost_attempt_or_an_unclear_error_warns_of_a_frozen_worker(team: Team, start) -> None:
    attached = start()
    team.run("UPDATE mails SET status = 'failed', attempts = 2, last_error = 'TypeError: x' WHERE id = 3")
    attached.scan()
    assert {row for row in "3467" if FROZEN in attached.text(attached.page(row))} == {"3", "4"}
    attached.deny("6")
    attached.send(attached.form("6", "redrive"))
    assert "frozen" not in attached.text("/requests/", attached.ben)


def test_both_approvers_are_told_that_a_payload_has_changed(team: Team, start) -> None:
    attached, warning = start(), "The payload has changed since it was quarantined or revealed"
    assert "100" in words(attached.send(attached.form("9", "reveal")))
    assert warning not in attached.text(attached.page("9"))
    team.run("""UPDATE mails SET payload = '{"amount": 99999}' WHERE id = 9""")
    attached.scan()
    attached.let_settle()
    assert warning in attached.text(attached.page("9"))
    page = attached.ada.post("/batches/new/", {"verb": "approve", "item": attached.digest("9").hex()}).url
    assert "The payload of at least one item has changed" in attached.text(page)
    attached.send(attached.form("9", "verdict"), verdict="did_not_happen+approve")
    assert warning in attached.text("/requests/", attached.ben)


def test_the_log_and_its_export_name_requester_approver_job_type_and_verdict(team: Team, start) -> None:
    attached = start()
    team.run("UPDATE mails SET type = 'payout' WHERE id = 4")
    attached.scan()
    attached.redrive("4", "6")
    attached.deny("7")
    batch = attached.start_batch("redrive", ["7"])
    batches.decide(attached.people["ben"], "agree_to_batch", batch)
    attached.run_batches(2)
    seal_and_publish()
    answer = attached.ada.post("/audit/export/", {"format": "csv", "reason": "the audit", "job_type": "receipt"})
    with zipfile.ZipFile(io.BytesIO(b"".join(answer.streaming_content))) as file:
        rows = list(csv.DictReader(io.StringIO(file.read("entries.csv").decode("utf-8-sig"))))
    verdicts = [row["entry"] for row in rows if row["verb"] == "verdict"]
    redrives = [row for row in rows if row["verb"] == "redrive"]
    assert [(row["requested_by_name"], row["approved_by_name"], row["rests_on"]) for row in redrives] == [
        ("ada", "ben", verdict) for verdict in verdicts
    ]
    assert ([row["actor_name"] for row in redrives], {row["job_type"] for row in rows}) == (["ben", "ada"], {"receipt"})
    for row in redrives:
        page = attached.text(f"/audit/{row['entry']}/")
        assert "Requested by ada Approved by ben" in page
        assert "The verdict of ada: it did not happenno such payment on the statement" in page
