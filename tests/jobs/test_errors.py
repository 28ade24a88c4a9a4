"""Errors of handlers and reconcilers: the log gets them without values, and the database stores them completely."""

import json
import re
from typing import Any
from urllib.parse import quote

import pytest

from fencewatch.workitems import protocol
from fencewatch.workitems.errors import Terminal
from fencewatch.workitems.jobs import Target, Work
from fencewatch.workitems.jobs.handler_errors import MASK, TEXT, causes, masked, text_of
from fencewatch.workitems.worker.runner import ClaimOutcome, run_one
from tests.factories.items import claim_one, let_leases_run_out
from tests.factories.jobs import define_and_sync, enqueue, make_due, state_and_outcome

SCHEMA = {1: {"type": "object", "properties": {"version": {"const": 1}, "to": {}, "amount": {}, "note": {}}}}


def stored_errors(superuser: Any) -> list[tuple[Any, ...]]:
    return list(superuser.execute("SELECT fence, kind, text FROM handler_error ORDER BY error_id").fetchall())


def error_events(superuser: Any) -> list[tuple[Any, ...]]:
    found = superuser.execute("SELECT verb, outcome_code FROM work_event WHERE verb = 'error' ORDER BY event_id")
    return list(found.fetchall())


# -- In the database
# --------------------------------------------------------------------------------------------------------


def test_an_error_before_the_effect_is_stored_with_its_line(tenants: tuple[str, str], superuser: Any) -> None:
    def fails(work: Work) -> str:
        try:
            raise KeyError("iban")
        except KeyError as error:
            raise ValueError("no account \x00 for op-1") from error

    enqueue(tenants[0], job=(job := define_and_sync(Target.C, fails)))
    ran = run_one(job)
    assert ran
    assert ran.ended == ClaimOutcome.RELEASED
    ((fence, kind, text),) = stored_errors(superuser)
    assert (fence, kind) == (ran.claim.fence, "ValueError")
    assert re.search(r"^ValueError: no account . for op-1\n  test_errors\.py:\d+ in fails\n", text)
    assert re.search(r"caused by KeyError: 'iban'\n  test_errors\.py:\d+ in fails$", text)
    assert error_events(superuser) == [("error", "ValueError")]


def test_errors_of_doubts_failures_and_reconcilers_are_stored(tenants: tuple[str, str], superuser: Any) -> None:
    def breaks_off(work: Work) -> str:
        with work.effect():
            raise ConnectionError("the line went dead")

    def declined(work: Work) -> str:
        try:
            raise RuntimeError("card 4711 is blocked")
        except RuntimeError as error:
            raise Terminal("card_blocked") from error

    def asks(work: Work) -> Any:
        raise TimeoutError("nobody answers")

    enqueue(tenants[0], job=(job := define_and_sync(Target.C, breaks_off, name="a", reconcile=asks)))
    run_one(job)
    assert state_and_outcome(tenants[0]) == ("unknown", "ambiguous:ConnectionError")
    enqueue(tenants[1], job=(job := define_and_sync(Target.C, declined, name="b")))
    run_one(job)
    assert state_and_outcome(tenants[1]) == ("failed_terminal", "card_blocked")
    texts = [text for _, _, text in stored_errors(superuser)]
    assert ["the line went dead" in texts[0], "nobody answers" in texts[1], "card 4711" in texts[2]] == [True] * 3
    assert [code for _, code in error_events(superuser)] == ["ConnectionError", "TimeoutError", "Terminal"]


def test_an_error_that_cannot_be_stored_changes_no_outcome(
    tenants: tuple[str, str], superuser: Any, caplog: pytest.LogCaptureFixture
) -> None:
    def fails(work: Work) -> str:
        raise ValueError("x")

    superuser.execute("REVOKE EXECUTE ON FUNCTION fencewatch.note_error FROM fencewatch_worker")
    enqueue(tenants[0], job=(job := define_and_sync(Target.C, fails)))
    ran = run_one(job)
    assert ran
    assert ran.ended == ClaimOutcome.RELEASED
    assert "could not record" in caplog.text


def test_only_the_newest_errors_of_an_item_are_stored(tenants: tuple[str, str], superuser: Any) -> None:
    def fails(work: Work) -> str:
        raise ModuleNotFoundError("a deploy lacks something")  # such claims use up no attempt

    enqueue(tenants[0], job=(job := define_and_sync(Target.C, fails, backoff=0)))
    fences = []
    for _ in range(23):
        make_due(superuser)
        ran = run_one(job)
        assert ran
        fences.append(ran.claim.fence)
    assert [fence for fence, _, _ in stored_errors(superuser)] == fences[-20:]


def test_a_lost_claim_can_store_no_error(tenants: tuple[str, str], superuser: Any) -> None:
    enqueue(tenants[0], job=(job := define_and_sync(Target.C)))
    lost, _ = claim_one("first", job_type=job.name), let_leases_run_out(superuser)
    holds = claim_one("second", job_type=job.name)
    assert not protocol.note_error(lost, kind="ValueError", text="late")
    assert not protocol.note_error(holds._replace(worker="third"), kind="ValueError", text="forged")
    assert protocol.note_error(holds, kind="ValueError", text="mine")
    assert [text for _, _, text in stored_errors(superuser)] == ["mine"]


# -- In the log -------------------------------------------------------------------------------------------------------


def test_the_log_has_the_message_without_identifiers_and_values(
    tenants: tuple[str, str], caplog: pytest.LogCaptureFixture
) -> None:
    to = 'Zoë "the\tfox" O\'Neil & sons/berlin'
    body = {
        "version": 1,
        "to": {"name": to, "tags": ["EUR", True, 1]},
        "amount": 770025055,
        "note": {"zoe-470000011": None},
    }

    def fails(work: Work) -> str:
        texts = [
            *(to, to.upper(), quote(to), quote(to, safe=""), json.dumps(to), repr(to), repr(to.encode()), to[3:20]),
            *(work.tenant_id, work.operation_id.upper(), work.claim.payload_ref, quote(work.claim.payload_ref)),
            *(work.identity_key, str(dict(work.payload)), "the amount 770025055 in EUR is True for 1 account"),
        ]
        raise ValueError("refused by the bank: " + "; ".join(texts)) from KeyError(to)

    enqueue(
        tenants[0],
        "invoice/770000077",
        job=(job := define_and_sync(Target.C, fails, schema=SCHEMA)),
        body=json.dumps(body).encode(),
    )
    ran = run_one(job)
    assert ran
    (line,) = [record.getMessage() for record in caplog.records if "raised" in record.getMessage()]
    assert "ValueError: refused by the bank: " + MASK in line
    assert f"the amount {MASK} in EUR is True for 1 account" in line
    assert f"caused by KeyError: '{MASK}'" in line
    # The text before that contains the item's short digest, which may hold any two letters.
    raised = line.partition(" raised ")[2].lower().replace("tests/", "")
    for secret in (
        "zo",
        "fox",
        "neil",
        "berlin",
        "770025055",
        "470000011",
        tenants[0],
        "invoice",
        "770000077",
        ran.claim.payload_ref,
    ):
        assert secret not in raised, secret


def test_a_masked_text_is_limited_and_does_not_end_with_part_of_a_value() -> None:
    secret = "s3cret-" * 40
    for place in range(TEXT - 300, TEXT + 10, 7):
        (text,) = masked(["-" * place + secret], [secret])
        assert "s3cret" not in text
        assert len(text) <= TEXT + len(MASK)


def test_the_beginning_or_the_end_of_a_value_is_masked_too() -> None:
    texts = ["card 4111111111... was refused", "card ...220042 was refused", "account DE8937 is closed"]
    assert masked(texts, ["4111111111220042", "DE89370400"]) == [
        f"card {MASK}... was refused",
        f"card ...{MASK} was refused",
        f"account {MASK} is closed",
    ]


def test_an_error_without_a_text_is_shown_by_its_type() -> None:
    class Unprintable(Exception):
        def __str__(self) -> str:
            raise RuntimeError

    looped = ValueError("round")
    looped.__cause__ = KeyError("and round")
    looped.__cause__.__cause__ = looped
    assert text_of(causes(Unprintable())) == "Unprintable: (no text)"
    assert text_of(causes(ValueError("half \ud800"))) == "ValueError: half ?"
    assert text_of(causes(looped)).count("round") == 2
    assert len(text_of(causes(ValueError("x" * 10**6)))) < 2_000


@pytest.mark.parametrize(
    ("text", "secret", "expected"),
    [
        ("3 attempts remaining in the domain", "main", "3 attempts remaining in the domain"),
        ("Maintenance of main, MAIN and 'Main'", "main", "Maintenance of #, # and '#'"),
        ("refunding failed", "fund", "refunding failed"),
        ("the account is accountable", "account-7731", "the # is accountable"),
        ("остановка", "танов", "остановка"),
        (r"to%2Fmain\nmain userMain main_7 7main", "main", r"to%2F#\n# user# #_7 7#"),
        ("no annasmith@example.org", "smith@example.org", "no #"),
        ("no wolfeschlegelsteins here", "wolfeschlegelstein", "no # here"),
        ("找不到山田太郎的账户", "山田太郎", "找不到#的账户"),
    ],
)
def test_masking_leaves_a_word_whole_or_hides_all_of_it(text: str, secret: str, expected: str) -> None:
    assert masked([text], [secret]) == [expected.replace("#", MASK)]
