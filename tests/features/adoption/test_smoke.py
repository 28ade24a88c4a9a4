"""Reconcile, redrive and approve through gunicorn, on an adopted table that a worker with plain SQL fills."""

import re
from contextlib import ExitStack
from html import unescape

import httpx
import psycopg
import pytest

from fencewatch.demo import servers
from tests.factories.actions import EVIDENCE, WHY
from tests.factories.guide_reader import passwords_in
from tests.factories.items import guard_off
from tests.factories.plain_shop import shop_on
from tests.factories.plain_worker import CLAIM, COMPLETE, QUARANTINE, SWEEP, claimed_by
from tests.fixtures.processes import WAIT_SECONDS, wait_until
from tests.fixtures.warm import start_python

pytestmark = [pytest.mark.programs, pytest.mark.xdist_group("adoption smoke")]

TENANT = "acme"


@pytest.fixture(scope="module")
def shop(server, tmp_path_factory):
    with shop_on(server, tmp_path_factory.mktemp("shop")) as made:
        made.as_app("DELETE FROM work_item WHERE state <> 'succeeded'")
        made.superuser.execute("SET search_path = fencewatch, public")
        yield made


@pytest.fixture(scope="module")
def users(shop):
    """Signed-in HTTP clients of the two users that `fencewatch adopt` creates."""
    passwords = passwords_in(shop.adopt("--person", "ada", "--person", "ben"))
    address, log = f"127.0.0.1:{servers.free_port()}", shop.folder / "web.log"
    url = f"http://{address}"
    environment = shop.environment(FENCEWATCH_BIND=address, FENCEWATCH_URL=url, FENCEWATCH_WEB_PROCESSES="1")
    with ExitStack() as stack:
        web = start_python(["-m", "fencewatch", "web"], environment=environment, log=log, folder=shop.folder)
        stack.callback(servers.end, web)
        wait_until(lambda: servers.answers_http(url), what=f"the pages answer (see {log})", process=web)
        clients = []
        for name, password in passwords.items():
            clients.append(stack.enter_context(httpx.Client(base_url=url, timeout=WAIT_SECONDS)))
            form = hidden_fields(clients[-1].get("/sign-in/").text) | {"username": name, "password": password}
            assert clients[-1].post("/sign-in/", data=form).is_redirect
        yield clients


@pytest.fixture
def worker(shop, users):
    with psycopg.connect(shop.url("app"), autocommit=True) as connection:
        yield connection


def hidden_fields(html):
    return {name: unescape(text) for name, text in re.findall(r'type="hidden" name="(\w+)" value="([^"]*)"', html)}


def submit(user, page, action, **typed):
    """Fill in and send the form that this page offers for an action."""
    form = re.search(rf'action="({page}{action}/)"(.*?)</form>', user.get(page).text, re.DOTALL)
    assert form, f"{page} does not offer {action}"
    response = user.post(form[1], data=hidden_fields(form[2]) | {"reason": WHY} | typed)
    assert response.status_code == 303, response.text


def page_of(shop, operation):
    ((digest,),) = shop.ask(f"SELECT op_digest FROM work_item WHERE operation_id = '{operation}'")
    return f"/work/{digest.hex()}/"


def state_of(shop, operation):
    ((state,),) = shop.as_app("SELECT state FROM work_item WHERE operation_id = %s", operation)
    return state


def audited(shop, operation, action):
    """From the audit log: who applied this action, and on whose request."""
    return shop.ask(
        "SELECT a.username, b.username FROM audit_entry e JOIN work_item USING (op_digest)"
        " JOIN auth_user a ON a.id = e.actor LEFT JOIN auth_user b ON b.id = e.second_person"
        f" WHERE operation_id = '{operation}' AND e.verb = '{action}' AND e.outcome = 'applied'"
    )


def make_unknown(shop, worker, operation):
    """Let a worker vanish during its last attempt, an hour ago. Returns its claim."""
    claim = claimed_by(worker, TENANT, operation)
    change = "UPDATE work_item SET {} = now() - interval '1 hour', max_attempts = 1 WHERE operation_id = %s"
    with guard_off(shop.superuser):
        shop.superuser.execute(change.format("lease_expires_at"), [operation])
    worker.execute(SWEEP)
    with guard_off(shop.superuser):
        shop.superuser.execute(change.format("updated_at"), [operation])
    assert state_of(shop, operation) == "unknown"
    return claim


def assert_only_a_new_claim_completes(shop, worker, stale):
    tenant, operation, fence, *_ = worker.execute(CLAIM, stale).fetchone()
    assert (tenant, operation) == (stale["tenant"], stale["operation"])
    assert worker.execute(COMPLETE, stale).rowcount == 0
    assert worker.execute(COMPLETE, stale | {"fence": fence}).rowcount == 1
    assert state_of(shop, operation) == "succeeded"


@pytest.mark.extended
def test_a_reconciled_item_succeeds_and_is_not_claimed_again(shop, worker, users):
    ada, _ = users
    stale = make_unknown(shop, worker, "invoice-paid")
    page, listed = page_of(shop, "invoice-paid"), ada.get("/work/?state=unknown").text
    assert page in listed
    assert "invoice-paid" not in listed

    submit(ada, page, "verdict", verdict="happened", evidence=EVIDENCE)

    assert state_of(shop, "invoice-paid") == "succeeded"
    assert worker.execute(CLAIM, stale).fetchall() == []
    assert audited(shop, "invoice-paid", "verdict") == [("ada", None)]


@pytest.mark.extended
def test_a_redriven_item_keeps_its_identity_and_fences_out_the_old_claim(shop, worker, users):
    ada, ben = users
    stale = make_unknown(shop, worker, "invoice-unpaid")
    page = page_of(shop, "invoice-unpaid")

    submit(ada, page, "verdict", verdict="did_not_happen", evidence=EVIDENCE)
    submit(ada, page, "request/redrive")
    assert state_of(shop, "invoice-unpaid") == "unknown"
    submit(ben, "/requests/", "agree")

    assert_only_a_new_claim_completes(shop, worker, stale)
    assert audited(shop, "invoice-unpaid", "redrive") == [("ben", "ada")]


@pytest.mark.extended
def test_an_approved_payload_runs_again(shop, worker, users):
    ada, ben = users
    stale = claimed_by(worker, TENANT, "invoice-odd")
    worker.execute(QUARANTINE, stale)

    with guard_off(shop.superuser):
        shop.superuser.execute(
            "UPDATE work_item SET updated_at = now() - interval '1 hour' WHERE state = 'quarantined'"
        )
    submit(ada, page_of(shop, "invoice-odd"), "verdict", verdict="did_not_happen+approve")
    assert state_of(shop, "invoice-odd") == "quarantined"
    submit(ben, "/requests/", "agree")

    assert_only_a_new_claim_completes(shop, worker, stale)
    assert audited(shop, "invoice-odd", "approve") == [("ben", "ada")]
