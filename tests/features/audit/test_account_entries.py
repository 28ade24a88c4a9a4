"""Entries about an account reach the auditors of its tenants, without another tenant's names or reasons."""

import io
import json
import re
import zipfile
from pathlib import Path
from typing import Any

import pytest
from django.urls import reverse

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems.db.statements import fetch_value
from fencewatch.workitems.db.tenancy import add_membership, remove_membership
from fencewatch.workitems.features.audit import reviews
from fencewatch.workitems.features.audit.entries import audit_scope
from fencewatch.workitems.features.audit.periods import Period
from fencewatch.workitems.features.audit.rights_history import rights_during
from fencewatch.workitems.queries.common.reading import database_clock
from tests.factories.administrators import LATER, NORTH, SOUTH, add_administrator, administer
from tests.factories.api_client import api_of
from tests.factories.audit_log import run_checker, seal_and_publish
from tests.factories.items import add_job_type
from tests.factories.links import link_in, password_link, use, user_command
from tests.factories.people import add_person, signed_in
from tests.factories.reviews import MONTH, download, mark, past_entry, sign_off
from tests.factories.second_factor import set_clock, set_up

pytestmark = pytest.mark.usefixtures("tenants")
SECRET = "southern secret"


@pytest.fixture
def noor(tenants: tuple[str, str]) -> Any:
    return add_person("noor", NORTH, role="auditor")


def about(auditor: Any, user: Any) -> list[dict[str, Any]]:
    """The entries that an auditor gets about an account, oldest first, without those about its roles."""
    found = api_of(auditor).get("audit-entries", sort="when", limit=200).json()["entries"]
    return [
        one
        for one in found
        for subject in [one["subject"] or {}]
        if (subject.get("is") or subject.get("was") or subject).get("user_id") == user.pk
        and not one["verb"].startswith("member_")
    ]


def export(auditor: Any, form: str) -> bytes:
    seal_and_publish()
    return b"".join(signed_in(auditor).post(reverse("audit-export"), {"format": form, "reason": "x"}).streaming_content)


def enter(verb: str, subject: dict[str, Any]) -> None:
    sql = "SELECT fencewatch.enter(%s, 'applied', of_subject => %s::jsonb)"
    fetch_value(sql, [verb, json.dumps(subject)], using="owner")


@pytest.mark.parametrize("roles_in", [(NORTH,), (NORTH, SOUTH), (NORTH, None)])
def test_a_tenants_auditor_sees_every_change_of_its_accounts(
    noor: Any, roles_in: tuple[str | None, ...], monkeypatch: pytest.MonkeyPatch
) -> None:
    set_clock(monkeypatch)
    add_job_type(producer_team="payments")
    ada, ben = add_administrator("ada", None), add_person("ben", *roles_in)
    api_of(ben)
    set_up(ben)
    user_command("reset-second-factor", "ben", "--reason", "lost it")
    use(link_in(password_link(ada, ben).text), password="another long password")
    assert administer(ada, "give", ben, teams=["payments"]) == "applied"
    assert administer(ada, "take", ben, teams=["payments"]) == "applied"
    assert [administer(ada, change, ben) for change in ("close", "reopen")] == ["applied"] * 2
    seen = about(noor, ben)
    assert [(one["verb"], one["actor_name"]) for one in seen] == [
        ("token_add", "ben"),
        ("second_factor_on", "ben"),
        ("second_factor_reset", None),
        ("password_link_create", "ada"),
        ("password_link_use", "ben"),
        ("team_add", "ada"),
        ("team_remove", "ada"),
        ("account_deactivate", "ada"),
        ("account_activate", "ada"),
    ]
    assert (seen[-1]["actor_rights"], seen[-1]["reason"]) == (["administrator"], None if roles_in[1:] else "why")
    assert "payments" in json.dumps(seen[5]["subject"])


def test_an_account_of_one_tenant_gets_one_entry_which_other_tenants_do_not_see(noor: Any) -> None:
    ada, ben = add_administrator("ada", NORTH), add_person("ben", NORTH)
    administer(ada, "close", ben)
    assert about(add_person("eva", None, role="auditor"), ben) == about(noor, ben) != []
    assert about(add_person("sol", SOUTH, role="auditor"), ben) == []


@pytest.mark.programs
@pytest.mark.usefixtures("audit_settings")
def test_the_reason_for_a_shared_account_stays_with_the_auditors_of_all_tenants(
    noor: Any, tmp_path: Path, keys: str
) -> None:
    ada, ben = add_administrator("ada", NORTH, SOUTH), add_person("ben", NORTH, SOUTH)
    administer(ada, "close", ben, reason=SECRET)
    (copy,) = about(noor, ben)
    original, *copies = about(add_person("eva", None, role="auditor"), ben)
    assert (original["tenant"], original["reason"], len(copies)) == (None, SECRET, 2)
    assert (copy["subject"], copy["erased"]) == ({"copy_of": original["entry"], "user_id": ben.pk}, False)
    client, month = signed_in(noor), Period.month_of(database_clock())
    paths = (reverse("audit"), reverse("entry", args=[copy["entry"]]), reverse("review", args=[month]))
    texts = [client.get(path).text for path in paths]
    assert all("account closed" in text.lower() for text in texts)
    for form in ("csv", "jsonl"):
        (tmp_path / "export.zip").write_bytes(data := export(noor, form))
        texts.append(zipfile.ZipFile(io.BytesIO(data)).read(f"entries.{form}").decode())
        assert "account_deactivate" in texts[-1]
    assert run_checker(tmp_path / "export.zip", "--keys", keys)[0] == 0
    assert not any(SECRET in text for text in texts)
    assert client.get(reverse("entry", args=[original["entry"]])).status_code == 404
    with operator_context(noor.pk):
        counted = {one.verb: one.by_kind for one in reviews.summary(audit_scope(), month, ()).activities}
    assert counted["account_deactivate"] == [("rights", 1)]


def test_another_tenants_administrator_is_not_named(noor: Any) -> None:
    sam, ben = add_administrator("sam", SOUTH), add_person("ben", NORTH, SOUTH)
    api_of(ben)
    assert administer(sam, "take", ben, ("operator", SOUTH), reason=SECRET) == "applied"
    _, ended = about(noor, ben)
    assert (ended["verb"], ended["actor"], ended["request_id"]) == ("tokens_end", None, None)
    assert ended["subject"].keys() == {"copy_of", "user_id", "by_outsider"}
    for path in (reverse("audit"), reverse("entry", args=[ended["entry"]])):
        assert "user of another tenant" in signed_in(noor).get(path).text


def test_a_refusal_reaches_only_the_tenants_that_the_actor_shares_with_the_account(noor: Any) -> None:
    sam, ben, nina = add_administrator("sam", SOUTH), add_person("ben", NORTH, SOUTH), add_person("nina", NORTH)
    assert administer(sam, "close", ben, reason=SECRET) == "other_tenants"
    enter_as_sam = (
        "SELECT fencewatch.stand_in(%s), fencewatch.enter('password_link_create', 'refused', of_subject => %s)"
    )
    fetch_value(enter_as_sam, [sam.pk, json.dumps({"user_id": nina.pk})], using="owner")
    sol = add_person("sol", SOUTH, role="auditor")
    assert [(one["because"], one["actor_name"]) for one in about(sol, ben)] == [("other_tenants", "sam")]
    assert about(noor, ben) == about(noor, nina) == about(sol, nina) == []


def test_a_copy_has_no_detail_that_may_name_another_tenant(noor: Any) -> None:
    ben = add_person("ben", NORTH, SOUTH)
    enter("team_add", {"was": None, "is": {"user_id": ben.pk, "team": "payments", "from_group": SECRET}})
    (copy,) = about(noor, ben)
    assert copy["subject"].keys() == {"copy_of", "user_id", "team"}


def test_work_and_invitations_are_not_filed_under_the_tenants_of_their_user(noor: Any) -> None:
    ben = add_person("ben", NORTH)
    for verb in ("assign", "invitation_use", "person_confirm"):
        enter(verb, {"user_id": ben.pk})
    assert [one["verb"] for one in about(noor, ben)] == ["person_confirm"]


def test_a_later_change_of_roles_moves_no_entry(noor: Any) -> None:
    ada, ben, sol = add_administrator("ada", None), add_person("ben", NORTH), add_person("sol", SOUTH, role="auditor")
    administer(ada, "close", ben)
    before = about(noor, ben)
    add_membership(user_id=ben.pk, tenant_id=SOUTH, role="viewer")
    remove_membership(user_id=ben.pk, tenant_id=NORTH, role="operator")
    assert (about(noor, ben), about(sol, ben)) == (before, [])
    administer(ada, "reopen", ben)
    assert (about(noor, ben), [one["verb"] for one in about(sol, ben)]) == (before, ["account_activate"])


@pytest.mark.parametrize("roles_in", [(NORTH,), (NORTH, SOUTH)])
def test_the_history_of_rights_has_each_period_once(noor: Any, roles_in: tuple[str, ...]) -> None:
    add_job_type(producer_team="payments")
    since, ada, ben = database_clock(), add_administrator("ada", None), add_person("ben", *roles_in)
    administer(ada, "give", ben, teams=["payments"])
    administer(ada, "close", ben)
    administer(ada, "reopen", ben)
    for auditor in (noor, add_person("eva", None, role="auditor")):
        with operator_context(auditor.pk):
            rights = rights_during(since, LATER)
        assert [(span.name, span.began.actor, span.ended) for span in rights.teams] == [("payments", ada.pk, None)]
        assert [(span.began.actor, span.ended and span.ended.actor) for span in rights.inactive] == [(ada.pk, ada.pk)]


def test_the_reason_for_a_role_removed_together_with_a_team_stays_with_its_tenant(noor: Any) -> None:
    add_job_type(producer_team="checkout")
    ada, ben = add_administrator("ada", None), add_person("ben", NORTH, SOUTH)
    assert administer(ada, "give", ben, teams=["checkout"]) == "applied"
    assert administer(ada, "take", ben, ("operator", SOUTH), teams=["checkout"], reason=SECRET) == "applied"
    assert [(one["verb"], one["reason"]) for one in about(noor, ben)] == [("team_add", None), ("team_remove", None)]


@pytest.mark.programs
@pytest.mark.usefixtures("audit_settings")
def test_a_copy_is_an_exception_only_in_its_tenants_review(noor: Any, tmp_path: Path, keys: str) -> None:
    original = past_entry(None, "account_deactivate", subject={"user_id": 77})
    copies = [
        past_entry(one, "account_deactivate", subject={"user_id": 77, "copy_of": original}) for one in (NORTH, SOUTH)
    ]
    seal_and_publish()
    north, every = signed_in(noor), signed_in(add_person("eva", None, role="auditor"))
    sign_off(north)
    mark(north, copies[0])
    seal_and_publish()
    shown = every.get(reverse("review", args=[MONTH])).text
    assert ("1 of 1 exception" in shown, [f'name="entry" value="{one}"' in shown for one in (original, *copies)]) == (
        True,
        [True, False, False],
    )
    sign_off(every)
    code, said = run_checker(download(every, tmp_path / "bundle.zip"), "--keys", keys)
    assert (code, re.findall(r"ot marked(?: then)?: (\d+ of \d+)", said)) == (0, ["1 of 1"] * 3)
