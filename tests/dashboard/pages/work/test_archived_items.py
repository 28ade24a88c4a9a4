"""Pages find, list, show and prove an item in the archive as they did in the work table."""

import json
import re
from io import StringIO
from typing import Any

import pytest
from django.core.management import call_command

from fencewatch.dashboard.people import tokens
from fencewatch.workitems import protocol
from fencewatch.workitems.features.audit import seals
from fencewatch.workitems.identifiers import show
from fencewatch.workitems.operations.rotation import redigest, rotate_tenant_key
from fencewatch.workitems.protocol import Claim
from fencewatch.workitems.states import State
from tests.factories.actions import act_on, reconcile_with
from tests.factories.archive import archive_items, archive_round, make_ready
from tests.factories.items import add_job_type, claim_one, make_item
from tests.factories.page_forms import form_on, press, text
from tests.factories.people import add_person, signed_in

MOVED = "It moved to the archive"


@pytest.fixture
def operator(tenants: tuple[str, str]) -> Any:
    add_job_type(settle_seconds=0)
    return add_person("ada", tenants[0])


@pytest.fixture
def paid(operator: Any, tenants: tuple[str, str]) -> Claim:
    """An item that succeeded after a doubt."""
    claim = make_item(State.UNKNOWN, tenants[0])
    protocol.refer(claim, reference="re_1")
    reconcile_with(operator, claim, "happened")
    return claim


def address(claim: Claim) -> str:
    return f"/work/{claim.op_digest.hex()}/"


def test_its_page_has_all_that_it_had_and_says_where_it_is(operator: Any, paid: Claim, superuser: Any) -> None:
    def words(page: str) -> set[str]:
        page = re.sub(r"Unavailable actions.*?Claims", "", page)  # they have another reason now
        return set(re.findall(r"[A-Za-z][\w-]{3,}", page)) - {"just"}  # of "just now"

    client = signed_in(operator)
    make_ready(superuser)
    before = text(client.get(address(paid)))
    archive_round(superuser)
    after = text(client.get(address(paid)))
    assert (MOVED in before, MOVED in after) == (False, True)
    assert words(before) - words(after) == set()
    assert "re_1" in text(press(client, paid.op_digest.hex(), "reveal", field="provider_reference", reason="the desk"))


def test_searches_lists_and_old_links_lead_to_it_within_its_tenant(
    operator: Any, paid: Claim, tenants: tuple[str, str], superuser: Any
) -> None:
    client = signed_in(operator)
    foreign = make_item(State.SUCCEEDED, tenants[1])
    assert archive_items(superuser) == 2
    for asked in ("op-1", paid.op_digest.hex(), show(paid.op_digest)):
        assert address(paid) in client.post("/work/find/", {"q": asked}, follow=True).text
    listed = client.get("/work/?state=succeeded&hours=720").text
    assert (address(paid) in listed, address(foreign) in listed) == (True, False)
    assert client.get(address(foreign)).status_code == 404
    rotate_tenant_key(tenant_id=tenants[0])
    assert list(redigest(tenant_id=tenants[0]))
    assert MOVED in text(client.get(address(paid), follow=True))


def test_its_audit_entries_lead_to_it_and_have_their_proof(paid: Claim, superuser: Any) -> None:
    auditor = signed_in(add_person("udo", paid.tenant_id, role="auditor"))
    archive_items(superuser)
    seals.seal()
    (entry,) = superuser.execute("SELECT min(entry_id) FROM audit_entry WHERE verb = 'reconcile'").fetchone()
    assert address(paid) in auditor.get(f"/audit/{entry}/").text
    assert paid.op_digest.hex() in auditor.get(f"/audit/{entry}/proof/").text
    assert MOVED in text(auditor.get(address(paid)))


@pytest.mark.usefixtures("operator")
def test_a_replaced_item_and_its_replacement_link_to_each_other(tenants: tuple[str, str], superuser: Any) -> None:
    paula = add_person("paula", tenants[0], role="approver")
    client = signed_in(paula)
    old = make_item(State.FAILED_TERMINAL, tenants[0])
    stale = form_on(client.get(address(old)).text, "replace")
    act_on(paula, "replace", old)
    new = claim_one()
    protocol.complete(new, outcome_code="done")
    assert archive_items(superuser) == 2
    assert address(new) in client.get(address(old)).text
    assert address(old) in client.get(address(new)).text
    again = press(client, old.op_digest.hex(), "replace", stale, payload='{"version": 1}', reason="once more")
    assert again.status_code == 409


def test_the_command_line_shows_it_too(
    operator: Any, paid: Claim, superuser: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("FENCEWATCH_TOKEN", tokens.make(user=operator, label="test", days=1))
    archive_items(superuser)
    out = StringIO()
    call_command("work", "show", paid.op_digest.hex(), "--json", stdout=out)
    shown = json.loads(out.getvalue())
    assert (shown["state"], shown["offers"]["redrive"]["because"]) == ("succeeded", "archived")
