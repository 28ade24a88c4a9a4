"""The pages of an item under a profile promise only what that profile declares."""

import html
import re

from fencewatch.workitems.features.alerting.metrics.tasks import count
from fencewatch.workitems.features.alerting.notifications.notifier import waiting_work
from fencewatch.workitems.mirror.store.attachment import set_longest_claim
from fencewatch.workitems.operations.messages import refusal_message
from fencewatch.workitems.queries.common.type_labels import UNTYPED
from tests.factories import batches
from tests.mirror.attached import words
from tests.mirror.crawling import crawl
from tests.mirror.queues import MAILS, RUNS
from tests.mirror.team import Team

UNTRUE = re.compile(
    r".{0,60}(?:[Ll]egacy|unresponsive|never runs|no longer write|prevents that|has no column|\b5 of 4).{0,30}"
)
LATE_WRITES = {
    "accepted": "can still overwrite or requeue the row",
    "rejected while parked": "cannot write to the row until it is queued again",
    "rejected": "can never write to the row again",
}
NO_ERROR = "no error on record"
STAYS = "its row stays as it is"


def test_redriving_a_revoked_row_needs_confirmation_that_its_worker_has_exited(team: Team, attach) -> None:
    profile = MAILS.profile.replace("[write]", 'fence = "attempts"\n[write]')
    attached = MAILS.attached(team, attach, profile=profile, scans=False)
    team.run("UPDATE mails SET attempts = 1 WHERE id = 4")  # an earlier attempt would need the confirmation too
    attached.scan()
    for declared in LATE_WRITES:
        attached.map(profile=profile, late_writes=declared)
        text = attached.text(attached.page("3"))
        assert [one for one, promise in LATE_WRITES.items() if promise in text] == [declared]
        assert "This does not stop the worker b" in text
    attached.scan()
    attached.act("3", "revoke")
    team.run("UPDATE mails SET run_at = now()")
    attached.scan()
    attached.let_settle()
    attached.deny("3")
    attached.deny("4")
    assert re.search("The worker b ?, from which this row was taken, has exited", attached.text(attached.page("3")))
    assert "worker_exited" not in attached.form("4", "redrive")[1]

    batch = batches.preview(attached.people["ada"], "redrive", [attached.digest("3")])
    page = attached.ada.get(f"/batches/{batch}/").text
    url, fields = re.findall(r'start verb"[^>]* action="([^"]*)"(.*?)</form>', page, re.DOTALL)[0]
    start = (url, dict(re.findall(r'name="(token|hash|worker_exited)" value="([^"]*)"', fields)))
    for form in (start, attached.form("3", "redrive")):
        refused = attached.send(form, worker_exited="")
        assert (refused.status_code, refusal_message("exit_not_confirmed") in words(refused)) == (422, True)
        assert attached.send(form).status_code == 303

    attached.declare('[job_types.receipt]\ntarget = "checks the fence"\n')  # no second approver is needed
    form = attached.form("3", "redrive")
    assert "/request/" not in form[0]
    assert attached.send(form, worker_exited="").status_code == 422


def test_no_page_promises_more_than_the_profile_or_calls_its_rows_legacy(team: Team, attach) -> None:
    profile = MAILS.profile.replace('job_type = "type"', 'fence = "attempts + 70"').partition("succeed =")[0]
    attached = MAILS.attached(team, attach, profile=profile)
    team.run("INSERT INTO mails (id, status, attempts) SELECT generate_series(6, 10), 'failed', 5")
    team.run("UPDATE mails SET last_error = 'Invalid address' WHERE id = 10")
    attached.scan()
    attached.let_settle()
    attached.deny("6")
    attached.act("6", "abandon")
    attached.act("7", "verdict", verdict="cannot_tell")
    attached.act("8", "verdict", verdict="happened", evidence="it is on the statement")
    team.run("UPDATE mails SET run_at = now() WHERE id IN (6, 7, 8)")
    attached.scan()
    attached.deny("9")
    attached.send(attached.form("9", "redrive"))
    batch = batches.preview(attached.people["ada"], "revoke", [attached.digest("3")])
    set_longest_claim(attached.ours, seconds=3600)  # this adds an audit entry that names the job type
    count()

    pages = crawl(attached, ["/", f"/batches/{batch}/", *map(attached.page, attached.items())], of_each=3)
    assert {path: page.status_code for path, page in pages.items() if page.status_code >= 400} == {}
    texts = {
        path: " ".join([words(page), *map(html.unescape, re.findall(r'(?:title|aria-label)="([^"]*)"', page.text))])
        for path, page in pages.items()
        if page["Content-Type"].startswith("text/html") and not page.streaming
    }
    assert {path: found for path, text in texts.items() if (found := UNTRUE.findall(text))} == {}
    shown = {row: texts[attached.page(row)] for row in attached.items()}
    (notified,) = waiting_work(["unknown"])
    for text in (shown["4"], texts["/"], texts["/work/"], notified.text):
        assert NO_ERROR in text.lower()
        assert UNTYPED in text
    assert {row for row, text in shown.items() if STAYS in text} == {"6", "7", "8"}
    assert "Succeeded" in words(attached.ada.post("/work/find/", {"q": "5"}, follow=True))
    assert "Closed as unresolved" in shown["7"]
    assert "workers had it" not in shown["1"]
    assert not [row for row, text in shown.items() if re.search(r"[Ff]ence \d", text)]


def test_an_action_that_the_profile_bars_is_explained_and_not_suggested(team: Team, attach) -> None:
    attached = RUNS.attached(team, attach)

    def in_sight(row: str) -> str:
        return attached.text(attached.page(row)).partition("navailable actions")[0]

    assert refusal_message("lease_not_expired") in attached.text(attached.page("2"))
    assert "Take from worker" not in in_sight("2")
    attached.map(profile=RUNS.profile.partition("[write]")[0])
    attached.scan()
    assert in_sight("3").count("Take from worker") == 1
    attached.let_settle()
    assert "is only frozen" in in_sight("4")  # the page warns although the table counts no attempts
    attached.deny("4")
    assert "Run again: The table's profile lacks write.requeue, which this needs." in in_sight("4")
    assert not re.findall(".{30}(?:[Rr]un it again|should run again)", in_sight("4"))


def test_a_declared_job_type_without_a_limit_of_its_own_follows_the_longest_claim(team: Team, attach) -> None:
    attached = MAILS.attached(team, attach, scans=False)
    for seconds in (21_600, 7_200):
        set_longest_claim(attached.ours, seconds=seconds)
        attached.declare(
            '[job_types.a]\ntarget = "unprotected"\n[job_types.b]\ntarget = "unprotected"\nprogress = "5m"'
        )
        limits = attached.ours.execute("SELECT name, progress_seconds FROM job_type WHERE name IN ('a', 'b')")
        assert dict(limits.fetchall()) == {"a": seconds, "b": 300}


def test_a_stale_form_does_not_suggest_that_a_dead_row_has_changed_its_state(team: Team, attach) -> None:
    attached = MAILS.attached(team, attach)
    attached.let_settle()
    form = attached.form("4", "verdict")
    team.run("UPDATE mails SET attempts = attempts + 1 WHERE id = 4")
    attached.scan()
    said = words(attached.send(form, verdict="cannot_tell"))
    assert ("nothing was done" in said, "You saw" in said) == (True, False)
