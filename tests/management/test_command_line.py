"""The verbs on the command line call the same functions as the pages, and have exit codes for scripts."""

import io
import json
import os
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any
from uuid import uuid4

import pytest
from django.core.management import call_command
from django.core.management.base import CommandError
from django.db import OperationalError, connections, transaction
from django.utils import timezone

from fencewatch.dashboard.people import tokens
from fencewatch.workitems import protocol
from fencewatch.workitems.db.tenancy import add_membership, remove_membership
from fencewatch.workitems.management import command_line
from fencewatch.workitems.protocol import Claim
from fencewatch.workitems.states import State
from tests.factories.actions import EVIDENCE, answer_check, answer_waiting_run, audit_entries
from tests.factories.items import HASH, add_job_type, claim_one, enqueue, make_item, row
from tests.factories.people import PASSWORD, add_person, user_of_token
from tests.fixtures.cluster import Database
from tests.fixtures.warm import run_python


@pytest.fixture
def ada(tenants: tuple[str, str], monkeypatch: pytest.MonkeyPatch) -> Any:
    person = add_person("ada", tenants[0])
    monkeypatch.setenv("FENCEWATCH_TOKEN", tokens.make(user=person, label="test", days=1))
    return person


@pytest.fixture
def claim(tenants: tuple[str, str]) -> Claim:
    add_job_type(settle_seconds=0)
    enqueue(tenants[0])
    return claim_one()


def run(*arguments: str) -> tuple[int, dict[str, Any]]:
    """Run a command and return its exit code and its JSON."""
    out, code = io.StringIO(), 0
    try:
        call_command("work", *arguments, "--json", stdout=out, stderr=io.StringIO())
    except SystemExit as ended:
        code = int(ended.code or 0)
    connections["default"].close()
    return code, json.loads(out.getvalue())


def test_the_list_can_be_narrowed_to_pending_items(ada: Any, claim: Claim, tenants: tuple[str, str]) -> None:
    protocol.send([protocol.Write(protocol.Verb.DEFER, claim, "pending", seconds=60)], using="worker")
    enqueue(tenants[0], "waits")
    _, listed = run("list", "--pending")
    assert [(item["state"], item["condition"]) for item in listed["items"]] == [("queued", "pending")]


def test_an_item_in_another_state_than_the_default_gets_the_flag_to_pass(ada, claim):
    cancel, said = ("abandon", claim.op_digest.hex(), "--fence", str(claim.fence), "--reason", "x"), io.StringIO()
    with pytest.raises(SystemExit, match="3"):
        call_command("work", *cancel, stderr=said)
    assert "It is not unknown. To act on it as it is, pass --state claimed." in said.getvalue()
    assert run(*cancel, "--state", "claimed")[1]["state"] == "failed_terminal"


def test_a_person_works_an_unknown_item_off_from_the_command_line(
    ada: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type(settle_seconds=0)
    make_item(State.UNKNOWN, tenants[0])
    code, listed = run("list", "--state", "unknown")
    assert (code, listed["count"], len(listed["items"])) == (0, 1, 1)
    digest, fence = listed["items"][0]["digest"], str(listed["items"][0]["fence"])
    code, shown = run("show", digest)
    assert shown["offers"]["reconcile"] == {"offered": True, "because": None}
    assert shown["offers"]["redrive"] == {"offered": False, "because": "no_fresh_answer"}
    code, answer = run("redrive", digest, "--fence", fence, "--reason", "x")
    assert (code, answer["because"]) == (4, "no_fresh_answer")
    code, answer = run("reconcile", digest, "--fence", fence, "--reason", "nobody knows")
    assert (code, answer["outcome"], answer["state"]) == (0, "applied", "unknown")
    answer_waiting_run("did_not_happen")
    _, shown = run("show", digest)
    assert (shown["runs"][0]["verdict"], shown["fence"]) == ("did_not_happen", answer["fence"])
    assert run("redrive", digest, "--fence", fence, "--reason", "x")[0] == 3
    code, answer = run("redrive", digest, "--fence", str(answer["fence"]), "--reason", "it did not happen")
    assert (code, answer["state"]) == (0, "queued")
    assert [entry[:3] for entry in audit_entries(superuser, "redrive")] == [
        (ada.pk, "redrive", outcome) for outcome in ("refused", "changed", "applied")
    ]


def test_exit_codes_tell_changed_refused_busy_and_missing_apart(
    ada: Any, claim: Claim, tenants: tuple[str, str]
) -> None:
    digest, fence = claim.op_digest.hex(), str(claim.fence)
    with transaction.atomic(using="worker"):
        protocol.lock(claim)
        assert run("revoke", digest, "--fence", fence, "--reason", "x")[0] == 5
    assert run("revoke", digest, "--fence", "7", "--reason", "x")[0] == 3
    assert run("revoke", digest, "--fence", fence, "--reason", " ")[0] == 4
    assert run("revoke", "0" * 64, "--fence", fence, "--reason", "x")[0] == 6
    assert run("show", "0" * 64)[0] == 6
    once = str(uuid4())
    first = run("revoke", digest, "--fence", fence, "--reason", "x", "--once", once)
    again = run("revoke", digest, "--fence", fence, "--reason", "x", "--once", once)
    assert (first[0], again[0]) == (0, 0)
    assert (first[1]["repeated"], again[1]["repeated"]) == (False, True)
    assert first[1] | {"repeated": True} == again[1]


def test_a_foreign_item_is_no_item(tenants: tuple[str, str], claim: Claim, monkeypatch: pytest.MonkeyPatch) -> None:
    ben = add_person("ben", tenants[1])
    monkeypatch.setenv("FENCEWATCH_TOKEN", tokens.make(user=ben, label="", days=1))
    digest = claim.op_digest.hex()
    assert run("show", digest) == run("show", "0" * 64)
    code, answer = run("revoke", digest, "--fence", str(claim.fence), "--reason", "x")
    assert (code, answer["because"], answer["state"]) == (6, "no_such_item", None)
    assert run("list")[1]["items"] == []
    assert row(claim.tenant_id)["fence"] == claim.fence


def test_a_verdict_by_command_line(ada: Any, tenants: tuple[str, str]) -> None:
    add_job_type(target="D", max_attempts=1, settle_seconds=0)
    claim = make_item(State.UNKNOWN, tenants[0])
    told = ("--fence", str(claim.fence), "--reason", "asked", "--evidence", EVIDENCE, "--verdict", "happened")
    code, answer = run("verdict", claim.op_digest.hex(), *told, "--outcome-code", "delivered")
    assert (code, answer["state"]) == (0, "succeeded")
    assert row(tenants[0])["outcome_code"] == "delivered"


def test_no_identifier_is_printed(ada: Any, tenants: tuple[str, str], capsys: pytest.CaptureFixture[str]) -> None:
    add_job_type(settle_seconds=0)
    claim = make_item(State.UNKNOWN, tenants[0], "op-1-canary")
    for arguments in (
        ["list"],
        ["show", claim.op_digest.hex()],
        ["list", "--json"],
        ["show", claim.op_digest.hex(), "--json"],
    ):
        call_command("work", *arguments)
    printed = capsys.readouterr().out
    assert claim.op_digest.hex() in printed
    assert "canary" not in printed
    assert tenants[0] not in printed


@pytest.mark.parametrize("token", ["", "fwt_nonsense", "x" * 10_000, "\udcff"])
def test_without_a_good_token_nobody_is_anybody(claim: Claim, monkeypatch: pytest.MonkeyPatch, token: str) -> None:
    monkeypatch.setenv("FENCEWATCH_TOKEN", token)
    with pytest.raises(CommandError, match=r"this token is no longer valid|there is no token"):
        call_command("work", "list")


def test_a_token_ends_by_time_and_by_revoking(ada: Any, claim: Claim, superuser: Any) -> None:
    token = os.environ["FENCEWATCH_TOKEN"]
    assert user_of_token(token) == ada
    assert token not in str(superuser.execute("SELECT * FROM personal_token").fetchall())
    (kept,) = tokens.tokens_of(user_id=ada.pk)
    assert kept.status == "good"
    bob = add_person("bob", claim.tenant_id)
    assert not tokens.revoke(user_id=bob.pk, token_id=kept.token_id)
    superuser.execute("UPDATE personal_token SET expires_at = clock_timestamp()")
    assert user_of_token(token) is None
    superuser.execute("UPDATE personal_token SET expires_at = clock_timestamp() + interval '1 day'")
    assert tokens.revoke(user_id=ada.pk, token_id=kept.token_id)
    assert user_of_token(token) is None
    assert tokens.tokens_of(user_id=ada.pk)[0].status == "revoked"


def change_password(person: Any, tenant_id: str) -> None:
    person.set_password("quite another password")
    person.save()


def close_account(person: Any, tenant_id: str) -> None:
    """Close the account and open it again. The tokens stay invalid."""
    for person.is_active in (False, True):
        person.save()


def withdraw_role(person: Any, tenant_id: str) -> None:
    """Remove one of two roles. The person keeps the other one, but loses the tokens."""
    add_membership(user_id=person.pk, tenant_id=tenant_id, role="viewer")
    remove_membership(user_id=person.pk, tenant_id=tenant_id, role="viewer")


@pytest.mark.parametrize(
    ("change", "status"),
    [
        (change_password, "password changed"),
        (close_account, "account closed"),
        (withdraw_role, "role withdrawn"),
    ],
)
def test_a_persons_tokens_end_with_what_they_rested_on(
    ada: Any, claim: Claim, superuser: Any, change: Callable[[Any, str], None], status: str
) -> None:
    bob = add_person("bob", claim.tenant_id)
    token, others = os.environ["FENCEWATCH_TOKEN"], tokens.make(user=bob, label="", days=1)
    ada.last_login = timezone.now()
    ada.save()
    assert user_of_token(token) == ada, "signing in ends nothing"
    change(ada, claim.tenant_id)
    assert user_of_token(token) is None
    with pytest.raises(CommandError, match="this token is no longer valid"):
        call_command("work", "list")
    assert tokens.tokens_of(user_id=ada.pk)[0].status == status
    assert user_of_token(others) == bob
    told = superuser.execute("SELECT outcome, subject FROM audit_entry WHERE verb = 'tokens_end'").fetchall()
    assert told == [("applied", {"user_id": ada.pk, "tokens": 1, "because": status})]


def test_no_token_is_made_by_a_password_that_was_changed_meanwhile(ada: Any) -> None:
    signed_in = type(ada).objects.get(pk=ada.pk)
    change_password(ada, "")
    with pytest.raises(ValueError, match="Try again"):
        tokens.make(user=signed_in, label="", days=1)


def test_a_token_of_a_deleted_account_is_nobodys(ada: Any, claim: Claim) -> None:
    ada.delete()
    assert user_of_token(os.environ["FENCEWATCH_TOKEN"]) is None


def test_the_token_command_asks_for_the_password(ada: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    def told(*arguments: str, password: str = PASSWORD) -> str:
        out = io.StringIO()
        monkeypatch.setattr("fencewatch.dashboard.management.commands.token.ask_secret", lambda prompt: password)
        call_command("token", *arguments, stdout=out)
        return out.getvalue().strip()

    made = told("add", "ada", "--label", "laptop")
    assert user_of_token(made) == ada
    number, status, *_ = told("list", "ada").splitlines()[0].split()
    assert status == "good"
    assert told("revoke", "ada", number).split()[:3] == ["Revoked.", number, "revoked"]
    for arguments in (("revoke", "ada", number), ("add", "ada", "--days", "367")):
        with pytest.raises(CommandError):
            told(*arguments)
    with pytest.raises(CommandError, match="wrong name or password"):
        told("add", "ada", password="wrong")


@pytest.mark.programs
def test_in_a_process_of_its_own_it_ends_with_the_code_and_one_sentence(
    ada: Any, claim: Claim, database: Database, tmp_path: Path
) -> None:
    held = tmp_path / "token"
    held.write_text(os.environ["FENCEWATCH_TOKEN"] + "\n")

    def ended(*arguments: str) -> subprocess.CompletedProcess[str]:
        environment = {**database.environment, "FENCEWATCH_TOKEN": ""}
        return run_python("manage.py", "work", *arguments, "--token-file", held, environment=environment)

    digest = claim.op_digest.hex()
    short = ended("revoke", digest[:16], "--fence", str(claim.fence), "--reason", "x")
    assert (short.returncode, len(short.stderr.strip().splitlines())) == (1, 1)
    assert "a full digest has 64" in short.stderr
    assert ended("revoke", digest, "--reason", "x").returncode == 2
    changed = ended("revoke", digest, "--fence", "7", "--reason", "x")
    assert changed.returncode == 3
    assert changed.stderr.startswith("Changed. It changed after you opened")
    done = ended("revoke", digest, "--fence", str(claim.fence), "--reason", "x")
    assert (done.returncode, done.stdout.strip()) == (
        0,
        "Applied. Now queued, fence {}:{}.".format(*divmod(row(claim.tenant_id)["fence"], 1 << 32)),
    )


def test_a_producer_decides_from_the_command_line(
    tenants: tuple[str, str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    pia = add_person("pia", tenants[0], role="approver")
    monkeypatch.setenv("FENCEWATCH_TOKEN", tokens.make(user=pia, label="test", days=1))
    add_job_type()
    digest = make_item(State.QUARANTINED, tenants[0]).op_digest.hex()
    fence = str(row(tenants[0])["fence"])
    code, told = run("approve", digest, "--fence", fence, "--reason", "confirmed")
    assert (code, told["because"]) == (4, "no_fresh_check")
    assert run("check", digest, "--fence", fence, "--reason", "mended")[0] == 0
    answer_check()
    assert run("show", digest)[1]["payload"]["valid_until"]
    payload, operation = tmp_path / "new.json", tmp_path / "operation"
    payload.write_text('{"version": 1}')
    operation.write_text("op-1b")
    code, told = run(
        "replace", digest, "--fence", fence, "--reason", "x", "--payload", str(payload), "--operation", str(operation)
    )
    assert (code, told["state"]) == (0, "failed_terminal")
    assert row(tenants[0], "op-1b")["state"] == "queued"
    payload.write_text("{'single': 1}")
    with pytest.raises(CommandError, match="not valid JSON"):
        call_command("work", "replace", digest, "--fence", fence, "--reason", "x", "--payload", str(payload))


def test_two_persons_decide_from_the_command_line(
    ada: Any, tenants: tuple[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    add_job_type(second_person=["revoke"])
    enqueue(tenants[0])
    claim = claim_one()
    digest, fence = claim.op_digest.hex(), str(claim.fence)
    assert run("revoke", digest, "--fence", fence, "--reason", "gone")[1]["because"] == "second_person_needed"
    assert run("revoke", digest, "--fence", fence, "--reason", "gone", "--request")[0] == 0
    (asked,) = run("requests")[1]["requests"]
    assert (asked["verb"], asked["yours"], asked["refusal"]) == ("revoke", False, "own_request")
    assert run("agree", asked["request"], "--reason", "yes")[1]["because"] == "own_request"
    bob = add_person("bob", tenants[0])
    monkeypatch.setenv("FENCEWATCH_TOKEN", tokens.make(user=bob, label="test", days=1))
    code, told = run("agree", asked["request"], "--reason", "yes")
    assert (code, told["state"]) == (0, "queued")
    assert run("agree", asked["request"], "--reason", "yes")[0] == 3
    assert run("agree", str(uuid4()), "--reason", "yes")[0] == 6
    assert run("requests")[1]["requests"] == []


def test_a_team_is_given_and_taken_by_command(tenants: tuple[str, str]) -> None:
    add_job_type(producer_team="checkout")
    add_person("pia", tenants[0], role="approver")

    add_job_type("other.job", producer_team="shipping")
    warned = io.StringIO()

    def team(*arguments: str) -> str:
        out = io.StringIO()
        call_command("team", *arguments, stdout=out, stderr=warned)
        return out.getvalue().strip()

    assert "checkout: nobody" in team("list")
    assert warned.getvalue() == "", "without teams every approver decides"
    assert team("add", "pia", "checkout") == "pia is in checkout now\nMembers of checkout: pia."
    assert warned.getvalue() == "", "the other approvers still decide for shipping"
    assert team("strict", "on") == "strict mode is on now"
    assert "The team “shipping” cannot approve" in warned.getvalue()
    assert team("add", "pia", "checkout") == "pia is in checkout already\nMembers of checkout: pia."
    assert "checkout: pia" in team("list")
    assert team("remove", "pia", "checkout") == "pia is no longer in checkout\nMembers of checkout: nobody."
    assert "The team “checkout” cannot approve" in warned.getvalue()
    with pytest.raises(CommandError, match="not in this team"):
        team("remove", "pia", "checkout")
    with pytest.raises(CommandError, match="there is no such producer team"):
        team("add", "pia", "chekout")
    with pytest.raises(CommandError, match="no such user"):
        team("add", "nobody", "checkout")


def test_a_replacement_with_a_fault_is_refused_in_words(
    tenants: tuple[str, str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    pia = add_person("pia", tenants[0], role="approver")
    monkeypatch.setenv("FENCEWATCH_TOKEN", tokens.make(user=pia, label="test", days=1))
    add_job_type(schemas={"1": {"properties": {"amount": {"type": "integer"}}}})
    digest = make_item(State.QUARANTINED, tenants[0]).op_digest.hex()
    before, payload = row(tenants[0]), tmp_path / "new.json"
    payload.write_text('{"version": 1, "amount": "3"}')
    told = ("--fence", str(before["fence"]), "--reason", "x", "--payload", str(payload))
    code, answer = run("replace", digest, *told)
    assert (code, answer["because"]) == (4, "payload_unfit")
    assert answer["sentence"] == "Invalid payload. /amount must be an integer. Correct it and send it again."
    assert row(tenants[0]) == before


def test_what_a_person_ended_is_listed_by_itself(tenants: tuple[str, str], monkeypatch: pytest.MonkeyPatch) -> None:
    pia = add_person("pia", tenants[0], role="approver")
    monkeypatch.setenv("FENCEWATCH_TOKEN", tokens.make(user=pia, label="test", days=1))
    add_job_type()
    digest = make_item(State.QUARANTINED, tenants[0]).op_digest.hex()
    assert run("reject", digest, "--fence", str(row(tenants[0])["fence"]), "--reason", "x")[0] == 0
    assert run("list", "--state", "failed_terminal")[1]["items"] == []
    (ended,) = run("list", "--closed")[1]["items"]
    assert (ended["digest"], ended["condition"]) == (digest, "closed")


def test_an_option_that_a_subcommand_lacks_is_refused_beside_those_that_it_has(ada: Any) -> None:
    with pytest.raises(CommandError, match=r"unknown option --colour red. Options: .*--state, .*--job-type") as refused:
        call_command("work", "list", "--colour", "red")
    assert "--fence" not in str(refused.value)


def test_help_names_the_command_that_people_call(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        command_line.main(["/project/fencewatch/__main__.py", "retention", "set", "--help"])
    assert capsys.readouterr().out.startswith("usage: fencewatch retention set ")


@pytest.mark.usefixtures("database")
@pytest.mark.parametrize("fault", ["disk_full", "admin_shutdown", "io_error"])
def test_a_fault_of_the_database_server_is_told_without_a_stack(monkeypatch: pytest.MonkeyPatch, fault: str) -> None:
    def fail(_: list[str]) -> None:
        connections["owner"].cursor().execute(f"DO $$ BEGIN RAISE {fault} USING MESSAGE = 'its cause'; END $$")

    monkeypatch.setattr(command_line, "_run", fail)
    with pytest.raises(SystemExit, match=r"^The database server stopped the command: its cause\. [^\n]*$"):
        command_line.main(["fencewatch", "worker", "--overdue"])
    with pytest.raises(OperationalError):
        command_line.main(["fencewatch", "worker", "--overdue", "--traceback"])


def test_an_item_has_its_payloads_hash_only_for_a_user_who_may_reveal_it(ada: Any, tenants: tuple[str, str]) -> None:
    add_job_type()
    digest = make_item(State.UNKNOWN, tenants[0]).op_digest.hex()
    assert run("show", digest)[1]["payload_hash"] == ""
    add_membership(user_id=ada.pk, tenant_id=tenants[0], role="approver")
    assert run("show", digest)[1]["payload_hash"] == HASH.hex()
