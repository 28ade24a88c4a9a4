"""The HTTP API and `fencewatch work` on an attached table."""

import io
from typing import Any

import psycopg
import pytest
from django.core.management import CommandError, call_command

from fencewatch.workitems.mirror.writing.transaction import Transaction
from tests.factories.api_client import Api, api_of, problem
from tests.factories.people import add_person
from tests.mirror.attached import WHY
from tests.mirror.queues import RUNS
from tests.mirror.team import Team


def operator() -> Api:
    return api_of(add_person("olga", None))


def test_api_lists_say_when_they_may_be_incomplete(team: Team, attach) -> None:
    attached, api = attach(scans=False), operator()

    def doubts() -> list[Any]:
        return [api.get(path).json()["mirror"]["doubts"] for path in ("causes", "items")]

    assert doubts() == [["first_scan"]] * 2
    attached.scan()
    assert (doubts(), api.get("causes").json()["mirror"]["uncertain"]) == ([[]] * 2, False)
    team.add("paused")
    attached.scan()
    assert (doubts(), api.get("causes").json()["mirror"]["uncertain"]) == ([["odd_rows"]] * 2, True)


def test_an_item_whose_row_is_gone_can_be_read(team: Team, attach) -> None:
    team.add("unknown")
    attached = attach()
    team.run("DELETE FROM work_item")
    attached.scan()
    item = operator().get(f"items/{attached.digest('unknown-1').hex()}").json()
    assert (item["state"], item["may_have_acted"], item["offers"]["redrive"]["because"]) == ("gone", True, "gone")
    assert [(event["verb"], event["state_after"]) for event in item["events"]] == [
        ("seen", "gone"),
        ("seen", "unknown"),
    ]


def test_an_old_revision_is_refused_if_the_row_changed_but_kept_its_fence(team: Team, attach) -> None:
    team.add("claimed")
    attached, api = attach(), operator()
    path = f"items/{attached.digest('claimed-1').hex()}"

    def seen() -> dict[str, Any]:
        return {name: api.get(path).json()[name] for name in ("state", "fence", "revision")} | {"reason": WHY}

    before = seen()
    team.run("UPDATE work_item SET lease_owner = 'node-2'")
    attached.scan()
    assert problem(api.post(f"{path}/revoke", before)) == (409, "changed_meanwhile")
    assert api.post(f"{path}/revoke", seen()).json()["state"] == "unknown"


def test_the_api_says_an_unconfirmed_change_may_have_been_applied(
    team: Team, attach, monkeypatch: pytest.MonkeyPatch
) -> None:
    team.add("claimed")
    digest, api = attach().digest("claimed-1").hex(), operator()

    def lost(self: Transaction) -> None:
        raise psycopg.OperationalError("the connection is lost")

    monkeypatch.setattr(Transaction, "commit", lost)
    answer = api.post(f"items/{digest}/revoke", api.seen(digest))
    assert (problem(answer), "may have been applied" in answer.json()["detail"]) == ((503, "unconfirmed"), True)


def test_the_api_offers_no_holds_on_an_attached_table(attach) -> None:
    attach()
    assert problem(operator().get("holds")) == (422, "not_offered")


def test_the_work_command_shows_a_gone_item_without_placeholders_and_warns_of_old_data(
    team: Team, attach, monkeypatch
) -> None:
    team.add("unknown")
    team.run("ALTER TABLE work_item DROP attempts, DROP max_attempts")
    attached = attach()
    monkeypatch.setenv("FENCEWATCH_TOKEN", operator().token)
    team.run("DELETE FROM work_item")
    attached.scan()
    attached.ours.execute("UPDATE attachment SET scanned_at = scanned_at - interval '1 hour'")

    def work(*arguments: str) -> str:
        call_command("work", *arguments, stdout=(out := io.StringIO()))
        return out.getvalue()

    shown = work("show", attached.digest("unknown-1").hex())
    assert ("gone, fence 1\n" in shown, "replace" in shown) == (True, False)
    assert all("Warning: The data is old" in text for text in (shown, work("list")))


def test_the_work_command_acts_on_a_changed_row_only_with_its_revision(team: Team, attach, monkeypatch) -> None:
    team.add("claimed")
    attached = attach()
    monkeypatch.setenv("FENCEWATCH_TOKEN", operator().token)
    team.run("UPDATE work_item SET payload_hash = sha256('other')")
    attached.scan()
    digest = attached.digest("claimed-1").hex()
    call_command("work", "show", digest, stdout=(out := io.StringIO()))
    assert "fence 1, revision 1" in out.getvalue()
    revoke = ("work", "revoke", digest, "--fence=1", f"--reason={WHY}")
    with pytest.raises((CommandError, SystemExit)):
        call_command(*revoke, stderr=io.StringIO())
    call_command(*revoke, "--revision=1", stdout=io.StringIO())
    assert attached.entries("claimed-1") == [("revoke", "changed"), ("revoke", "applied")]


def test_an_attached_table_has_no_retention_rule_for_payloads(attach) -> None:
    attach()
    call_command("retention", "list", stdout=(out := io.StringIO()))
    assert {line.split()[0] for line in out.getvalue().splitlines() if line} & {"work", "payload"} == {"work"}
    with pytest.raises(CommandError, match="stores no payloads"):
        call_command("retention", "set", "payload", "--days=30", "--owner=payments", "--reason=policy")


def test_an_action_a_batch_and_the_command_name_the_key_that_the_profile_lacks(team: Team, attach, monkeypatch) -> None:
    lacks_park = "The table's profile lacks write.park, which this needs."
    attached, api = RUNS.attached(team, attach, profile=RUNS.profile.partition("[write]")[0]), operator()
    digest = attached.digest("3").hex()
    seen = api.seen(digest)
    listed = {"verb": "revoke", "items": [{"digest": digest, "state": seen["state"], "fence": seen["fence"]}]}
    for answer in (api.post(f"items/{digest}/revoke", seen), api.post("batches", listed)):
        assert (problem(answer), answer.json()["detail"]) == ((422, "not_in_profile"), lacks_park)
    monkeypatch.setenv("FENCEWATCH_TOKEN", api.token)
    call_command("work", "show", digest, stdout=(out := io.StringIO()))
    assert f"revoke: {lacks_park}" in out.getvalue()


def test_the_api_confirms_an_exit_and_follows_the_rule_but_no_token_changes_a_rule(team: Team, attach) -> None:
    team.add("claimed")
    attached = attach(columns=["job_type=payload_ref"])
    assert attached.boss
    api, digest = api_of(attached.people["ada"]), attached.digest("claimed-1").hex()
    for verb in ("revoke", "confirm-exit"):
        assert api.post(f"items/{digest}/{verb}", api.seen(digest)).status_code == 200
    attached.let_settle()
    verdict = {"verdict": "did_not_happen", "evidence": "not on the statement"}
    assert api.post(f"items/{digest}/verdict", api.seen(digest) | verdict).status_code == 200
    assert problem(api.post(f"items/{digest}/redrive", api.seen(digest)))[1] == "second_person_needed"
    choice = {"job_type": "", "rule": "one", "seen": "two", "reason": WHY}
    api.client.post("/job-types/rule/", choice)
    assert attached.ours.execute("SELECT FROM approval_rule").rowcount == 0
    attached.loosen("", "one")
    assert api.post(f"items/{digest}/redrive", api.seen(digest)).json()["state"] == "queued"
