"""Items and signed-in people for the tests in a browser."""

from collections.abc import Callable, Iterator
from typing import Any

import pytest
from playwright.sync_api import Page

from fencewatch.workitems import identifiers, protocol
from fencewatch.workitems.states import QuarantineReason
from tests.browser.kept_pages import KeptPages, end_sessions
from tests.browser.sign_in import Shown, give_session
from tests.factories.items import add_job_type, claim_one, enqueue, guard_off
from tests.factories.people import add_person, digest_of
from tests.fixtures.cluster import Database
from tests.fixtures.processes import Pages

LONG = "settlement." + "x" * 89


@pytest.fixture(scope="package")
def kept_pages(tmp_path_factory: pytest.TempPathFactory) -> Iterator[KeptPages]:
    kept = KeptPages(log=tmp_path_factory.mktemp("pages") / "log")
    yield kept
    kept.stop()


@pytest.fixture(autouse=True)
def _sessions_end_last(database: Database) -> Iterator[None]:
    """After the browser has left the pages."""
    yield
    end_sessions(database)


@pytest.fixture
def pages(kept_pages: KeptPages, database: Database) -> Pages:
    return kept_pages.take(database)


@pytest.fixture
def unknown(tenants: tuple[str, str], superuser: Any) -> Shown:
    """A takeover that ended unknown, beside work in other states with names as long as they may be."""
    north, south = tenants
    add_job_type()
    add_job_type(LONG, target="B", owner="o" * 200, producer_team="p" * 200, system_owner="s" * 200)
    enqueue(north, "lost")
    protocol.begin(claim_one())
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET lease_expires_at = clock_timestamp() - interval '9 min'")
    protocol.park(claim_one("host/2/bbbb"), outcome_code="timeout")
    for number, tenant in enumerate((north, south)):
        enqueue(tenant, "held", job_type=LONG)
        claim = claim_one("h" * 180 + f"/{number}/cccc", job_type=LONG)
        protocol.begin(claim)
        protocol.park(claim, outcome_code="c" * 100)
        enqueue(tenant, "strange")
        protocol.quarantine(claim_one(), reason=QuarantineReason.UNPARSEABLE)
        enqueue(tenant, "waits")
    full = digest_of(north, "lost")
    add_person("noor", north, south)
    return Shown(full=full, short=identifiers.show(bytes.fromhex(full)))


@pytest.fixture
def enter(pages: Pages, unknown: Shown) -> Callable[[Page], None]:
    """Open the overview as noor."""

    def opens(page: Page) -> None:
        give_session(page, pages, "noor")
        page.goto(f"{pages.url}/")

    return opens
