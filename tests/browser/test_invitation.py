"""An invitation in a browser, from the link to the first action. The fixture `page` fails on any CSP violation."""

from typing import Any

import pytest
from playwright.sync_api import Page, expect

from tests.browser.sign_in import Shown
from tests.factories.administrators import add_administrator
from tests.factories.people import PASSWORD
from tests.fixtures.processes import Pages
from tests.fixtures.readability import assert_fits_and_is_readable

pytestmark = pytest.mark.browser


def test_an_invitation_leads_from_the_link_to_the_first_action(
    page: Page, pages: Pages, unknown: Shown, tenants: tuple[str, str], superuser: Any
) -> None:
    add_administrator("alma", tenants[0])
    page.goto(f"{pages.url}/people/")
    page.fill("input[name=username]", "alma")
    page.fill("input[name=password]", PASSWORD)
    page.click("button:has-text('Sign in')")
    page.wait_for_selector("#people")
    page.get_by_role("link", name="Invite").click()
    page.fill("#label", "Omar, payments on-call")
    page.check("[name=role][value=operator]")
    page.fill("#give-reason", "joins on-call")
    page.get_by_role("button", name="Create link").click()
    link = page.inner_text("#new-link")
    expect(page.locator("#links tbody")).to_contain_text("Omar, payments on-call")
    assert_fits_and_is_readable(page)

    page.context.clear_cookies()
    secret, sent = link.partition("#")[2], []
    page.on("request", lambda request: sent.append(f"{request.url.partition('#')[0]} {request.headers}"))
    page.goto(link)
    expect(page.locator("h1")).to_have_text("Join Fencewatch")
    assert page.url == f"{pages.url}/link/"
    assert_fits_and_is_readable(page)
    page.fill("#username", "omar")
    for field in ("#password", "#again"):
        page.fill(field, PASSWORD)
    page.get_by_role("button", name="Create account").click()
    expect(page.locator("#overview")).to_be_visible()

    page.goto(f"{pages.url}/work/{unknown.full}/")
    page.click("#act-reconcile > summary")
    page.fill("#act-reconcile [name=reason]", "nobody knows")
    page.click("#act-reconcile button[type=submit]")
    expect(page.locator(".answer")).to_contain_text("Reconcile started.")
    actor = "SELECT username FROM audit_entry JOIN auth_user ON id = actor WHERE verb = 'reconcile'"
    assert superuser.execute(actor).fetchall() == [("omar",)]
    assert sent
    assert secret not in "".join([*sent, pages.log.read_text()])
