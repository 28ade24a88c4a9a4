"""On-call, an approver and an auditor finish their jobs on a new demo, with the mouse and with the keyboard alone."""

import datetime
import re
import shutil
import signal
import subprocess
import sys
import zipfile
from urllib.parse import parse_qs, urlsplit

import psycopg
import pytest
from playwright.sync_api import expect
from python_calamine import CalamineWorkbook

from fencewatch.demo import incident, servers
from fencewatch.demo.past import FAULTY_RELEASE
from tests.demo.running import faults_suspended, start
from tests.fixtures.processes import WAIT_SECONDS, wait_until
from tests.fixtures.readability import ANY, assert_fits_and_is_readable

pytestmark = [pytest.mark.long, pytest.mark.programs, pytest.mark.browser]

PATIENT = WAIT_SECONDS * 1000  # the demo's workers and faults share the machine
KEY_TOWARDS = """control => control === document.activeElement ? null
    : document.activeElement.compareDocumentPosition(control) & Node.DOCUMENT_POSITION_PRECEDING ? "Shift+Tab" : "Tab"
"""


@pytest.fixture(scope="module")
def demo(tmp_path_factory):
    folder = tmp_path_factory.mktemp("journeys")
    running = start(folder=folder / "demo", port=servers.free_port(), output_file=folder / "output.txt")
    try:
        wait_until(lambda: "Ctrl-C" in running.text(), what="it was ready", process=running.process)
        yield running
    finally:
        servers.end(running.process, how=signal.SIGINT, seconds=30)
        servers.erase_postgres(folder=running.folder / "postgres")


class User:
    """A user of the demo. With the keyboard, every control is reached by Tab."""

    def __init__(self, page, demo, *, has_mouse):
        self.page, self.demo, self.has_mouse = page, demo, has_mouse
        page.set_default_timeout(PATIENT)

    def sign_in(self, name):
        self.page.context.clear_cookies()
        self.page.goto(self.demo.exports["FENCEWATCH_URL"])
        self.write("[name=username]", name)
        self.write(
            "[name=password]", re.search(rf"^  (?:and sign in as )?{name} .* (\S+)$", self.demo.text(), re.MULTILINE)[1]
        )
        self.use("main button[type=submit]")
        self.sees("h1", "Overview")

    def reach(self, selector):
        control = self.page.locator(selector).first
        control.wait_for()
        self.page.wait_for_load_state()
        for _ in range(300):
            key = control.evaluate(KEY_TOWARDS)
            if key is None:
                return
            self.page.keyboard.press(key)
        raise AssertionError(f"Tab does not reach {selector} on {self.page.url}")

    def use(self, selector, key="Enter"):
        if self.has_mouse:
            self.page.locator(selector).first.click()
        else:
            self.reach(selector)
            self.page.keyboard.press(key)

    def write(self, selector, text):
        """Type into a field, or choose the option that begins with `text`."""
        if not self.has_mouse:
            self.reach(selector)
            self.page.keyboard.type(text)
        elif selector.startswith("select"):
            self.page.select_option(selector, label=text)
        else:
            self.page.fill(selector, text)

    def download(self, selector, path):
        with self.page.expect_download() as download:
            self.use(selector)
        download.value.save_as(path)

    def sees(self, selector, text):
        expect(self.page.locator(selector).first).to_contain_text(text, timeout=PATIENT)

    def can_read_the_page(self):
        """Run axe in both themes and at every width, in one of the two journeys."""
        if self.has_mouse:
            assert_fits_and_is_readable(self.page, impacts=ANY)
            self.page.set_viewport_size({"width": 1440, "height": 900})


@pytest.fixture(params=["mouse", "keyboard"])
def user(request, demo, new_page):
    return User(new_page(), demo, has_mouse=request.param == "mouse")


@pytest.fixture
def without_faults(demo):
    """A seal waits for every older transaction, also a paused worker's."""
    with faults_suspended(demo):
        yield


def ask(demo, sql, *values):
    with psycopg.connect(demo.exports["FENCEWATCH_OWNER_DATABASE_URL"], autocommit=True) as owner:
        owner.execute("SET ROLE fencewatch_owner")
        return owner.execute(sql, values).fetchall()


def test_on_call_traces_a_rise_to_a_release_exports_one_workers_keys_and_hands_over(user, demo, tmp_path):
    page = user.page
    user.sign_in("otto")
    user.use(".main-nav a:text-is('Trends')")
    user.sees("main", "is generated for the demo")
    expect(page.locator("#find")).to_have_value("")
    user.can_read_the_page()

    release = f".markers li:has-text('Release {FAULTY_RELEASE}')"
    at = datetime.datetime.fromisoformat(page.locator(f"{release} time").first.get_attribute("datetime"))
    user.use("#as-table")
    user.sees(".trends table", f"Release {FAULTY_RELEASE}")
    rates = takeover_rates(page)
    before = [rate for since, rate in rates.items() if since < at - datetime.timedelta(hours=1)]
    assert max(before) < 5 < max(rate for since, rate in rates.items() if abs(since - at) < datetime.timedelta(hours=1))

    user.use("#as-charts")
    user.sees("#takeover_rate", "Takeover rate")
    user.use(f"{release} a")
    user.use("#chip-unknown")
    user.sees("#chip-unknown", "selected")
    user.use(f"#work .c-worker a:has-text('{incident.SLOW_WORKER}')")
    expect(page.locator("#id_worker")).to_have_value(incident.SLOW_WORKER, timeout=PATIENT)
    user.use("#chip-unknown")
    user.sees("#work .panel:has(tr.s-succeeded)", incident.JOB_TYPE)
    assert parse_qs(urlsplit(page.url).query).keys() == {"since", "until", "worker"}
    assert incident.PREFIX not in page.content()
    user.can_read_the_page()

    user.use("#list-tools :is(a, button):has-text('Export')")
    user.sees("h1", "Export the ids of")
    listed = int(re.search(r"\d+", page.inner_text("h1"))[0])
    user.write("#export-reason", "Ticket at the provider's support desk")
    user.download("main button.primary", tmp_path / "ids.xlsx")
    headings, *rows = CalamineWorkbook.from_path(tmp_path / "ids.xlsx").get_sheet_by_index(0).to_python()
    exported = {(row[headings.index("operation_id")], row[headings.index("idempotency_key")]) for row in rows}
    held = """SELECT w.operation_id, w.idempotency_key::text FROM fencewatch.work_item w
                JOIN fencewatch.tenant t USING (tenant_id) WHERE t.label IN ('Amber', 'Birch') AND EXISTS (
              SELECT FROM fencewatch.work_event e WHERE e.item_id = w.item_id AND e.worker = %s)"""
    assert exported == set(ask(demo, held, incident.SLOW_WORKER))
    assert len(exported) == listed > 100

    cause = f"table.causes tr:has-text('{incident.JOB_TYPE}'):has-text('Unknown')"
    note = f"Began with {FAULTY_RELEASE}. Mouse: {user.has_mouse}"
    user.use(".main-nav a:text-is('Overview')")
    user.use(f"{cause} a[data-row]")
    user.use("#hand-over summary")
    user.write("select#colleague", "omar")
    user.write("#note", note)
    user.use("button:text-is('Assign')")
    user.sees(f"{cause}:has(.taken)", "omar from you")
    user.sign_in("omar")
    user.sees(f"{cause}:has(.taken)", "You from otto")
    user.can_read_the_page()
    user.use(f"{cause}:has(.taken) a[data-row]")
    user.sees("#activity", note)
    user.can_read_the_page()


def takeover_rates(page):
    """The takeover rate in per cent by the start of each row's period, as the table of trends shows it."""
    rows = page.locator(".trends tbody tr").evaluate_all(
        """rows => rows.map(row => [new URL(row.querySelector('th a').href).searchParams.get('since'),
                                    row.querySelector('.c-takeover_rate').innerText])"""
    )
    found = {datetime.datetime.fromisoformat(since): re.search(r"[\d.]+", rate) for since, rate in rows}
    return {since: float(rate[0]) for since, rate in found.items() if rate}


def test_an_approver_reads_on_the_page_of_a_group_what_is_wrong(user):
    user.sign_in("petra")
    user.use(".main-nav a:text-is('Inbox')")
    user.use("a.group:has-text('Unsupported version 7'):has-text('ledger.post')")
    user.sees("#diagnosis .statement", "invalid")
    user.sees(".remedy", "set /version to 1")
    user.sees(".differences tr:has-text('/amount')", "integer")
    expect(user.page.locator("#act .primary")).to_have_text(re.compile("Reveal and replace|Check"))
    user.can_read_the_page()


@pytest.mark.usefixtures("without_faults")
def test_an_auditor_signs_off_last_month_and_verifies_its_bundle_offline(user, demo, tmp_path):
    name = "udo" if user.has_mouse else "ute"  # of all tenants, and of three
    started = "pg_postmaster_start_time() AT TIME ZONE 'UTC'"  # a month may have ended since
    ((month,),) = ask(demo, f"SELECT date_trunc('month', {started}) - interval '1 month'")
    user.sign_in(name)
    user.use(".main-nav a:text-is('Audit')")
    user.use(".tabs a:text-is('Reviews')")
    user.use(f"main table a:text-is('{month:%B %Y}')")
    user.use("#kind-reveals")
    user.sees("#entries-title", "Reveals")
    user.sees("#entries", "enerated")
    user.use("#entries input[type=checkbox]", key="Space")
    user.use("button:text-is('Fine')")
    user.sees("#entries tbody .c-marked", "Fine")
    user.can_read_the_page()
    user.use(f"button:text-is('Sign off {month:%B %Y}')")
    user.sees("#review-status", "Signed off")

    user.write("#bundle-reason", "The yearly audit")
    user.download("button:text-is('Download bundle')", tmp_path / "bundle.zip")
    shutil.copy(demo.folder / "audit.pub", tmp_path / "trusted.txt")
    checked = check(tmp_path, "bundle.zip")
    assert (checked.returncode, checked.stdout.split()[:2]) == (0, ["PROVED:", f"{month:%Y-%m}"]), checked.stdout

    entries = tmp_path / "unpacked" / "entries.jsonl"
    entries.write_bytes(entries.read_bytes().replace(b"refused", b"applied", 1))
    assert check(tmp_path, "unpacked").returncode == 1


def check(folder, name):
    """Run the bundle's own checker, with no database and no settings."""
    if name.endswith(".zip"):
        zipfile.ZipFile(folder / name).extractall(folder / "unpacked")
    arguments = [sys.executable, "-I", "unpacked/check_audit.py", name, "--keys", "trusted.txt"]
    return subprocess.run(arguments, cwd=folder, env={}, stdout=subprocess.PIPE, text=True, check=False)


def test_during_an_outage_the_first_cause_is_on_the_first_screen(demo, new_page):
    user = User(new_page(), demo, has_mouse=True)
    page, url = user.page, demo.exports["FENCEWATCH_URL"]
    user.sign_in("omar")
    page.goto(f"{url.rstrip('/')}/job-types/?type=voucher.send")
    user.use("#pauses input[name=tenant][value=all]")
    user.write("#pauses [name=reason]", "The gateway is moving")
    user.use("button:text-is('Pause voucher.send')")
    user.sees("[data-applied]", "Paused")
    outage = [sys.executable, "-m", "fencewatch.demo.outage"]  # as `make outage`
    subprocess.run(outage, env=demo.exports | {"FENCEWATCH_DEMO": "1"}, check=True, capture_output=True)

    def shows_late_maintenance():
        """The demo's processes go on reporting, so the reports are back-dated for each look."""
        ask(demo, "UPDATE fencewatch.task_run SET resumed_at = now() - interval '1 day' RETURNING 1")
        ask(
            demo,
            "UPDATE fencewatch.task_run SET seen_at = now() - interval '1 hour' WHERE task = 'archive' RETURNING 1",
        )
        page.goto(url)
        return "Some maintenance last ran" in page.inner_text("#status summary")

    for size in ({"width": 1440, "height": 900}, {"width": 390, "height": 844}):
        page.set_viewport_size(size)
        wait_until(shows_late_maintenance, what="maintenance was late")
        assert "voucher.send is paused" in page.text_content("#status")
        expect(page.locator(".causes tbody tr").first).to_be_in_viewport(ratio=1)
        expect(page.locator(".causes tr:has-text('payout.send'):has-text('Unknown')")).to_have_count(1)
