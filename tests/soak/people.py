"""
Two people who decide unknown items on the pages. They know only what the pages and the gateway's record tell them.

They stop no worker before a verdict. So they say "did not happen" about a call that a frozen worker has yet to make.
"""

import html
import re
from collections import Counter
from contextlib import suppress
from typing import Any

import httpx

from tests.factories.work_list import rows_on
from tests.soak.books import Identity
from tests.soak.clock import Clock
from tests.soak.installation import Site

REASON = "The record of the target says so"
AT_ONCE = 200  # items of one batch
DOUBLES = re.compile(r'data-double="open".*?</li>', re.DOTALL)


def _rows_of(page: str) -> list[tuple[str, str, str]]:
    """The value of the checkbox, the job type and the tenant of each row of the work list."""
    rows = [row for row in rows_on(page) if "pick" in row]
    return [
        (re.findall('value="([^"]+)"', row["pick"])[0], row["type"].partition(" <")[0], row["tenant"]) for row in rows
    ]


class Interrupted(Exception):
    """A page did not answer as usual. The person begins again."""


class Person:
    def __init__(self, site: Site, name: str) -> None:
        self.answers: Counter[int] = Counter()  # by HTTP status; 0 is no answer
        self._account = {"username": name, "password": site.passwords[name]}
        self._browser = httpx.Client(base_url=site.url, trust_env=False, verify=False, timeout=15)  # noqa: S501  # plain http

    def visit(self, path: str, form: dict[str, Any] | None = None) -> httpx.Response:
        try:
            answer = self._browser.request("POST" if form else "GET", path, data=form, follow_redirects=True)
        except httpx.TransportError:
            self.answers[0] += 1
            raise Interrupted from None
        self.answers[answer.status_code] += 1
        if answer.url.path == "/sign-in/" and path != "/sign-in/":
            self.visit("/sign-in/", _hidden(answer.text) | self._account)
            raise Interrupted
        if not answer.is_success:
            raise Interrupted
        return answer

    def press(self, page: httpx.Response, action: str, **given: Any) -> httpx.Response:
        """Send the form of this page whose address ends with `action`."""
        form = re.search(rf'<form [^>]*action="([^"]*/{action}/)"(.*?)</form>', page.text, re.DOTALL)
        if not form:
            raise Interrupted
        return self.visit(html.unescape(form[1]), _hidden(form[2]) | {"reason": REASON} | given)


class People:
    def __init__(self, site: Site, clock: Clock) -> None:
        self.ada, self.ben = Person(site, "ada"), Person(site, "ben")
        self._site, self._clock = site, clock
        self._revealed: dict[str, str] = {}

    def work(self) -> None:
        while True:
            for task in (self._decide_unknown_items, self._close_double_effects):
                with suppress(Interrupted):
                    task()
            self._clock.wait(1)

    def is_shown_twice(self, digest: str) -> bool:
        return 'data-double="' in self.ben.visit(f"/work/{digest}/").text

    def _close_double_effects(self) -> None:
        for item in re.findall(r'href="(/work/\w{64}/)"', "".join(DOUBLES.findall(self.ben.visit("/").text))):
            self.ben.press(self.ben.visit(item), "close-double")

    def _decide_unknown_items(self) -> None:
        page = self.ada.visit("/work/?state=unknown&order=oldest")
        rows, last = _rows_of(page.text), page
        while len(rows) < AT_ONCE and (onward := re.search(r'rel="next" href="([^"]+)"', last.text)):
            last = self.ada.visit(html.unescape(onward[1]))
            rows += _rows_of(last.text)
        if others := [tick for tick, job_type, _ in rows if job_type != "shop.d"]:
            with suppress(Interrupted):
                self._start(self._preview(page, "redrive", others))  # it asks the targets first
        texts = {tick: self._identity_of(tick[:64], tenant) for tick, _, tenant in rows if tick not in others}
        if texts:
            self._decide_texts(page, texts)

    def _decide_texts(self, page: httpx.Response, texts: dict[str, Identity]) -> None:
        texted, evidence = self._site.targets.texted(), "Searched the record of the gateway"
        missing = {tick: identity for tick, identity in texts.items() if identity not in texted}
        if sent := [tick for tick in texts if tick not in missing]:
            with suppress(Interrupted):
                self._start(self._preview(page, "verdict", sent), verdict="happened", evidence=evidence)
        if missing:
            preview = self._preview(page, "verdict", list(missing))
            # A verdict from an earlier look would overrule a late outcome that the preview shows.
            if self._site.targets.texted().isdisjoint(missing.values()):
                self._await_end(self._start(preview, verdict="did_not_happen", evidence=evidence))
                self._await_end(self._start(self._preview(page, "redrive", list(missing))))

    def _identity_of(self, digest: str, tenant_label: str) -> Identity:
        """Pages show no ids. Each one is revealed once, and then remembered."""
        for name, field in ((tenant_label, "tenant_id"), (digest, "operation_id")):
            if name not in self._revealed:
                page = self.ada.press(self.ada.visit(f"/work/{digest}/"), "reveal", field=field)
                if not (found := re.search(r'id="revealed">([^<]+)<', page.text)):
                    raise Interrupted
                self._revealed[name] = found[1]
        return self._revealed[tenant_label], self._revealed[digest]

    def _preview(self, page: httpx.Response, verb: str, ticks: list[str]) -> httpx.Response:
        return self.ada.press(page, "batches/new", verb=verb, item=ticks)

    def _start(self, preview: httpx.Response, **given: str) -> str:
        """Start a batch at full speed, with the second person if it needs one. Returns its address."""
        page = self.ada.press(preview, "start", first="50", speed="10000", **given)
        if "A second approver must agree now" in page.text:
            self.ben.press(self.ben.visit(page.url.path), "agree")
        return page.url.path

    def _await_end(self, batch: str) -> None:
        self._clock.within(5, lambda: f'action="{batch}pause/"' not in self.ada.visit(batch).text, pause=0.5)


def _hidden(form: str) -> dict[str, str]:
    fields = re.findall(r'<input type="hidden" name="(\w+)" value="([^"]*)">', form)
    return {name: html.unescape(value) for name, value in fields}
