"""Subcommands, flags and JSON keys of format 1."""

import json
from contextlib import suppress
from io import StringIO
from pathlib import Path
from typing import Any

import pytest
from django.core.management import call_command

from fencewatch import compat
from fencewatch.compat import OldSpellingWarning, variables
from fencewatch.dashboard.people import tokens
from fencewatch.workitems.features.messages.http.producers import add_producer
from fencewatch.workitems.tenancy import add_membership
from tests.compat.format_1 import shell
from tests.factories.actions import check_payload_now, reconcile_with
from tests.factories.items import JOB_TYPE, add_job_type, claim_one, enqueue, guard_off, parked, quarantine, row
from tests.factories.people import add_person
from tests.fixtures.processes import ROOT

pytestmark = pytest.mark.filterwarnings("ignore::fencewatch.compat.OldSpellingWarning")
NORTH = "tenant-north"


def printed(*words: object) -> str:
    output = StringIO()
    with suppress(SystemExit):
        call_command(*map(str, words), stdout=output)
    return output.getvalue()


def work(*words: object) -> Any:
    return json.loads(printed("work", *words, "--json"))


@pytest.fixture
def ada(database: Any, monkeypatch: pytest.MonkeyPatch) -> Any:
    person = add_person("ada", NORTH)
    add_membership(user_id=person.pk, tenant_id=NORTH, role="approver")
    monkeypatch.setenv("FENCEWATCH_TOKEN", tokens.make(user=person, label="", days=1))
    monkeypatch.setattr(compat, "_warned", set())
    return person


def test_ask_sends_a_request_and_json_has_the_old_keys_beside_the_new(ada: Any) -> None:
    add_job_type(second_person=["approve"])
    digest = quarantine(NORTH, "op-1").op_digest
    check_payload_now(ada, digest, NORTH)
    with pytest.warns(OldSpellingWarning, match="--ask is an old spelling. Use --request.") as warned:
        answers = [
            work("approve", digest.hex(), "--fence", row(NORTH)["fence"], "--reason", "it is right", "--ask")
            for _ in "12"
        ]
    spellings = [one for one in warned if one.category is OldSpellingWarning]  # collected garbage may warn too
    assert (answers[0]["outcome"], len(spellings)) == ("applied", 1)
    item, (request,) = work("show", digest.hex()), work("requests")["requests"]
    assert (item["state"], item["honest_claim"]) == ("quarantined", item["duplicate_risk"])
    assert (item["payload"]["stands"], item["payload"]["status"]) == ("looked", "checked")
    assert item["payload"]["counts_until"] == item["payload"]["valid_until"] is not None
    assert (request["barred"], request["refusal"], request["rests_on"]) == ("own_request", "own_request", None)
    assert item["requests"] == [request | {"stands": "waits", "status": "waits"}]


def test_a_run_has_the_old_keys_and_its_evidence_has_none(ada: Any) -> None:
    claim = parked(NORTH)
    reconcile_with(ada, claim, "did_not_happen", evidence={"status": 404})
    (run,) = work("show", claim.op_digest.hex())["runs"]
    assert (run["stands"], run["counts_until"], run["evidence"]) == ("answered", run["valid_until"], {"status": 404})


@pytest.mark.parametrize("verb", ["check", "approve", "reject", "replace"])
def test_an_old_value_of_state_gets_the_answer_of_the_database(ada: Any, verb: str, tmp_path: Path) -> None:
    add_job_type()
    claim = quarantine(NORTH, "op-1")
    (tmp_path / "payload").write_text("{}")
    more = ["queued", "--payload", tmp_path / "payload"] if verb == "replace" else ["failed_terminal"]
    answer = work(verb, claim.op_digest.hex(), "--fence", claim.fence, "--reason", "a mistake", "--state", *more)
    assert (answer["outcome"], row(NORTH)["state"]) == ("changed", "quarantined")


def test_a_condition_has_its_old_name_for_a_caller_with_the_old_variable(
    ada: Any, superuser: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    add_job_type()
    enqueue(NORTH)
    claim_one()
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET progress_at = progress_at - interval '1 hour'")
    assert work("list")["items"][0]["condition"] == "without_progress"
    monkeypatch.setattr(variables, "used", {"DATABASE_URL"})
    assert work("list")["items"][0]["condition"] == "lying"


def test_a_producer_has_the_old_key(database: Any) -> None:
    add_job_type()
    add_producer(tenant_id=NORTH, job_type=JOB_TYPE, label="checkout", days=1, reason="it is new")
    assert [(one["stands"], one["status"]) for one in json.loads(printed("producer", "list", "--json"))] == [
        ("good", "good")
    ]


def test_worker_takes_the_subcommands_of_worker_scope(database: Any) -> None:
    role = ("fencewatch_keeper", "--tenant", NORTH, "--reason", "a trial")
    assert printed("worker", "allow", *role).startswith("done\n")
    assert "fencewatch_keeper  tn_" in printed("worker", "list")
    assert printed("worker", "withdraw", *role).startswith("done\n")
    assert "fencewatch_keeper" not in printed("worker_scope", "list")


@pytest.mark.long
def test_lay_installs_what_is_missing(superuser: Any) -> None:
    superuser.execute("ALTER TABLE work_item DISABLE TRIGGER USER")
    assert "no differences" in printed("drift", "--lay")


@pytest.mark.programs
def test_the_old_checker_runs_without_any_package(tmp_path: Path) -> None:
    (tmp_path / "proof.json").write_text("{}")
    done = shell(f"python -S -I {ROOT}/deploy/check_audit.py proof.json --without-signature", {}, folder=tmp_path)
    new = shell(
        f"python -S -I {ROOT}/workitems/audit/check_audit.py proof.json --without-signature", {}, folder=tmp_path
    )
    assert (done.returncode, done.stdout) == (new.returncode, new.stdout)
    assert done.stdout.startswith(("DOES NOT FIT", "not checked"))
    assert "Use workitems/audit/check_audit.py" in done.stderr
