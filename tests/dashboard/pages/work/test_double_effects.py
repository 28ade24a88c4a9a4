"""A frozen worker's double effect, as reported by the dashboard, metrics, notifications and the doctor."""

from typing import Any

import pytest

from fencewatch.workitems.features.alerting.metrics.exposition import exposition
from fencewatch.workitems.features.alerting.notifications.channels import Channel, Message, Sent
from fencewatch.workitems.features.alerting.notifications.notifier import notify
from fencewatch.workitems.features.readiness.doctor.workers import double_effects
from fencewatch.workitems.protocol import Claim
from tests.factories.actions import WHY, act_on, audit_entries
from tests.factories.archive import archive_items
from tests.factories.items import parked
from tests.factories.late_outcomes import FROZEN, deny, doubles, frozen, happen_twice, thaw
from tests.factories.page_forms import form_on, press, text
from tests.factories.people import add_person, signed_in
from tests.factories.second_person import request_verb
from tests.factories.tombstones import age_items, hour_goes_by, retire
from tests.factories.worker_reports import report


@pytest.fixture
def ada(tenants: tuple[str, str]) -> Any:
    return add_person("ada", tenants[0])


@pytest.fixture
def bob(tenants: tuple[str, str]) -> Any:
    return add_person("bob", tenants[0])


@pytest.fixture
def twice(ada: Any, bob: Any, tenants: tuple[str, str], superuser: Any) -> Claim:
    report()
    return happen_twice(ada, bob, tenants[0], superuser)


def page_of(claim: Claim) -> str:
    return f"/work/{claim.op_digest.hex()}/"


def close(client: Any, claim: Claim, form: dict[str, str] | None, **given: str) -> Any:
    return client.post(f"{page_of(claim)}close-double/", {**(form or {}), "reason": WHY, **given})


def test_before_a_verdict_the_page_says_where_the_earlier_worker_runs(
    ada: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    lost, client = frozen(tenants[0], superuser), signed_in(ada)
    said = text(client.get(page_of(lost)))
    assert "Make sure that the earlier worker has ended, then look it up" in said
    assert said.count("An earlier worker may still be alive.") == 1
    assert "Process 4711 on the host pay-7 is silent" in said
    report(FROZEN)
    assert "on the host pay-7 still reports that it runs." in text(client.get(page_of(lost)))
    deny(ada, lost)
    request_verb(ada, "redrive", lost.tenant_id)
    assert "may still be alive" in text(client.get("/requests/"))
    form = form_on(client.get(page_of(lost)).content.decode(), "abandon")

    thaw(lost)

    answer = press(client, lost.op_digest.hex(), "abandon", form)
    assert answer.status_code == 409
    assert "Earlier decisions invalidated, by a late outcome" in text(answer)
    assert "A worker reported late that it happened." in text(answer)
    assert "Nobody can agree to it any more" in text(answer)
    assert "No longer valid: a late outcome came after it" in text(answer)
    assert "may still be alive" not in text(answer)
    assert form_on(answer.content.decode(), "redrive") is None


@pytest.mark.long
def test_a_worker_that_has_parked_its_item_is_not_called_alive(ada: Any, tenants: tuple[str, str]) -> None:
    assert "may still be alive" not in text(signed_in(ada).get(page_of(parked(tenants[0], target="D", max_attempts=1))))


@pytest.mark.long
def test_an_abandoned_item_says_that_it_happened_after_all(ada: Any, tenants: tuple[str, str], superuser: Any) -> None:
    lost = frozen(tenants[0], superuser)
    deny(ada, lost)
    act_on(ada, "abandon", lost)
    thaw(lost)
    assert "a new operation would act a second time." in text(signed_in(ada).get(page_of(lost)))


def test_a_double_effect_is_shown_everywhere_until_somebody_closes_it(twice: Claim, ada: Any, superuser: Any) -> None:
    client = signed_in(ada)
    overview, page = client.get("/"), client.get(page_of(twice))
    (owner,) = superuser.execute("SELECT owner FROM job_type WHERE name = 'test.job'").fetchone()
    assert "1 item of test.job happened twice" in text(overview)
    assert f"Next: {owner} must check" in text(overview)
    assert page_of(twice) in overview.content.decode()
    assert "All clear" not in text(overview)
    assert "What is known Happened twice." in text(page)
    assert "Done" not in text(page).partition("Next step")[0]
    assert 'fencewatch_double_effects{job_type="test.job"} 1.0' in exposition()
    assert [finding.mark for finding in double_effects()] == ["WRONG"]
    form = form_on(page.content.decode(), "close-double")

    assert close(client, twice, form).status_code == 303

    assert audit_entries(superuser, "close_double") == [
        (ada.pk, "close_double", "applied", None, "succeeded", "succeeded", WHY)
    ]
    assert "All clear" in text(client.get("/"))
    assert "Happened twice." in (said := text(client.get(page_of(twice))))
    assert "ada closed this" in said
    assert 'fencewatch_double_effects{job_type="test.job"} 0.0' in exposition()
    assert list(double_effects()) == []


@pytest.mark.long
def test_only_an_operator_of_its_tenant_closes_it_with_a_reason_and_as_it_was_shown(
    twice: Claim, ada: Any, bob: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    def form_of(client: Any) -> Any:
        return form_on(client.get(page_of(twice)).content.decode(), "close-double")

    viewer, stranger = signed_in(add_person("vic", tenants[0], role="viewer")), signed_in(add_person("sam", tenants[1]))
    client, other = signed_in(ada), signed_in(bob)
    assert ("happened twice" in text(viewer.get("/")), form_of(viewer)) == (True, None)
    assert "All clear" in text(stranger.get("/"))
    assert [close(one, twice, form_of(client)).status_code for one in (viewer, stranger)] == [403, 404]
    assert close(client, twice, form_of(client), reason=" ").status_code == 422
    assert "Another effect became known" in text(close(client, twice, form_of(client), effects="1"))
    assert doubles(superuser) == [(2, True)]
    later = form_of(other)
    assert close(client, twice, form_of(client)).status_code == 303
    assert "Another person may have closed it" in text(close(other, twice, later))


def test_each_new_double_effect_is_told_once(twice: Claim, ada: Any, bob: Any, superuser: Any) -> None:
    told: list[Message] = []

    def sending(messages: list[Message]) -> list[Sent]:
        told.extend(messages)
        return [Sent(took=1, failures=()) for _ in messages]

    channels = [Channel(name="ops", urls=("json://127.0.0.1/",), states=(), trouble=True, quiet_minutes=0)]
    assert [notify(channels, sending=sending) for _ in range(2)] == [1, 0]
    happen_twice(ada, bob, twice.tenant_id, superuser, "op-2")
    assert notify(channels, sending=sending) == 1
    assert [message.title for message in told] == [
        "Fencewatch: 1 item of test.job happened twice",
        "Fencewatch: 2 items of test.job happened twice",
    ]
    assert "must check the other system" in told[0].body


@pytest.mark.long
def test_retention_keeps_the_item_until_somebody_closes_it_in_the_archive(
    twice: Claim, ada: Any, superuser: Any
) -> None:
    def removed() -> int:
        retire()
        hour_goes_by(superuser)
        return retire()[1]

    age_items(superuser)
    assert (archive_items(superuser), removed()) == (1, 0)
    client = signed_in(ada)
    assert close(client, twice, form_on(client.get(page_of(twice)).content.decode(), "close-double")).status_code == 303
    assert (removed(), doubles(superuser)) == (1, [])


@pytest.mark.usefixtures("twice")
def test_a_double_effect_is_audited_before_anybody_closes_it(superuser: Any) -> None:
    found = superuser.execute(
        "SELECT e.subject -> 'effects' FROM audit_entry e JOIN double_effect d USING (op_digest, tenant_digest)"
        " WHERE e.verb = 'double_effect'"
    )
    assert found.fetchall() == [(2,)]
