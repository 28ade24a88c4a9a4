"""The page `docs/start/your-project.md`, followed word by word by a shop: from the wheel to refunds that nothing doubles."""

import hmac
import json
import os
import re
import signal
import subprocess
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import httpx
import pytest

from fencewatch.demo import servers
from fencewatch.workitems.features.readiness.controls import CHECKS
from tests.factories.items import let_leases_run_out
from tests.factories.lossy_proxy import Exchange, Fate, LossyProxy
from tests.features.project.shop import YOUR_PROJECT, Server, Shop, commands_of, make_shop
from tests.fixtures.processes import WAIT_SECONDS, wait_until
from tests.fixtures.stripe_mock import StripeMock

pytestmark = [
    pytest.mark.programs,
    pytest.mark.xdist_group("project"),  # one runner, because the environments take seconds to make
]

(_, SET_UP), (WORKER, WEB) = commands_of(YOUR_PROJECT)  # tests/deploy runs the command that installs
WEBHOOK = """
from billing.webhooks import refund_updated

urlpatterns.append(path("stripe", refund_updated))
"""
EACH_DUTY = """
from fencewatch.workitems.features.project import environment_file, host

environment_file.load(process="worker")
host.join("shop.settings")

from fencewatch.workitems.jobs import registry
from fencewatch.workitems.maintenance.periodic_tasks import tasks_of

registry.load(host.job_modules())
for task in tasks_of("worker"):
    task.load()()
"""


@pytest.fixture
def charges(stripe_mock: StripeMock) -> list[str]:
    """Each has room for a second refund of its invoice."""
    return [stripe_mock.charge() for _ in range(3)]


@pytest.fixture(params=["oldest", *(pytest.param(name, marks=pytest.mark.long) for name in ("newest", "lowest"))])
def shop(request: pytest.FixtureRequest, server: Server, charges: list[str], tmp_path: Path) -> Shop:
    """The shop before it knows of Fencewatch, on each Django. It has three paid invoices."""
    made = make_shop(tmp_path / "shop", server=server, programs=request.getfixturevalue(request.param))
    made.run("python", "manage.py", "migrate", "--verbosity", "0")
    with server.connect("shop") as connection:
        connection.execute("INSERT INTO tenant (name) VALUES ('somebody')")
        connection.execute(
            "INSERT INTO billing_invoice (tenant_id, amount, status, charge) SELECT t.id, 1250, 'paid', charge"
            " FROM tenant t, unnest(%s::text[]) charge",
            [charges],
        )
    return made


@pytest.mark.every_commit
def test_nothing_can_double_a_refund(
    shop: Shop,
    charges: list[str],
    stripe_mock: StripeMock,
    stripe_proxy: LossyProxy,
    newest: Path,
    start: Callable[..., subprocess.Popen[bytes]],
) -> None:
    said = shop.set_up(SET_UP)
    shop.write_files(YOUR_PROJECT, payments=stripe_proxy.url)
    with (shop.folder / "shop/urls.py").open("a") as urls:
        urls.write(WEBHOOK)
    site = servers.free_port()
    start(shop, f"python manage.py runserver --noreload {site}")

    # A double click.
    def click(invoice: int) -> str:
        answer = httpx.get(f"http://127.0.0.1:{site}/invoices/{invoice}/refund", timeout=WAIT_SECONDS)
        return str(answer.json()["refund"])

    wait_until(lambda: servers.port_is_taken(site), what="the shop answers")
    with ThreadPoolExecutor() as browser:
        assert sorted(browser.map(click, [1, 1])) == ["enqueued", "replay"]

    # The worker is killed while Stripe pays.
    killed = threading.Event()

    def kill(call: Exchange) -> None:
        if not killed.is_set():
            os.killpg(worker.pid, signal.SIGKILL)
            killed.set()

    stripe_proxy.meanwhile = kill
    worker = start(shop, WORKER)
    assert killed.wait(WAIT_SECONDS)
    worker.wait()
    with shop.server.connect("shop") as connection:
        connection.execute("SET search_path = fencewatch")
        let_leases_run_out(connection)
        worker = start(shop, WORKER)
        wait_until(lambda: states(connection) == {"succeeded": 2}, what="the first refund is done")

        # The answer to the second refund is lost.
        stripe_proxy.plan.append(Fate.REPLY_LOST)
        assert click(2) == "enqueued"
        wait_until(lambda: stripe_mock.refunds(charges[1]), what="Stripe has paid")

        # The third one is pending, until the webhook comes.
        stripe_proxy.meanwhile = lambda exchange: keep_pending(exchange, charge=charges[2])
        assert click(3) == "enqueued"
        pending = "SELECT FROM work_item WHERE state = 'queued' AND outcome_code = 'pending'"
        wait_until(lambda: connection.execute(pending).rowcount, what="the third refund is pending")
        assert connection.execute("SELECT status FROM public.billing_invoice WHERE id = 3").fetchone() == ("refunding",)
        (refund,) = stripe_mock.refunds(charges[2])
        assert tell(site, refund, signed_by="somebody else").status_code == 400
        assert tell(site, refund).json() == {"outcome": "applied", "state": "succeeded"}
        assert tell(site, refund).json() == {"outcome": "replay", "state": "succeeded"}

        wait_until(lambda: states(connection) == {"succeeded": 6}, what="all refunds are done")
        refunded = connection.execute("SELECT count(*) FROM public.billing_invoice WHERE status = 'refunded'")
        assert refunded.fetchone() == (3,)
    assert [[one["amount"] for one in stripe_mock.refunds(charge)] for charge in charges] == [[1250]] * 3
    assert len(stripe_proxy.calls) == 5

    # A worker can do each of its duties inside the project, which has neither our models nor the packages of the pages.
    servers.end(worker, seconds=20)
    with shop.server.connect("shop") as connection:
        connection.execute("TRUNCATE fencewatch.control_check, fencewatch.check_round")
        assert "ended early" not in shop.run("python", "-c", EACH_DUTY)
        checked = connection.execute("DELETE FROM fencewatch.control_check WHERE passed RETURNING code")
        assert {code for (code,) in checked} == set(CHECKS)

    # So can the command. Without a drill and statements, it is still a no-go.
    (board,) = json.loads(shop.run("fencewatch", "readiness", "--json", "billing.refund_invoice", status=1))
    evidence = [one for control in board["controls"] for one in control["evidence"]]
    assert {one["code"] for one in evidence if one["standing"] == "holds"} == set(CHECKS), evidence

    # Django's checks have nothing to say about the page's jobs.
    app = 'from shop.settings import *\n\nINSTALLED_APPS += ["fencewatch"]\n'
    (shop.folder / "shop/with_app.py").write_text(app)
    assert "no issues" in shop.run("python", "manage.py", "check", "--settings", "shop.with_app")

    # The page shows it. Its environment is the same for both, so one look is enough.
    if "oldest" not in str(shop.environment["PATH"]):
        return
    pages = servers.free_port()
    web = {"FENCEWATCH_BIND": f"127.0.0.1:{pages}", "PATH": f"{newest}:/usr/bin:/bin"}
    start(shop, WEB, **web)
    wait_until(lambda: servers.port_is_taken(pages), what="the pages answer")
    assert seen_by_the_first_person(f"http://127.0.0.1:{pages}", said).count("billing.pay_back") >= 2


def keep_pending(exchange: Exchange, *, charge: str) -> None:
    """The mock finishes each refund at once, so its replies about this charge are changed on their way."""
    if charge.encode() in exchange.reply:
        exchange.reply = json.dumps({**json.loads(exchange.reply), "status": "pending"}).encode()


def tell(site: int, refund: dict[str, Any], *, signed_by: str = "whsec_shop") -> httpx.Response:
    """Send the shop a signed webhook about this refund."""
    event = json.dumps({"type": "refund.updated", "data": {"object": refund}})
    signature = hmac.new(signed_by.encode(), f"1.{event}".encode(), "sha256").hexdigest()
    headers = {"Stripe-Signature": f"t=1,v1={signature}"}
    return httpx.post(f"http://127.0.0.1:{site}/stripe", content=event, headers=headers, timeout=WAIT_SECONDS)


def states(connection: Any) -> dict[str, int]:
    return dict(connection.execute("SELECT state, count(*) FROM work_item GROUP BY state").fetchall())


def seen_by_the_first_person(url: str, said: str) -> str:
    """The list of finished work, after signing in with what `fencewatch setup` has printed."""
    signed = re.search(r"Sign in as (\S+) with the password (\S+)\. ", said)
    assert signed, said
    with httpx.Client(base_url=url, follow_redirects=True, timeout=WAIT_SECONDS) as browser:
        form = browser.get("/sign-in/").text
        token = re.search(r'name="csrfmiddlewaretoken" value="(\w+)"', form)
        assert token
        data = {"csrfmiddlewaretoken": token[1], "username": signed[1], "password": signed[2]}
        browser.post("/sign-in/", data=data, headers={"Referer": url})
        return browser.get("/work/?state=succeeded").text
