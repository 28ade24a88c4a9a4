"""The payloads of a job types file, on rows in Fencewatch's own table: their reveal, and the last check."""

import hashlib
from uuid import uuid4

import pytest
from django.test import override_settings

from fencewatch.dashboard.services import actions
from fencewatch.dashboard.services.caller import Caller
from fencewatch.workitems.features.foreign import job_types, runner
from fencewatch.workitems.features.project.pages_environment import of_pages
from fencewatch.workitems.maintenance.batch_task import carry_out
from tests.factories import batches
from tests.factories.actions import age_items, rule_out
from tests.factories.items import guard_off, row
from tests.factories.people import add_person, signed_in
from tests.factories.plain_worker import quarantined_by
from tests.factories.reveals import parts_of
from tests.factories.second_person import request_verb
from tests.fixtures.attach_folder import WHY, _form
from tests.fixtures.processes import wait_until

BODY, OTHER = b'{"cents": 5}', b'{"cents": 500}'
FILE = '[job_types.refund.payloads]\nurl = "${SYSTEM}/files/{payload_ref}"\n'
LOOKUP = '[job_types.refund.reconcile]\nurl = "${SYSTEM}/{tenant_id}/{operation_id}"\nheaders.token = "${PAY_TOKEN}"\n'


@pytest.fixture
def digest(foreign, superuser, tenants, system):
    digest = quarantined_by(foreign, tenants[0])
    with guard_off(superuser):
        statement = "UPDATE work_item SET payload_hash = %s, outcome_code = 'No such IBAN'"
        superuser.execute(statement, [hashlib.sha256(BODY).digest()])
    system.answers(200, BODY)
    return digest


@pytest.fixture
def approvers(tenants):
    return [add_person(name, tenants[0], role="approver") for name in ("pia", "pit")]


@pytest.fixture
def keeper(digest, read, superuser, monkeypatch):
    """A runner that has found the payload valid."""
    monkeypatch.setattr(runner, "POLL_SECONDS", 0.01)
    job_types.declare(declared := read(FILE))
    runner.assign()
    keeper, checked = runner.Runner(declared), "SELECT FROM payload_check WHERE ended_as = 'checked' AND reason IS NULL"
    wait_until(lambda: keeper.step() or superuser.execute(checked).rowcount, what="the check")
    monkeypatch.setattr(actions, "_pause", keeper.step)
    return keeper


def test_a_payload_is_shown_if_it_is_known_to_be_the_tenants(digest, approvers, read, file, system, monkeypatch):
    client = signed_in(approvers[0])

    def reveal(named=file):
        url, fields = _form(client.get(f"/work/{digest.hex()}/").text, "/reveal/")
        with override_settings(JOB_TYPES=str(named)):
            return parts_of(client.post(url, fields | {"reason": WHY}))

    monkeypatch.setenv("PAY_TOKEN", "secret")
    job_types.declare(read(FILE + LOOKUP))
    monkeypatch.delenv("PAY_TOKEN")
    runner.assign()
    assert reveal().items() >= {"operation_id": "op-1", "error": "No such IBAN", "payload": BODY.decode()}.items()
    assert "FENCEWATCH_JOB_TYPES" in reveal("")["payload"]
    for status, why in ((404, "missing"), (503, "HTTP 503"), (200, "may be another tenant's")):
        system.answers(status, OTHER)
        assert why in reveal()["payload"]
    declared = read(FILE.replace("files", "{tenant_id}"))
    assert "file has changed" in reveal()["payload"]
    job_types.declare(declared)
    assert reveal()["payload"].endswith(f"cannot be approved.{OTHER.decode()}")


def test_the_pages_get_no_variable_that_only_a_lookup_names(file):
    file.write_text(FILE + LOOKUP + 'headers.referer = "${FENCEWATCH_URL}"')
    kept = {"FENCEWATCH_JOB_TYPES": str(file), "FENCEWATCH_URL": "a", "SYSTEM": "b", "LANG": "C"}
    assert of_pages(kept | {"PAY_TOKEN": "c", "FENCEWATCH_OWNER_DATABASE_URL": "d"}) == kept


@pytest.mark.parametrize(("body", "because"), [(BODY, None), (OTHER, "payload_changed")])
def test_an_agreement_reads_the_payload_once_more(keeper, approvers, tenants, system, superuser, body, because):
    rule_out(superuser, approvers[0], tenants[0])
    request, caller = request_verb(approvers[0], "approve", tenants[0]), Caller(user_id=approvers[1].pk)
    for status, expected in ((503, "check_unanswered"), (200, because)):
        system.answers(status, body)
        assert actions.decide_request(caller, request, "agree", reason=WHY, token=uuid4()).because == expected
    assert row(tenants[0])["state"] == ("quarantined" if because else "queued")
    assert superuser.execute("SELECT FROM audit_entry WHERE verb = 'agree'").rowcount == 2


@pytest.mark.parametrize(("body", "state"), [(BODY, "queued"), (OTHER, "quarantined")])
def test_a_batch_reads_each_payload_once_more(keeper, digest, approvers, tenants, system, superuser, body, state):
    age_items(superuser, seconds=3600)
    batch = batches.preview(approvers[0], "approve", [digest])
    batches.start(approvers[0], batch, verdict="did_not_happen", evidence=WHY)
    assert batches.decide(approvers[1], "agree_to_batch", batch).outcome == "applied"
    system.answers(200, body)

    def has_had_its_turn():
        carry_out(seconds=0)
        keeper.step()
        return superuser.execute("SELECT FROM batch_item WHERE result NOT IN ('waiting', 'asking')").rowcount

    wait_until(has_had_its_turn, what="the batch")
    assert row(tenants[0])["state"] == state
