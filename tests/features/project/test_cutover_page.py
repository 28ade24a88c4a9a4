"""The whole way of one Celery application: it pays twice, is watched, mended and drilled, and is cut over under load."""

import json
import shlex
import subprocess
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from fencewatch.demo import servers
from tests.factories.payment_provider import Provider
from tests.features.project.shop import Server, Shop, commands_of, make_shop
from tests.fixtures.brokers import Valkey
from tests.fixtures.processes import ROOT, WAIT_SECONDS, wait_until

pytestmark = [pytest.mark.long, pytest.mark.programs, pytest.mark.xdist_group("project")]

PAGE = ROOT / "docs/migrate/cutover.md"
(CUT_OVER,), (SWITCH_BACK,) = commands_of(PAGE)
CELERY_WORKER = "python -m celery --app shop worker --pool=threads --concurrency=20 --without-mingle"
APPLICATION = """
import os

from celery import Celery

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "shop.settings")
app = Celery("shop", broker=os.environ["SHOP_BROKER"], task_acks_late=True)
app.conf.broker_transport_options = {
    "visibility_timeout": int(os.environ.get("SHOP_PATIENCE", 3600)),
    "unacked_restore_interval": 0.1,
    "unacked_restore_throttle": 1,
}
app.autodiscover_tasks()
"""
TASKS = """
import time

import httpx
from celery import shared_task
from django.conf import settings


@shared_task
def refund(invoice_id, amount):
    httpx.post(f"{settings.PAYMENTS_URL}/refunds", json={"invoice": invoice_id}, verify=False, timeout=60)
    if amount == "large":
        time.sleep(5)  # longer than the broker waits at first
"""
OLD_CALLS = """
from billing.tasks import refund

for invoice in range(1, 10):
    print(refund.delay(invoice, "1.00" if invoice % 3 else "large").id, invoice)
"""
DRILL = """
from fencewatch import drill


@drill(refund, arguments={"invoice_id": 0, "amount": "1.00"})
def refunds(operation):
    return len(payments.client.get("/refunds", params={"key": operation.identity_key}).json())
"""
# Each invoice comes twice, the second time after about a second.
LOAD = """
import os
import time

import django
import shop

django.setup()
from billing.models import Invoice
from billing.refunds import pay_back

invoice = 100
while not os.path.exists("enough"):
    for number in (invoice, max(100, invoice - 50)):
        pay_back(Invoice(pk=number, amount=1))
    invoice += 1
    time.sleep(0.02)  # a steady load, with which the workers can keep up
"""


@pytest.fixture
def shop(server: Server, newest: Path, valkey: Valkey, bank: Provider, tmp_path: Path) -> Shop:
    """The shop with a Celery application, and with the files of the page."""
    made = make_shop(tmp_path / "shop", server=server, programs=newest)
    made.environment.update(SHOP_BROKER=valkey.url, SHOP_PAYMENTS_URL=bank.url)
    made.run("python", "manage.py", "migrate", "--verbosity", "0")
    made.set_up("fencewatch setup --admin-url postgresql://…")
    made.write_files(PAGE, payments=bank.url)
    jobs = (made.folder / "billing/jobs.py").read_text() + DRILL
    files = {"shop/__init__.py": APPLICATION, "billing/tasks.py": TASKS, "billing/jobs.py": jobs, "load.py": LOAD}
    for name, text in files.items():
        (made.folder / name).write_text(text)
    return made


@pytest.fixture
def calls(bank: Provider, monkeypatch: pytest.MonkeyPatch) -> list[tuple[str, int]]:
    """Each call that the provider got, also repeats: who made it, and for which invoice. Only the job sends a key."""
    got: list[tuple[str, int]] = []
    act = bank.act

    def note(key: str, body: Any) -> None:
        got.append(("job" if key else "task", json.loads(body)["invoice"]))
        act(key, body)

    monkeypatch.setattr(bank, "act", note)
    return got


def read(shop: Shop, statement: str) -> list[Any]:
    with shop.server.connect("shop") as connection:
        connection.execute("SET search_path = fencewatch")
        return [value for (value,) in connection.execute(statement.encode())]


def test_an_application_that_paid_twice_is_cut_over_and_back_and_forward_again(
    shop: Shop, valkey: Valkey, calls: list[tuple[str, int]], start: Callable[..., subprocess.Popen[bytes]]
) -> None:
    # The shadow names exactly the operations that the provider got more than once.
    start(shop, f"fencewatch shadow {valkey.url}")
    celery = start(shop, f"{CELERY_WORKER} -E", SHOP_PATIENCE="3")
    wait_until(lambda: "Watching 1 worker" in (shop.folder / "0.log").read_text(), what="the shadow sees the worker")
    invoices = dict(line.split() for line in shop.run("python", "-c", f"import shop{OLD_CALLS}").splitlines())
    wait_until(lambda: len(read(shop, "SELECT label FROM shadow_finding")) >= 3, what="the shadow has findings")
    named = {int(invoices[label]) for label in read(shop, "SELECT label FROM shadow_finding")}
    assert named == {invoice for (_, invoice), times in Counter(calls).items() if times > 1} == {3, 6, 9}

    # Celery gets the setting that the shadow names, and the application enqueues the job.
    servers.end(celery, seconds=WAIT_SECONDS)
    celery = start(shop, f"{CELERY_WORKER} -E")
    shop.run("fencewatch", "sync_job_types")
    start(shop, "fencewatch worker")
    load = start(shop, "python load.py")

    def more_by(who: str) -> None:
        before = len(calls)
        wait_until(lambda: sum(by == who for by, _ in calls[before:]) > 300, what=f"the {who} pays", process=load)

    more_by("task")
    assert "The shadow has not been clean" in shop.run(*shlex.split(CUT_OVER), status=1)
    read(shop, "UPDATE shadow_period SET began_at = began_at - interval '8 days' RETURNING 1")
    read(
        shop,
        "UPDATE shadow_task SET watched_since = watched_since - interval '8 days',"
        " last_finding_at = last_finding_at - interval '8 days' RETURNING 1",
    )
    assert "The drill has not passed" in shop.run(*shlex.split(CUT_OVER), status=1)
    shop.run("fencewatch", "drill", "billing.refund", "--place", "staging", "--yes")

    for command, who in ((CUT_OVER, "job"), (SWITCH_BACK, "task"), (CUT_OVER, "job")):
        shop.run(*shlex.split(command))
        more_by(who)
    (shop.folder / "enough").touch()
    assert load.wait(WAIT_SECONDS) == 0
    wait_until(lambda: read(shop, "SELECT DISTINCT state FROM work_item") == ["succeeded"], what="all items are done")
    servers.end(celery, seconds=WAIT_SECONDS)
    (enqueued,) = read(shop, "SELECT count(*) FROM work_item")
    assert sorted(invoice for _, invoice in calls if invoice >= 100) == list(range(100, 100 + enqueued))
    print(f"{enqueued:,} operations, each paid once")
