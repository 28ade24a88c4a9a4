"""If two rows have one operation id, an item's page says so, and suggests nothing that could repeat the work."""

import pytest
from django.contrib.staticfiles.storage import staticfiles_storage
from playwright.sync_api import expect

from tests.factories.cause_pages import part, words
from tests.factories.people import add_person, signed_in
from tests.mirror.queues import MAILS

SHARED = "Another row has"
BY_TENS = MAILS.reading('operation_id = "id / 10"')
ROWS = "TRUNCATE mails; INSERT INTO mails (id, status, locked_at) VALUES "


def step_text(page):
    return words(part(page, "act").partition('<div class="other-actions"')[0].partition('<details class="others"')[0])


def test_a_failed_row_with_the_id_of_a_succeeded_row_gets_no_advice_to_enqueue(team, attach):
    team.run("""
        CREATE TABLE jobs (id int PRIMARY KEY, operation_id text NOT NULL, state text, fence int DEFAULT 1,
                           lease_expires_at timestamptz, updated_at timestamptz DEFAULT now());
        CREATE INDEX ON jobs (operation_id);
        INSERT INTO jobs VALUES (1, 'once', 'failed_terminal'), (2, 'twice', 'failed_terminal'), (3, 'twice', 'succeeded')
    """)
    attached = attach(table="jobs", columns=["tenant_id="])
    for client in (attached.ada, signed_in(add_person("vera", None, role="viewer"))):
        once, twice = (client.get(attached.page(operation)).text for operation in ("once", "twice"))
        assert ("enqueue a new operation" in once, SHARED in once) == (True, False)
        assert ("enqueue a new operation" in twice, SHARED in step_text(twice)) == (False, True)


def test_a_shared_id_that_a_redrive_discovers_is_remembered_after_the_other_row_is_deleted(team, attach):
    attached = MAILS.attached(team, attach, f"{ROWS}(10, 'failed', NULL), (11, 'done', NULL)", profile=BY_TENS)
    attached.declare('[job_types.receipt]\ntarget = "safe to repeat"\n')
    form = attached.form("1", "redrive")
    refused = attached.send(form)
    assert (refused.status_code, words(refused.text).count(SHARED)) == (422, 1)
    assert 'data-step="redrive"' not in refused.text

    team.run("DELETE FROM mails WHERE id = 11")  # as a queue's clean-up does
    attached.scan()
    assert attached.form("1", "redrive") is None
    assert step_text(attached.ada.get(attached.page("1")).text).count(SHARED) == 1
    assert team.run("SELECT status FROM mails").fetchall() == [("failed",)]


@pytest.mark.browser
def test_the_page_of_an_item_with_a_shared_id_says_so_once_and_fits_250_words(team, attach, page):
    attached = MAILS.attached(team, attach, f"{ROWS}(10, 'queued', NULL), (11, 'queued', NULL)", profile=BY_TENS)
    for worker in "ab":
        claim = f"attempts = attempts + 1, locked_by = '{worker}', locked_at = now() - interval '3 hours'"
        team.run(f"UPDATE mails SET status = 'running', {claim}")
        attached.scan()
    attached.act("1", "revoke")
    attached.let_settle()

    def answer(route):
        """Serve the page that this process rendered and its static files, and answer polls with 204."""
        _, is_static, name = route.request.url.partition("/static/")
        if is_static:
            route.fulfill(path=staticfiles_storage.path(name))
        elif route.request.is_navigation_request():
            route.fulfill(body=html, content_type="text/html; charset=utf-8")
        else:
            route.fulfill(status=204)

    page.route("**/*", answer)
    for step in ("verdict", "abandon"):
        html = attached.ada.get(attached.page("1")).text
        page.goto("http://127.0.0.1/")
        for width, height in ((390, 844), (1440, 900)):
            page.set_viewport_size({"width": width, "height": height})
            expect(page.locator(f"[data-step={step}] .next-action summary strong")).to_be_in_viewport(ratio=1)
        shown = page.locator("body").inner_text()
        assert (shown.count(SHARED), "Legal hold" in shown, "Seen again" in shown) == (1, True, True)
        assert len(shown.split()) <= 250, " ".join(shown.split())
        if step == "verdict":
            attached.deny("1")
