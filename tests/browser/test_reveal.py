"""Revealing a payment's key and the text of a handler's error in a browser."""

from collections.abc import Callable
from typing import Any

import pytest
from playwright.sync_api import Page, expect

from fencewatch.workitems import protocol
from fencewatch.workitems.db.tenancy import add_membership
from tests.browser.sign_in import Shown, give_session
from tests.factories.items import add_job_type, claim_one, enqueue, row
from tests.factories.people import digest_of
from tests.fixtures.processes import Pages
from tests.fixtures.readability import assert_fits_and_is_readable

pytestmark = pytest.mark.browser


def test_the_key_and_the_error_are_shown_by_a_reason_and_easy_to_copy(
    new_page: Callable[..., Page], pages: Pages, unknown: Shown, tenants: tuple[str, str], superuser: Any
) -> None:
    page = new_page()
    add_job_type("pay.out", target="C")
    enqueue(tenants[0], "payout", job_type="pay.out")
    claim = claim_one(job_type="pay.out")
    protocol.begin(claim)
    protocol.note_error(
        claim, kind="ReadTimeout", text="ReadTimeout: no answer for DE89 3704\n  payouts.py:41 in send_payout"
    )
    protocol.park(claim, outcome_code="ambiguous:ReadTimeout")
    (noor,) = superuser.execute("SELECT id FROM auth_user WHERE username = 'noor'").fetchone()
    add_membership(user_id=noor, tenant_id=tenants[0], role="approver")
    give_session(page, pages, "noor")
    page.context.grant_permissions(["clipboard-read", "clipboard-write"])
    page.goto(f"{pages.url}/work/{digest_of(tenants[0], 'payout')}/")
    expect(page.locator(".timeline")).to_contain_text("Error")
    expect(page.locator("body")).not_to_contain_text("DE89")

    page.click("#act-reveal > summary")
    page.fill("#why-reveal", "the provider's desk asks for it")
    page.click("#act-reveal button[type=submit]")

    def copy(field: str) -> str:
        button = page.locator(f"#shown-{field} .copy, dt:has(+ #shown-{field}) .copy")
        button.click()
        expect(button).to_have_text("Copied")
        copied: str = page.evaluate("navigator.clipboard.readText()")
        assert page.locator(f"#shown-{field} .revealed").inner_text() == copied
        return copied

    assert copy("identity_key") == str(row(tenants[0], "payout")["idempotency_key"])
    assert "no answer for DE89 3704\n  payouts.py:41 in send_payout" in copy("error")
    assert_fits_and_is_readable(page)
    page.reload()
    expect(page.locator("#item")).to_be_visible()
    expect(page.locator("body")).not_to_contain_text("DE89")
    assert page.evaluate("sessionStorage.length") == 0  # the reason was sent and is not kept
