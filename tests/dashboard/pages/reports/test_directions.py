"""The page and the command ask about an unused column of debits and credits before they give a verdict."""

import io
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest
from django.core.management import CommandError, call_command

from fencewatch.dashboard.pages.reports.forms import NO_SIDE
from fencewatch.dashboard.people import tokens
from tests.factories.page_forms import text
from tests.factories.people import add_person, signed_in
from tests.factories.provider_files import provider_file, unknown_payments
from tests.factories.report_pages import compare, findings, form_of, report_of, send

QUESTION = "Does the column “Code” (C, D) say debit or credit?"
OF_LETTER = "Does D in the column “Direction” mean a debit or a deposit?"


@pytest.fixture
def ada(tenants: tuple[str, str], monkeypatch: pytest.MonkeyPatch) -> Any:
    user = add_person("ada", tenants[0])
    monkeypatch.setenv("FENCEWATCH_TOKEN", tokens.make(user=user, label="test", days=1))
    return signed_in(user)


@pytest.fixture
def statement(superuser: Any, tenants: tuple[str, str]) -> bytes:
    keys = unknown_payments(superuser, tenants[0], "paid", "returned")
    lines = [
        ("2026-01-01+02:00", keys[name], code, "12.50", "paid") for name, code in (("paid", "D"), ("returned", "C"))
    ]
    return provider_file(lines, headings=("Date", "Reference", "Code", "Amount", "Status")).getvalue()


def test_the_form_compares_nothing_until_the_column_is_chosen(ada: Any, statement: bytes) -> None:
    asked = send(ada, statement)
    assert QUESTION in text(asked)
    refused = compare(ada, asked)
    assert (refused.status_code, text(refused).count(QUESTION)) == (422, 1)
    compared = compare(ada, refused, side="2", sign="minus")
    assert findings(compared) == {"happened": 1, "negative": 1}
    assert "1 Jan 2026 12.50 D" in text(compared)


def test_the_answer_to_ignore_the_column_is_remembered(ada: Any, statement: bytes) -> None:
    assert findings(compare(ada, send(ada, statement), side=str(NO_SIDE))) == {"happened": 2}
    again = send(ada, statement)
    assert findings(again) == {"happened": 2}
    assert form_of(ada.get(f"/reports/{report_of(again)}/?columns=change"))["side"] == str(NO_SIDE)


def test_a_mapping_of_an_earlier_release_is_kept_but_gives_no_verdict_until_the_answer(
    ada: Any, statement: bytes, superuser: Any, tmp_path: Path
) -> None:
    old = report_of(compare(ada, send(ada, statement), side=str(NO_SIDE), sign="plus"))
    for table in ("report", "report_columns"):
        superuser.execute(f"UPDATE {table} SET chosen = chosen - 'not_sides'")
    refused = text(ada.post(f"/reports/{old}/verdicts/", follow=True))
    assert "Nothing was done: map the columns of this file again." in refused
    (file := tmp_path / "statement.csv").write_bytes(statement)
    command = ("report", str(file), "--job-type", "test.job")
    with pytest.raises(CommandError, match=r"“Code” \(C, D\) say debit or credit.*Answer this once: .*/reports/"):
        call_command(*command)
    asked = send(ada, statement)
    assert (QUESTION in text(asked), form_of(asked)["sign"]) == (True, "plus")
    compare(ada, asked, side="2")
    call_command(*command, stdout=(out := io.StringIO()))
    assert "Debits are marked in “Code”." in out.getvalue()


def with_directions(keys: Mapping[str, str], **letters: str) -> bytes:
    lines = [("2026-01-01+02:00", keys[name], letter, "12.50", "paid") for name, letter in letters.items()]
    return provider_file(lines, headings=("Date", "Reference", "Direction", "Amount", "Status")).getvalue()


def test_a_file_with_only_d_gives_no_verdict_until_the_user_says_what_d_means(
    ada: Any, superuser: Any, tenants: tuple[str, str], tmp_path: Path
) -> None:
    only_d = with_directions(unknown_payments(superuser, tenants[0], "returned"), returned="D")
    refused = compare(ada, send(ada, only_d), sign="minus")
    assert (refused.status_code, findings(refused), text(refused).count(OF_LETTER)) == (422, {}, 1)
    assert findings(compare(ada, refused, letter="plus")) == {"negative": 1}
    again = send(ada, only_d)
    assert findings(again) == {"negative": 1}
    assert findings(compare(ada, ada.get(f"/reports/{report_of(again)}/?columns=change"), letter="minus")) == {
        "happened": 1
    }

    superuser.execute("UPDATE report_columns SET chosen = chosen - 'letters'")  # as an earlier release has stored it
    (file := tmp_path / "statement.csv").write_bytes(only_d)
    with pytest.raises(CommandError, match=OF_LETTER):
        call_command("report", str(file), "--job-type", "test.job")


def test_an_earlier_file_with_both_letters_tells_what_d_means(
    ada: Any, superuser: Any, tenants: tuple[str, str]
) -> None:
    keys = unknown_payments(superuser, tenants[0], "paid", "returned")
    both = with_directions(keys, paid="D", returned="C")
    compare(ada, send(ada, both), sign="minus")
    assert findings(send(ada, with_directions(keys, paid="D")))["happened"] == 1
    superuser.execute("UPDATE report_columns SET chosen = chosen - 'letters'")  # as an earlier release has stored it
    send(ada, both)
    assert findings(send(ada, with_directions(keys, paid="D")))["happened"] == 1
