"""Uploading a provider's report, mapping its columns, and reviewing its findings about unknown items."""

import re
from typing import Any
from uuid import UUID

import pytest
from django.test import Client

from fencewatch.workitems.features.reports import comparison
from fencewatch.workitems.identifiers import show
from tests.factories.batches import start
from tests.factories.items import guard_off, row
from tests.factories.page_forms import text
from tests.factories.people import add_person, signed_in
from tests.factories.provider_files import HEADINGS, covering, line, provider_file, unknown_payments
from tests.factories.report_pages import answer, compare, findings, form_of, report_of, send


@pytest.fixture
def ada(tenants: tuple[str, str]) -> Any:
    return signed_in(add_person("ada", tenants[0]))


def test_a_file_is_compared_after_one_click_and_the_next_file_without_any(
    ada: Any, superuser: Any, tenants: tuple[str, str]
) -> None:
    keys = unknown_payments(superuser, tenants[0], "op-1", "op-2", "op-3")
    lines = covering(line(keys["op-1"]), line(keys["op-2"], "failed"))
    asked = send(ada, provider_file(lines))
    assert "What do the columns mean?" in text(asked)
    assert form_of(asked) == {
        "key": "1", "status": "3", "kind": "", "amount": "2", "side": "", "sign": "", "time": "0", "values_of": "3",
        "value-0": "did_not_happen", "value-1": "happened",
    }  # fmt: skip
    assert findings(compare(ada, asked, complete="on")) == {"happened": 1, "did_not_happen": 1, "absent": 1}
    again = send(ada, provider_file([*lines, line(keys["op-3"], "returned")]))
    assert findings(again) == {"happened": 1, "did_not_happen": 1, "no_meaning": 1}
    says = "found by “Idempotency key”. It happened: paid. It did not happen: failed. No meaning yet: returned."
    assert says in text(again)


def test_another_status_gets_its_values_first(ada: Any, superuser: Any, tenants: tuple[str, str]) -> None:
    keys = unknown_payments(superuser, tenants[0], "op-1")
    headings = ("created", "key", "status", "result")
    lines = [("2026-01-01", keys["op-1"], "closed", "declined"), ("2026-01-02", "b", "closed", "odd")]
    asked = send(ada, provider_file(lines, headings=headings))
    assert form_of(asked)["status"] == "-1"
    again = compare(ada, asked, status="3")
    assert (again.status_code, form_of(again)["value-0"], form_of(again)["value-1"]) == (200, "did_not_happen", "")
    refused = compare(ada, again)
    assert refused.status_code == 422  # nobody has said what “odd” means
    assert findings(compare(ada, refused, **{"value-1": "neither"})) == {"did_not_happen": 1}


def test_that_an_export_is_complete_is_never_remembered(ada: Any, superuser: Any, tenants: tuple[str, str]) -> None:
    keys = unknown_payments(superuser, tenants[0], "op-1", "op-2")
    lines = covering(line(keys["op-1"]))
    asked = send(ada, provider_file(lines))
    assert findings(compare(ada, asked)) == {"happened": 1, "not_covered": 1}
    assert findings(compare(ada, asked, complete="on")) == {"happened": 1, "absent": 1}
    again = send(ada, provider_file(lines))
    assert findings(again) == {"happened": 1, "not_covered": 1}
    assert "Nobody has confirmed that the export is complete" in text(again)
    for page in (asked, again):
        assert "complete" not in form_of(ada.get(f"/reports/{report_of(page)}/?columns=change"))


def test_without_a_recognised_status_the_form_asks(ada: Any, superuser: Any, tenants: tuple[str, str]) -> None:
    """That a line is of the type "payment" says nothing about how it ended."""
    keys = unknown_payments(superuser, tenants[0], "op-1")
    lines = [("2026-01-01", keys["op-1"], "payment", "odrzucona"), ("2026-01-01", "b", "payment", "wykonana")]
    asked = send(ada, provider_file(lines, headings=("Data", "Klucz", "Type", "Stan")))
    refused = compare(ada, asked)
    assert (refused.status_code, "Choose the column that says how a payment ended" in text(refused)) == (422, True)
    assert compare(ada, refused).status_code == 422
    assert ada.post(f"/reports/{report_of(asked)}/", {"key": "1"}).status_code == 422
    values = compare(ada, refused, status="3")
    assert findings(compare(ada, values, **{"value-0": "did_not_happen", "value-1": "happened"})) == {
        "did_not_happen": 1
    }
    assert findings(compare(ada, asked, status="")) == {"happened": 1}  # only if the person says so


def test_another_type_gets_its_values_first_and_the_rest_stays(ada: Any, superuser: Any, tenants: Any) -> None:
    """For a job type that sends refunds, the person maps the type "refund" to the job's own effect."""
    keys = unknown_payments(superuser, tenants[0], "op-1")
    asked = send(
        ada, provider_file([(keys["op-1"], "gone", "refund", "fee")], headings=("key", "status", "what", "type"))
    )
    again = compare(ada, asked, kind="2", complete="on", **{"value-0": "happened"})
    assert form_of(again).items() >= {"kind-2-0": "refund", "value-0": "happened", "complete": "on"}.items()
    assert findings(compare(ada, again)) == {"negative": 1}
    assert findings(compare(ada, again, **{"kind-2-0": "payment"})) == {"happened": 1}


def test_if_day_and_month_could_be_swapped_the_form_asks(ada: Any, superuser: Any, tenants: tuple[str, str]) -> None:
    keys = unknown_payments(superuser, tenants[0], "op-1")

    def file(*days: str) -> Any:
        return provider_file([(f"{day}/2026 00:00 UTC", keys["op-1"], "1.00", "pending") for day in days])

    compare(ada, send(ada, file("01/01", "13/01")))  # remembered, and nobody was asked
    asked = send(ada, file("01/01", "02/01"))
    refused = compare(ada, asked)
    assert (refused.status_code, "Day and month could be swapped" in text(refused)) == (422, True)
    assert "1 Feb 2026, 00:00 UTC" in text(compare(ada, refused, date_order="month-first"))
    assert "2 Jan 2026, 00:00 UTC" in text(compare(ada, refused, date_order="day-first"))
    assert "2 Jan 2026, 00:00 UTC" in text(send(ada, file("01/02", "01/13")))  # the file itself knows better


def test_what_an_earlier_release_remembered_or_found_is_asked_again(
    ada: Any, superuser: Any, tenants: tuple[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    keys = unknown_payments(superuser, tenants[0], "op-1", "op-2")
    lines = covering(line(keys["op-1"]))
    with monkeypatch.context() as earlier:  # its description of a file has fewer fields
        fields = ("encoding", "separator", "headings", "lines", "sha256", "sample", "values", "key")
        earlier.setattr(comparison, "asdict", lambda described: {name: getattr(described, name) for name in fields})
        address = f"/reports/{report_of(compare(ada, send(ada, provider_file(lines)), complete='on'))}/"
    each_line_happened = '{"key": 1, "status": null, "amount": 2, "time": 0, "meanings": {}}'
    superuser.execute("UPDATE report SET basis = NULL, chosen = %s", [each_line_happened])
    superuser.execute("UPDATE report_columns SET chosen = %s", [each_line_happened.replace("null", "3")])
    superuser.execute(
        "INSERT INTO report_columns SELECT job_type, sha256(%s), %s, chosen_by FROM report_columns",
        ["\x1f".join(HEADINGS).encode(), each_line_happened],
    )
    assert "map the columns" in text(ada.post(address + "verdicts/", follow=True))
    for page in (ada.get(address), send(ada, provider_file(lines))):
        assert ("What do the columns mean?" in text(page), form_of(page)["status"]) == (True, "3")
    assert findings(compare(ada, ada.get(address), complete="on")) == {"happened": 1, "absent": 1}
    assert superuser.execute(
        "SELECT count(*) FROM report_columns WHERE chosen = %s", [each_line_happened]
    ).fetchone() == (1,)


def test_the_first_lines_and_the_skipped_ones_are_shown_before_a_verdict(
    ada: Any, superuser: Any, tenants: Any
) -> None:
    keys = unknown_payments(superuser, tenants[0], "op-1")
    content = (
        f"Payouts <b>Pay\n\ncreated;key;amount;status\n1767268800;{keys['op-1']};1.234,50;paid\n"
        "1767272400;re_123456789;-25;paid\nsoon;re_987654321;25;<i>odd\n;Total;1.234,50;\n"
    )
    asked = send(ada, content.encode())
    page = answer(ada, asked, sign="plus")
    shown = " ".join(text(page).split())
    assert f"4 It happened {keys['op-1'][:3]}… 1 Jan 2026, 12:00 UTC 1.234,50 paid" in shown
    assert "5 A refund or reversal re_… 1 Jan 2026, 13:00 UTC -25 paid 6 Neither re_… not understood 25" in shown
    for each in (asked, page):
        assert re.search(r"Skipped: line 1 \(.*\); line 7 \(.*total.*\)\.", text(each))
        assert not re.search(f"<i>|<b>Pay|{keys['op-1']}|re_123456789", each.content.decode())


def test_the_second_person_reads_that_a_verdict_rests_on_absence(superuser: Any, tenants: tuple[str, str]) -> None:
    keys = unknown_payments(superuser, tenants[0], "op-1", "op-2")
    person, bo = add_person("ada", tenants[0]), signed_in(add_person("bo", tenants[0]))
    ada = signed_in(person)
    asked = send(ada, provider_file(covering(line(keys["op-1"]))))
    superuser.execute("UPDATE job_type SET reconciles = false, no_reconciler_because = 'none'")
    for complete in ("", "on"):
        compare(ada, asked, complete=complete)
        address = ada.post(f"/reports/{report_of(asked)}/verdicts/")["Location"]
        start(person, UUID(address.split("/")[-2]))
        shown = text(bo.get(address))
        assert "Your decision" in shown
        assert ("For 1 item, “did not happen” rests on absence from the file" in shown) == bool(complete)
        assert ("absence" in shown) == bool(complete)


def test_a_wrong_choice_is_refused_with_the_reason(ada: Any, superuser: Any, tenants: tuple[str, str]) -> None:
    unknown_payments(superuser, tenants[0], "op-1")
    asked = send(ada, provider_file([line(str(number)) for number in range(70)]))
    wrong = {
        "too many different values": {"status": "1"},
        "Enter both times": {"since": "2026-01-02T00:00", "until": "2026-01-01T00:00"},
        "Select a valid choice": {"key": "99"},
    }
    for message, changed in [*wrong.items(), ("Enter both times", {"since": "0001-01-01", "until": "2026-01-01"})]:
        page = compare(ada, asked, **changed)
        assert (page.status_code, message in text(page)) == (422, True), message


def test_a_file_that_cannot_be_read_is_refused_and_not_kept(ada: Any, superuser: Any, tenants: tuple[str, str]) -> None:
    unknown_payments(superuser, tenants[0], "op-1")
    page = send(ada, provider_file([line("one"), ("two",)]))
    assert page.status_code == 422
    assert "Line 3 has 1 field, but the headings have 4" in text(page)
    assert "Choose a file" in text(ada.post("/reports/", {"type": "test.job"}))
    assert superuser.execute("SELECT count(*) FROM report").fetchone() == (0,)
    assert send(ada, provider_file([line("Müller")], encoding="cp1252"), encoding="cp1252").status_code == 200


def test_a_file_belongs_to_its_sender(ada: Any, superuser: Any, tenants: tuple[str, str]) -> None:
    keys = unknown_payments(superuser, tenants[0], "op-1")
    address = send(ada, provider_file([line(keys["op-1"])])).redirect_chain[-1][0]
    bo = signed_in(add_person("bo", None))
    answers = [bo.get(address), bo.post(address), bo.get(address + "happened.csv"), bo.post(address + "verdicts/")]
    assert [answer.status_code for answer in answers] == [404] * 4
    assert signed_in(add_person("vera", tenants[0], role="viewer")).get(address).status_code == 404
    stranger = Client()
    answers = [stranger.post("/reports/"), stranger.post(address), stranger.get(address + "happened.csv")]
    assert {answer["Location"].partition("?")[0] for answer in answers} == {"/sign-in/"}


def test_who_may_record_no_verdict_is_told_so(superuser: Any, tenants: tuple[str, str]) -> None:
    unknown_payments(superuser, tenants[0], "op-1")
    page = send(signed_in(add_person("vera", tenants[0], role="viewer")), provider_file([line("a")]))
    assert (page.status_code, "permission “verdict”" in text(page)) == (403, True)


def test_a_list_has_digests_only_and_the_verdicts_become_a_batch(
    ada: Any, superuser: Any, tenants: tuple[str, str]
) -> None:
    keys = unknown_payments(superuser, tenants[0], "op-1")
    page = compare(ada, send(ada, provider_file([line(keys["op-1"])])))
    address = page.redirect_chain[-1][0]
    listed = b"".join(ada.get(address + "happened.csv").streaming_content).decode().splitlines()
    item = row(tenants[0], "op-1")
    assert listed == [
        '"item","tenant","lines","finding","item_shown","tenant_shown"',
        f'"{item["op_digest"].hex()}","{item["tenant_digest"].hex()}","1","happened","{show(item["op_digest"])}","North"',
    ]
    assert ada.get(address + "anything.csv").status_code == 404
    assert "Prepare 1 verdict" in text(page)
    answer = ada.post(address + "verdicts/")
    (batch,) = superuser.execute("SELECT batch_id FROM batch WHERE takes_two").fetchone()
    assert (answer.status_code, answer["Location"]) == (303, f"/batches/{batch}/")
    shown = text(ada.get(answer["Location"]))
    assert "1 of the items happened and 0 did not" in shown
    assert "it happened · " in shown
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET updated_at = clock_timestamp()")
    assert "have changed since the comparison" in text(ada.post(address + "verdicts/", follow=True))
