"""A lookup's trial, in the keeper and in `keeper --check --try-lookups`, and that command's warnings and suggestions."""

import re

import pytest

from fencewatch.workitems.features.foreign import lookup
from fencewatch.workitems.features.foreign.made_up import unlike
from fencewatch.workitems.features.foreign.replies import PAUSE
from fencewatch.workitems.features.foreign.try_lookups import try_out
from tests.factories.lookups import DAY, DOUBT, NO, NOT_FOUND, YES, Table, is_made_up, row

HEAD = '[job_types.refund.reconcile]\nunique_across_tenants = true\nnot_found = "did not happen"\n'
SUCCESSES = Table([row(f"op-{n}", age=n * DAY, key=f"op-{n}", account_id="ours") for n in (2, 3)])


def paged(records, asked):
    return {"asked": asked, "result": {"payments": records}, "paging": {"limit": 30}}


def record(asked, **more):
    return {"id": f"re_{asked}", "charge": asked, "metadata": {"job": asked}, "status": "succeeded", **more}


def events(asked):
    return [record(asked, id=f"{asked}/{to}", recipient=to, message={"id": f"m_{asked}"}) for to in "ab"]


@pytest.fixture
def try_it(read, system):
    def try_it(text, reply, rows=SUCCESSES):
        system.answer_to = lambda path, _: (200, reply(path[-4:], path[-4:] in ("op-2", "op-3")))
        (job,), said = read(text), []
        return try_out(job.name, job.look_up, rows, say=said.append), said

    return try_it


@pytest.mark.parametrize(
    ("path", "reply", "lines"),
    [
        (
            "refunds?job={operation_id}",
            lambda asked, is_paid: paged([record(asked, status="approved")] if is_paid else [], asked),
            {'list_field = "result.payments"', 'match = { "metadata.job" = "{operation_id}" }'}
            | {'happened = ["approved"]', "paging = { size = 30 }"},
        ),
        (
            "{account_id}/refunds?job={key}",
            lambda asked, is_paid: {
                "data": [record(asked)] if is_paid else [],
                "meta": {"cursor": "", "next_cursor": None},
            },
            {'list_field = "data"', 'match = { "metadata.job" = "{key}" }', 'same_for_all_attempts = ["key"]'}
            | {'paging = { next = "meta.next_cursor" }', 'account = ["account_id"]', 'unique = ["key"]'},
        ),
        (
            "events?tag={operation_id}",
            lambda asked, is_paid: {"items": events(asked) if is_paid else [], "paging": {"next": "/2"}},
            {'list_field = "items"', 'match = { "metadata.job" = "{operation_id}" }'}
            | {'paging = "until an empty page"', 'effect_field = "message.id"'},
        ),
    ],
)
def test_the_suggested_lines_settle_a_lookup(try_it, read, path, reply, lines):
    text, added = HEAD + f'url = "${{SYSTEM}}/{path}"\n', []
    assert not try_it(text, reply)[0]
    for _ in range(3):
        works, said = try_it(text + "\n".join(added), reply)
        added += [line.strip() for line in said if line.startswith("  ")]
    assert (works, {line.partition("  #")[0] for line in added}) == (True, lines)
    assert "op-" not in str(added + said)
    look_up = read(text + "\n".join(added))[0].look_up
    rows = [row(one, key=one, account_id="ours", attempts=3) for one in ("op-2", "op-9")]
    assert [look_up.ask(one, SUCCESSES).verdict for one in rows] == [YES, NO]


def test_a_list_that_says_nothing_of_its_pages_gets_no_guessed_size(try_it):
    text = HEAD + 'url = "${SYSTEM}/refunds?job={operation_id}"\nmatch.metadata.job = "{operation_id}"'
    _, said = try_it(text, lambda asked, is_paid: [record(asked)] if is_paid else [])
    assert said[-1].startswith("  paging = { size = N }  # N is in the target's documentation")


def test_a_refund_lookup_that_returns_the_charge_is_warned_of(try_it):
    _, said = try_it(HEAD + 'url = "${SYSTEM}/charges/{operation_id}"', lambda asked, _: record(asked, object="charge"))
    assert said[-1] == "Warning: the URL looks wrong. It returns a charge, which exists whether or not it was refunded."


def test_a_table_without_successes_is_tried_on_the_known_one(try_it):
    def reply(asked, is_paid):
        return {"data": [record(asked)] if is_paid else [], "has_more": False}

    text = HEAD + 'url = "${SYSTEM}/refunds?job={operation_id}"\nmatch.metadata.job = "{operation_id}"\n'
    works, said = try_it(text, reply, Table())
    assert (works, "known_success = {" in said[-1]) == (False, True)
    assert try_it(text + 'known_success = { operation_id = "op-2", at = 2020-03-01 }', reply, Table())[0]


@pytest.mark.parametrize(
    ("lookup", "shared"),
    [
        ('url = "${SYSTEM}/charges/{operation_id}"', "charges"),
        ('url = "${SYSTEM}/refunds"\nmatch.charge = "{operation_id}"', "charge"),
        ('url = "${SYSTEM}/refunds"\nmatch.metadata.charge = "{operation_id}"', ""),
        ('database = "dbname=a"\nquery = "SELECT 1 FROM refund WHERE charge_id::text = :operation_id"', "charge_id"),
        ('database = "dbname=a"\nquery = "SELECT 1 FROM refund r WHERE :operation_id = r.customer"', "r.customer"),
        ('database = "dbname=a"\nquery = "SELECT 1 FROM refund WHERE request = :operation_id"', ""),
    ],
)
def test_the_start_warns_of_a_name_that_other_operations_may_share(read, system, lookup, shared):
    warnings = [note.partition(", which")[0] for note in read(HEAD + lookup)[0].notes if "Warning" in note]
    assert warnings == ([f"The lookup of refund: Warning: it names a record by {shared}"] if shared else [])


def test_the_start_names_each_line_that_an_older_file_lacks(read, system):
    text = HEAD + 'url = "${SYSTEM}/refunds?key={key}"\nhappened = ["paid"]\ndid_not_happen = ["failed"]\n'
    lines = ['match = { "metadata.operation_id" = "{operation_id}" }', 'unique = ["key"]']
    lines += ['same_for_all_attempts = ["key"]', "paging = { size = 100 }"]
    assert [line in note for line, note in zip(lines, read(text)[0].notes, strict=True)] == [True] * 4
    assert read(text + "\n".join(['match.key = "{key}"', *lines[1:]]))[0].notes == []


PAID, NO_SUCH_CHARGE = (200, {"id": "re_1", "status": "paid"}), {"error": {"code": "resource_missing"}}


@pytest.fixture
def by_id(read, system):
    """Returns a lookup whose target has paid op-1 to op-3, does not know op-4, and gives this reply to a made-up job."""

    def by_id(unknown, line=""):
        system.answer_to = lambda path, _: unknown if is_made_up(path) else NOT_FOUND if "op-4" in path else PAID
        return read(HEAD + 'url = "${SYSTEM}/refunds/{operation_id}"\n' + line)[0].look_up

    return by_id


@pytest.mark.parametrize(
    ("unknown", "line", "passes"),
    [
        (NOT_FOUND, "", True),
        ((404, b"<html>"), "", True),
        ((400, NO_SUCH_CHARGE), "", True),
        ((400, {"error": "no such id"}), "", False),
        ((400, {"error": "no such id"}), 'not_found_text = "}"', True),
        ((500, {"error": "no such id"}), 'not_found_text = "}"', False),
        ((404, b"404 page not found"), "", False),
        ((200, {"error": "busy"}), "", False),
        ((200, {"id": "re_1", "status": "pending"}), "", False),
        (PAID, "", False),
    ],
)
def test_the_keeper_and_the_command_judge_the_reply_to_a_made_up_job_alike(by_id, unknown, line, passes):
    answers = [by_id(unknown, line).ask(row(one), SUCCESSES) for one in ("op-1", "op-4")]
    assert [one.verdict for one in answers] == ([YES, NO] if passes else [DOUBT, DOUBT])
    assert ["advice" in one.evidence for one in answers] == [not passes] * 2
    assert try_out("refund", by_id(unknown, line), SUCCESSES, say=lambda _: None) == passes


def test_a_pass_saves_requests_until_it_expires(by_id, system, monkeypatch):
    def requests(operation):
        system.paths.clear()
        return look_up.ask(row(operation), SUCCESSES).verdict, len(system.paths)

    look_up = by_id(NOT_FOUND)
    assert [requests(one) for one in ("op-1", "op-1", "op-4")] == [(YES, 3), (YES, 1), (NO, 3)]
    monkeypatch.setattr(lookup, "TRIAL_VALID_SECONDS", 0)
    assert requests("op-4") == (NO, 4)
    system.answer_to = lambda *_: PAID
    assert requests("op-1") == (DOUBT, 3)


def test_a_pass_in_one_account_does_not_cover_another(read, system):
    system.answer_to = lambda path, _: NOT_FOUND if is_made_up(path) and "sandbox" not in path else PAID
    look_up = read(HEAD + 'url = "${SYSTEM}/{tenant_id}/refunds/{operation_id}"')[0].look_up
    verdicts = [look_up.ask(row(tenant_id=one), SUCCESSES).verdict for one in ("north", "south", "sandbox")]
    assert verdicts == [YES, YES, DOUBT]


def test_a_rate_limit_in_the_trial_pauses_the_lookups(by_id):
    assert by_id((429, {}, {"Retry-After": "30"})).ask(row(), SUCCESSES).evidence[PAUSE] == 30


def test_a_made_up_id_keeps_the_prefix_that_is_stripped(read, system):
    system.answer_to = lambda path, _: PAID if path in ("/old", "/new") else NOT_FOUND
    look_up = read(HEAD + 'url = "${SYSTEM}/{operation_id}"\nstrip_prefix = "v2-"')[0].look_up
    assert (look_up.ask(row("v2-new"), Table([row("v2-old")])).verdict, len(system.paths)) == (YES, 3)


@pytest.mark.parametrize(
    ("value", "form"),
    [
        ("7", r"2\d{9}"),
        ("1234567890123456789", r"12345678901\d{8}"),
        ("12.50", r"12\.\d+"),
        ("0b9e1c52-7d0a-4c1e-9f3b-5a6d7e8f9a0b", r"0b9e1c52-7d0a-4c1e-9f3b-5a6d[0-9a-f]{8}"),
        ("01ARZ3NDEKTSV4RRFFQ69G5FAV", r"01ARZ3NDEKTSV4RRFF[0-9A-F]{8}"),
        ("2024-02-29", r"19\d\d-02-29"),
        ("ann@example.com", r"ann@example\.com[a-f]{8}"),
        ("{1,2}", r"\{1,\d{10}\}"),
        ('{"order": 7, "to": ["a"], "gift": true}', r'\{"order": 2\d{9}, "to": \["a[a-f]{8}"\], "gift": true\}'),
    ],
)
def test_a_made_up_value_has_the_form_of_the_real_one(value, form):
    assert re.fullmatch(form, made_up := unlike(value))
    assert made_up != value
