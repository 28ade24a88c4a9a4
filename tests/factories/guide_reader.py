"""A member of the Node.js team who follows a guide: they type its commands, and use its pages in a browser."""

import re
from dataclasses import dataclass

from playwright.sync_api import Locator, Page, expect

from fencewatch.demo import servers
from tests.factories.node_team import Program, Team
from tests.fixtures.processes import WAIT_SECONDS, wait_until
from tests.fixtures.stripe_mock import SECRET_KEY

WAIT_MS = WAIT_SECONDS * 1000


def blocks(guide: str, language: str) -> list[str]:
    return re.findall(rf"^```{language}\n(.*?)^```", guide, re.MULTILINE | re.DOTALL)


def typed(command: str, team: Team) -> str:
    """The command with the team's addresses and passwords."""
    command = re.sub(r"postgresql://(\w+):PASSWORD@127\.0\.0\.1:5432/shop", lambda found: team.urls[found[1]], command)
    return command.replace("SECRET_KEY", SECRET_KEY)


def save_file(guide: str, team: Team, *, more: str = "") -> None:
    """Write the guide's TOML file and `more`, with the mock's address. No other address may be left in it."""
    ((name, text),) = re.findall(r"`([\w-]+\.toml)`:\n\n```toml\n(.*?)^```", guide, re.MULTILINE | re.DOTALL)
    text = (text + more).replace("https://api.stripe.com", team.stripe.url)
    assert set(re.findall(r"\w+://[^/]*", text)) == {team.stripe.url}
    (team.folder / name).write_text(text)


def serve(command: str, team: Team) -> tuple[Program, str]:
    """Start a command that serves pages, on a free port. Returns it and the address that it has printed."""
    port = servers.free_port()
    url = f"http://127.0.0.1:{port}"
    command, has_port = re.subn(r"--port \d+", f"--port {port}", typed(command, team))
    variables = {} if has_port else {"FENCEWATCH_BIND": f"127.0.0.1:{port}", "FENCEWATCH_URL": url}
    program = team.start(command, **variables)
    program.wait_for(url)
    wait_until(lambda: servers.answers_http(url), what=f"the pages answer (see {program.log})", process=program.process)
    return program, url


def passwords_in(said: str) -> dict[str, str]:
    return dict(re.findall(r"[Ss]ign in as (\S+) with the password ([\w-]+)", said))


@dataclass(frozen=True, kw_only=True)
class Person:
    """Somebody with a browser of their own. They choose actions by the names that the guide uses."""

    page: Page
    url: str
    guide: str

    def sign_in(self, name: str, password: str) -> None:
        self.page.set_default_timeout(WAIT_MS)
        self.page.goto(self.url)
        self.page.fill("input[name=username]", name)
        self.page.fill("input[name=password]", password)
        self.page.click("button:has-text('Sign in')")
        self.page.wait_for_selector("#overview")

    def find(self, operation_id: str) -> Locator:
        """Search for an item. Returns its page."""
        self.page.goto(self.url)
        self.page.fill("#find", operation_id)
        self.page.press("#find", "Enter")
        self.page.wait_for_selector("#item")
        return self.page.locator("main")

    def offer(self, name: str) -> Locator:
        assert f"**{name}**" in self.guide
        return self.page.locator(f"details.verb:has(> summary > strong:text-is('{name}'))")

    def choose(self, name: str, *, option: str = "", evidence: str = "") -> Locator:
        """Fill in the form of an action on the open item, and send it. Returns the page that follows."""
        form = self.offer(name)
        form.locator("> summary").click()
        if option:
            form.get_by_role("radio", name=re.compile(rf"^{option}\.")).check()
        return self._send(form, evidence)

    def agree(self) -> Locator:
        """Agree to the one request that waits."""
        self.page.goto(self.url)
        self.page.click("nav a:has-text('Requests')")
        form = self.page.locator("details.verb:has(form[action$='/agree/'])")
        form.locator("> summary").click()
        return self._send(form)

    def _send(self, form: Locator, text: str = "") -> Locator:
        form.locator("[name=reason]").fill(text or "as the guide says")
        with self.page.expect_navigation():
            form.locator("button[type=submit]").click()
        return self.page.locator("main")


def shows(where: Locator, text: str) -> None:
    """Wait for a text, which may come with a later poll."""
    expect(where).to_contain_text(text, timeout=WAIT_MS)


def run_again(team: Team, charge: str, first: Person, second: Person) -> None:
    expect(first.page.locator("#obstacles")).to_contain_text("frozen")
    first.choose("Run again")
    assert (team.state(charge), team.effects(charge)) == ("unknown", 0)
    second.agree()
    team.wait_for(charge, "succeeded")
