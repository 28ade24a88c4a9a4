"""The dashboard in a project made by `startproject`. The fixture `page` fails on any CSP violation or missing file."""

from collections.abc import Callable

import pytest
from playwright.sync_api import Page, expect

from tests.browser.sign_in import Shown
from tests.factories.people import PASSWORD, add_person
from tests.fixtures.mounted import SIGN_IN, Mounted
from tests.fixtures.readability import assert_fits_and_is_readable

pytestmark = pytest.mark.browser


def sign_in(page: Page, name: str) -> None:
    page.fill("#id_username", name)
    page.fill("#id_password", PASSWORD)
    page.click("[type=submit]")


@pytest.mark.long
def test_an_invited_user_of_the_host_gets_from_its_sign_in_to_a_first_action(
    mount: Callable[..., Mounted], page: Page, unknown: Shown
) -> None:
    site = mount()
    site.adopt(add_person("alma", "tenant-north", role="administrator"))
    site.add_user("omar")
    page.goto(f"{site.url}/people/")
    assert page.url == f"{site.origin}{SIGN_IN}?next=/ops/people/"
    sign_in(page, "alma")
    page.get_by_role("link", name="Invite").click()
    page.fill("#label", "Omar")
    page.check("[name=role][value=operator]")
    page.fill("#give-reason", "joins on-call")
    page.get_by_role("button", name="Create link").click()
    link = page.inner_text("#new-link")
    page.click(".me summary")
    page.get_by_role("button", name="Sign out").click()
    expect(page.locator("h1")).to_have_text("You are signed out")
    assert_fits_and_is_readable(page)

    page.goto(link)
    page.get_by_role("link", name="Sign in to accept").click()
    sign_in(page, "omar")
    page.get_by_role("button", name="Accept as omar").click()
    expect(page.locator("#overview")).to_be_visible()
    assert page.evaluate("document.fonts.ready.then(all => [...all].some(font => font.status == 'loaded'))")

    page.goto(f"{site.url}/work/{unknown.full}/")
    page.click("#act-reconcile > summary")
    page.fill("#act-reconcile [name=reason]", "nobody knows")
    page.click("#act-reconcile button[type=submit]")
    expect(page.locator(".answer")).to_contain_text("Reconcile started.")

    page.goto(f"{site.url}/sign-in/confirm/?next=/ops/account/")
    assert_fits_and_is_readable(page)
    page.get_by_role("button", name="Sign in again").click()
    sign_in(page, "omar")
    expect(page.locator("#tokens")).to_be_visible()
    assert link.partition("#")[2] not in site.log
