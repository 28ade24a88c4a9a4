"""Single sign-on in a browser, through a provider that others wrote. Any violation of the CSP fails a test."""

from collections.abc import Callable
from typing import Any

import pytest
from django.utils import timezone
from playwright.sync_api import Page, expect

from tests.browser.sign_in import sign_in
from tests.factories.oidc import VARIABLES, Mock, command
from tests.factories.people import add_person
from tests.fixtures.processes import Pages
from tests.fixtures.readability import assert_fits_and_is_readable

pytestmark = pytest.mark.browser


@pytest.fixture
def pages(start_pages: Callable[..., Pages], idp: Mock, tenants: tuple[str, str]) -> Pages:
    command("group", "add", "ops", "operator", "--tenant", tenants[0])
    command("group", "add", "audit", "auditor", "--all-tenants")
    return start_pages(FENCEWATCH_OIDC_ISSUER=idp.url, FENCEWATCH_LOG_LEVEL="DEBUG", **VARIABLES)


def authorize(page: Page, subject: str) -> None:
    page.get_by_label("Subject", exact=True).fill(subject)
    page.get_by_role("button", name="Authorize", exact=True).click()


def test_sign_in_with_a_wrong_audience_an_expired_token_and_a_removed_group(
    page: Page, pages: Pages, idp: Mock, complaints: Any
) -> None:
    def enter(*groups: str) -> None:
        idp.put("ines", *groups)
        page.context.clear_cookies()
        page.goto(f"{pages.url}/account/")
        page.get_by_role("link", name="Continue with single sign-on").click()
        authorize(page, "ines")

    refusal, roles = page.locator("#single-sign-on"), page.locator("#roles")
    for idp.id_token, words in (
        ({"aud": "another-application"}, "meant for another application"),
        ({"exp": int(timezone.now().timestamp()) - 600}, "has expired"),
    ):
        enter("ops")
        expect(refusal).to_contain_text(words)
    assert_fits_and_is_readable(page)
    page.get_by_role("link", name="Back to sign-in").click()
    expect(page.locator("#oidc-start")).to_be_visible()
    assert_fits_and_is_readable(page)

    idp.id_token = {}
    enter("ops", "audit")
    expect(roles).to_contain_text("from the group audit")
    enter("ops")
    expect(roles).to_contain_text("from the group ops")
    expect(roles).not_to_contain_text("Auditor")
    enter()
    expect(refusal).to_contain_text("You have no role")
    complaints.expect("status of 403")

    add_person("ada", None, role="viewer")
    idp.put("ada-at-work", "audit")
    sign_in(page, pages, "ada")
    page.goto(f"{pages.url}/account/")
    page.click("#single-sign-on summary")
    page.get_by_role("button", name="Link account").click()  # a form, whose redirect the CSP would stop
    authorize(page, "ada-at-work")
    expect(page.locator("#single-sign-on")).to_contain_text("Linked to")
    expect(roles).to_contain_text("from the group audit")
    assert_fits_and_is_readable(page)
    logged = pages.log.read_text()
    assert "single sign-on refused" in logged
    assert [secret for secret in ("code=", "code_verifier", "eyJ", "client's secret") if secret in logged] == []
