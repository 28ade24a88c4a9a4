"""The payload editor reveals only with an audit entry, sends only what it has compared, and walks through a group."""

import html
import re
from collections.abc import Iterator
from typing import Any

import pytest

from fencewatch.dashboard.services import reveals
from fencewatch.workitems.jobs.definition import JobType
from fencewatch.workitems.jobs.registration import registry
from fencewatch.workitems.jobs.stores import StoreUnreachable
from fencewatch.workitems.operations.rotation import redigest, rotate_tenant_key
from fencewatch.workitems.states import Target
from tests.factories.actions import act, audit_entries, seen
from tests.factories.invalid_payloads import refuse
from tests.factories.items import row
from tests.factories.jobs import define_and_sync
from tests.factories.page_forms import group_form, group_page, press, text
from tests.factories.people import add_person, digest_of, signed_in

GOOD = '{"version": 1, "amount": 5}'


@pytest.fixture
def job(request: pytest.FixtureRequest, tenants: tuple[str, str]) -> Iterator[JobType]:
    """A job type with three invalid payloads, whose amounts are `canary-1` to `canary-3`."""
    with registry.isolated():
        made = define_and_sync(Target.D, **getattr(request, "param", {}))
        refuse(made, tenants[0], *({"version": 1, "amount": f"canary-{number}"} for number in (1, 2, 3)))
        yield made


@pytest.fixture
def pia(job: JobType, tenants: tuple[str, str]) -> Any:
    return signed_in(add_person("pia", tenants[0], role="approver"))


def start(client: Any, **given: Any) -> Any:
    """Press the button for replacing on the page of the first group."""
    page = group_page(client)
    button = re.search(r'formaction="([^"]+)" name="start" value="([^"]+)"', page)
    assert button is not None
    return client.post(button[1], group_form(page, start=button[2]) | given)


def payload_in(editor: Any) -> str:
    found = re.search(r'<textarea id="payload-replace"[^>]*>\n(.*?)</textarea>', editor.text, re.DOTALL)
    assert found is not None, text(editor)
    return html.unescape(found[1])


def step(client: Any, editor: Any, name: str, **given: str) -> Any:
    """Press a button of the editor, with its fields as they are, or as given."""
    form = re.search(r'<form method="post" action="([^"]+/replace/)".*?</form>', editor.text, re.DOTALL)
    assert form is not None
    fields = re.findall(r'<input type="(?:hidden|text)"[^>]*? name="(\w+)"[^>]*? value="([^"]*)"', form[0])
    typed = {"payload": payload_in(editor)} if "<textarea" in form[0] else {}
    return client.post(form[1], {key: html.unescape(value) for key, value in fields} | typed | {"step": name} | given)


def states(tenant: str) -> list[str]:
    return [row(tenant, f"op-{number}")["state"] for number in (1, 2, 3)]


def test_a_text_is_sent_only_after_its_difference_was_shown(pia: Any, tenants: tuple[str, str], superuser: Any) -> None:
    editor = start(pia)
    assert ("canary-1" in payload_in(editor), editor["Cache-Control"]) == (True, "no-store")
    assert [entry[2::4] for entry in audit_entries(superuser, "reveal")] == [
        ("applied", "Correcting an invalid payload")
    ]
    held = step(pia, editor, "next", payload=GOOD)
    assert "Nothing was sent" in text(held)
    assert "/amount &quot;canary-1&quot; 5" in text(held)
    assert "Nothing was sent" in text(step(pia, held, "next", payload=GOOD.replace("5", "6")))
    assert states(tenants[0]) == ["quarantined"] * 3
    for _ in range(2):  # the form arrives twice
        assert "canary-2" in payload_in(step(pia, held, "next"))
    assert states(tenants[0]) == ["failed_terminal", "quarantined", "quarantined"]
    assert (len(audit_entries(superuser, "replace")), len(audit_entries(superuser, "reveal"))) == (1, 2)


def test_only_selected_items_are_revealed_and_none_after_a_stop(pia: Any, tenants: Any, superuser: Any) -> None:
    ticked = [f"{digest_of(tenants[0], name)}:1" for name in ("op-2", "op-3")]
    editor = start(pia, item=ticked)
    assert "canary-2" in payload_in(editor)
    stopped = step(pia, step(pia, editor, "compare", payload=GOOD), "send")
    assert "A new operation is queued" in text(pia.get(stopped["Location"]))
    assert states(tenants[0]) == ["quarantined", "failed_terminal", "quarantined"]
    assert len(audit_entries(superuser, "reveal")) == 1


def test_an_item_that_changed_is_not_replaced_and_the_series_goes_on(pia: Any, tenants: tuple[str, str]) -> None:
    editor, paul = start(pia), add_person("paul", tenants[0], role="approver")
    for name in ("op-1", "op-2"):
        act(paul, "reject", bytes.fromhex(digest_of(tenants[0], name)), seen(tenants[0], name))
    refused = step(pia, step(pia, editor, "compare", payload=GOOD), "next")  # comparing does not renew the fence
    assert (refused.status_code, payload_in(refused)) == (409, GOOD)
    assert "You saw Quarantined" in text(refused)
    assert "canary-3" in payload_in(step(pia, refused, "skip"))


def test_the_text_stays_if_another_user_replaced_the_item(pia: Any, tenants: tuple[str, str]) -> None:
    editor = step(pia, start(pia), "compare", payload=GOOD)
    paul = add_person("paul", tenants[0], role="approver")
    act(paul, "replace", bytes.fromhex(digest_of(tenants[0])), seen(tenants[0]), body=GOOD.encode())
    for name, says in (("compare", "already replaces it"), ("next", "nothing was done")):
        late = step(pia, editor, name)
        assert (says in text(late), html.escape(GOOD) in late.text) == (True, True)
        assert "canary-2" in payload_in(step(pia, late, "skip"))


@pytest.mark.parametrize("job", [{"second_person": ("replace",)}], indirect=True)
def test_a_second_approver_is_asked_and_the_item_is_not_opened_again(pia: Any, tenants: Any, superuser: Any) -> None:
    following = step(pia, step(pia, start(pia), "compare", payload=GOOD), "next")
    assert "waits for a second approver" in text(following)
    assert "canary-2" in payload_in(following)
    assert "canary-2" in payload_in(start(pia))
    assert states(tenants[0]) == ["quarantined"] * 3
    assert superuser.execute("SELECT verb FROM second_person_request").fetchall() == [("replace",)]


def test_a_user_who_may_not_reveal_replaces_from_an_empty_editor(pia: Any, tenants: Any, superuser: Any) -> None:
    superuser.execute("DELETE FROM verb_right WHERE verb = 'reveal_payload'")
    assert "opens an empty editor" in group_page(pia)
    editor = start(pia)
    assert (payload_in(editor), "do not allow you to see" in text(editor)) == ("", True)
    assert payload_in(step(pia, editor, "reveal")) == ""
    assert payload_in(step(pia, step(pia, editor, "compare", payload=GOOD), "next")) == ""
    assert states(tenants[0])[0] == "failed_terminal"
    assert audit_entries(superuser, "reveal") == []


def test_a_refused_reveal_shows_no_payload_and_can_be_repeated(pia: Any, superuser: Any) -> None:
    for given, because in (({"start": "made up"}, "token_missing"), ({"reason": " "}, "reason_missing")):
        refused = start(pia, **given)
        assert (refused.status_code, payload_in(refused), "canary" in refused.text) == (422, "", False)
        assert audit_entries(superuser, "reveal")[-1][2:4] == ("refused", because)
    again = step(pia, refused, "reveal", reason="mending it", payload=GOOD)
    assert (payload_in(again), "canary-1" in text(again)) == (GOOD, True)


def test_the_editor_shows_nothing_to_an_operator_or_of_another_tenant(pia: Any, job: JobType, tenants: Any) -> None:
    refuse(job, tenants[1], {"version": 1, "amount": "canary-9"})
    foreign = digest_of(tenants[1])
    assert step(pia, start(pia), "skip", rest=foreign).status_code == 303
    assert press(pia, foreign, "replace", {}, step="reveal").status_code == 404
    shown = press(signed_in(add_person("otto", tenants[0])), digest_of(tenants[0]), "replace", {}, step="reveal")
    assert ("You cannot replace" in shown.text, "canary" in shown.text) == (True, False)


def test_a_payload_that_is_gone_or_out_of_reach_leaves_an_empty_editor(
    pia: Any, superuser: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    superuser.execute("DELETE FROM payload")
    editor = start(pia)
    assert (payload_in(editor), "The payload is missing" in text(editor)) == ("", True)

    def out_of_reach(_: str) -> None:
        raise StoreUnreachable

    monkeypatch.setattr(reveals, "payload_store", out_of_reach)
    editor = step(pia, editor, "skip")
    assert (payload_in(editor), "does not answer" in text(editor), 'value="reveal"' in editor.text) == ("", True, True)


def test_an_items_page_opens_the_editor_with_or_without_a_reveal(pia: Any, tenants: Any, superuser: Any) -> None:
    digest = digest_of(tenants[0])
    assert payload_in(press(pia, digest, "replace", step="empty", payload="")) == ""
    assert audit_entries(superuser, "reveal") == []
    editor = press(pia, digest, "replace", step="reveal", payload="")
    assert "canary-1" in payload_in(editor)
    done = step(pia, step(pia, editor, "compare", payload=GOOD), "send")
    assert "Replaced." in text(pia.get(done["Location"]))


def test_schema_errors_name_their_paths_and_unknown_keys(pia: Any) -> None:
    compared = text(step(pia, start(pia), "compare", payload='{"version": 1, "amount": 0, "a/b": 1}'))
    assert "/amount must be 1 or more Not in the schema: /a~1b" in compared


def test_a_series_and_its_comparison_outlast_a_key_rotation(pia: Any, tenants: tuple[str, str]) -> None:
    editor = step(pia, start(pia), "compare", payload=GOOD)
    rotate_tenant_key(tenant_id=tenants[0], reason="yearly")
    list(redigest(tenant_id=tenants[0], reason="yearly"))
    again = step(pia, step(pia, editor, "compare"), "compare")
    assert "no old payload" not in again.text
    following = step(pia, again, "next")
    assert (following.status_code, states(tenants[0]).count("failed_terminal")) == (200, 1)
    assert payload_in(following)
