"""Somebody cuts a job over in a browser."""

from collections.abc import Callable

import pytest
from celery import Celery
from playwright.sync_api import Page, expect

from fencewatch import job
from fencewatch.workitems.jobs.registration.job_type_table import sync
from fencewatch.workitems.jobs.registration.registry import job_types
from tests.browser.sign_in import give_session
from tests.factories.people import add_person
from tests.fixtures.processes import Pages
from tests.fixtures.readability import ANY, assert_fits_and_is_readable

pytestmark = pytest.mark.browser


@pytest.mark.long
@pytest.mark.usefixtures("own_job_types")
def test_a_person_insists_and_the_job_is_cut_over(new_page: Callable[..., Page], pages: Pages) -> None:
    @Celery(set_as_current=False).task(name="shop.tasks.pay_back", shared=False)
    def task() -> None: ...

    job(owner="billing", name="shop.refund", instead_of=task)(lambda work: None)
    sync(job_types())
    add_person("ada", None)
    page = new_page(viewport={"width": 390, "height": 844})
    give_session(page, pages, "ada")
    page.goto(f"{pages.url}/cut-over/")
    page.click("summary:has-text('Cut over')")
    assert_fits_and_is_readable(page, impacts=ANY)
    page.check("input[name=anyway]")
    page.fill("input[name=reason]", "We know the task well")
    page.click("button:has-text('Cut over shop.refund')")
    expect(page.locator("main")).to_contain_text("cut over since")
