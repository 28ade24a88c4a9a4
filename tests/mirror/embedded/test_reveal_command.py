"""A reveal and an approval under `fencewatch attach`, with a job types file's payloads, in a browser."""

from pathlib import Path

import pytest
from playwright.sync_api import expect

from tests.fixtures.attach_folder import WHY, Folder
from tests.fixtures.processes import WAIT_SECONDS, wait_until
from tests.fixtures.readability import assert_fits_and_is_readable
from tests.mirror.queues import MAILS

pytestmark = [pytest.mark.programs, pytest.mark.browser]

ROWS = r"""
UPDATE mails SET last_error = E'Invalid address <b>ann@example</b>\u202e\n  File "mails.py", line 41, in send',
                 payload = jsonb_build_object('to', 'ann@example', 'text', repeat('Hello', 60)) WHERE id = 4
"""
JOB_TYPES = """
[job_types.receipt.payloads]
database = "${SHOP}"
query = "SELECT payload FROM mails WHERE shop = :tenant_id AND id = :operation_id"
[job_types.other.reconcile]
database = "${LEDGER}"
query = "SELECT status FROM mails WHERE shop = :tenant_id AND id = :operation_id"
"""


@pytest.fixture
def folder(tmp_path, team):
    MAILS.create(team)
    team.run(f"{ROWS}; GRANT UPDATE ON mails TO {team.role}")
    tmp_path.chmod(0o711)
    (made := Folder(tmp_path / "ops")).path.mkdir()
    (made.path / "profile.toml").write_text(MAILS.profile)
    (made.path / "job-types.toml").write_text(JOB_TYPES)
    yield made
    made.close()


def variables_of_pages(parent: int) -> set[str]:
    tasks = Path(f"/proc/{parent}/task").glob("*/children")
    children = [Path("/proc", one) for task in tasks for one in task.read_text().split()]
    (pages,) = [child for child in children if "gunicorn" in (child / "cmdline").read_text()]
    return {line.partition("=")[0] for line in (pages / "environ").read_text().split("\0")}


def test_the_second_approver_can_reveal_the_payload_and_agree_on_the_same_page(folder, team, new_page):
    words = ("--user", "ada", "--user", "ben", "--profile", "profile.toml", "--job-types", "job-types.toml")
    variables = {"SHOP": team.url, "LEDGER": team.url, "FENCEWATCH_CHECK_EVERY_SECONDS": "1"}
    running = folder.attach("--url", team.url, *words, **variables)
    assert variables_of_pages(running.process.pid) & {"SHOP", "LEDGER"} == {"SHOP"}
    ada, item, page = running.user("ada"), folder.page("4"), new_page()
    wait_until(lambda: folder.ask("SELECT 1 FROM payload_check WHERE ended_as = 'checked'"), what="the check")
    folder.let_settle()
    assert ada.send(ada.form(item, "verdict"), verdict="did_not_happen+approve").status_code == 303
    cookies = running.user("ben").client.cookies
    page.context.add_cookies([{"name": name, "value": value, "url": running.url} for name, value in cookies.items()])

    def send(verb: str) -> None:
        page.click(f"details:has([id^=why-{verb}]) > summary")
        page.fill(f"[id^=why-{verb}]", WHY)
        page.click(f"form:has([id^=why-{verb}]) [type=submit]")

    page.goto(f"{running.url}/requests/")
    send("reveal")
    expect(page.locator("#shown-error")).to_contain_text(r"<b>ann@example</b>\u202e")
    expect(page.locator("#shown-payload")).to_contain_text('"to": "ann@example"')
    assert_fits_and_is_readable(page)
    send("agree")
    expect(page.locator("[data-applied]")).to_contain_text("the item is queued", timeout=WAIT_SECONDS * 1000)

    page.goto(running.url + item)
    send("reveal")
    expect(page.locator("#shown-payload")).to_contain_text("ann@example")
    team.run("UPDATE mails SET payload = '{}' WHERE id = 4")
    expect(page.locator("#shown-payload")).to_contain_text("Reveal it again", timeout=WAIT_SECONDS * 1000)
    assert "ann@example" not in running.said
