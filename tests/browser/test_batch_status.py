"""The outcomes of a batch, and the cause of one that does not move, in a browser."""

from typing import Any

import pytest
from django.contrib.auth.models import User
from playwright.sync_api import Page, expect

from tests.browser.sign_in import Enter, Shown
from tests.factories.batches import preview, start
from tests.fixtures.processes import Pages
from tests.fixtures.readability import ANY, assert_fits_and_is_readable

pytestmark = pytest.mark.browser


def test_a_stuck_batch_shows_its_cause_and_an_ended_one_its_outcomes(
    page: Page, enter: Enter, pages: Pages, unknown: Shown, superuser: Any
) -> None:
    noor = User.objects.get(username="noor")
    start(noor, preview(noor, "reconcile", [bytes.fromhex(unknown.full)]))
    superuser.execute("UPDATE batch SET due_at = clock_timestamp() - interval '5 minutes'")
    enter(page)
    page.goto(f"{pages.url}/batches/")
    assert_fits_and_is_readable(page, impacts=ANY)
    page.get_by_role("link", name="No keeper runs it").click()
    expect(page.locator("#stuck")).to_contain_text("Start fencewatch keeper")
    assert_fits_and_is_readable(page, impacts=ANY)
    superuser.execute("UPDATE batch SET stage = 'ended', ended_as = 'finished', ended_at = now(), due_at = NULL")
    page.reload()
    page.get_by_role("link", name="1 Still unknown").click()
    expect(page.locator("#items-title")).to_have_text("Items: still unknown")
    assert_fits_and_is_readable(page, impacts=ANY)
