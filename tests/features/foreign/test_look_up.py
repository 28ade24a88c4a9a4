"""The verdict for each lookup reply or SQL row, and the escaping of identifiers. test_proof.py tests absence."""

import json
import os
from uuid import uuid4

import pytest
from psycopg.conninfo import make_conninfo

from fencewatch.demo import servers
from tests.fixtures.cluster import PASSWORDS

HEAD = "[job_types.refund.reconcile]\n"
URL = HEAD + 'url = "${SYSTEM}/{tenant_id}/refunds/{operation_id}"\n'
SQL = HEAD + 'database = "${SHOP_DATABASE_URL}"\n'
WHERE = "WHERE tenant = :tenant_id AND id = :operation_id"
FINAL = 'did_not_happen = ["failed"]\n'
TRUSTS = 'not_found = "did not happen"\n'
WHOLE = 'paging = "none"\n'
MATCH = 'match.key = "{operation_id}"\n'
OURS = {"id": "re_1", "key": "op-1"}
PAID, FAILED = {**OURS, "status": "succeeded"}, {**OURS, "status": "failed"}
YES, NO, DOUBT = "happened", "did_not_happen", "cannot_tell"
PAGE = b"<!doctype html><title>Not Found</title>"


@pytest.fixture
def ask(read):
    def ask(text, operation_id="op-1", tenant_id="north"):
        answer = read(text)[0].look_up.find({"tenant_id": tenant_id, "operation_id": operation_id}).answer
        assert not any(private in json.dumps(answer.evidence) for private in ("op-1", "north", "re_1", "hunter"))
        assert not answer.is_refusal  # that would end the item without a person
        return answer

    return ask


@pytest.mark.parametrize(
    ("more", "status", "body", "verdict"),
    [
        ("", 200, PAID, YES),
        ("", 200, {"refund": PAID}, YES),
        *((TRUSTS, 200, {**OURS, "status": word}, DOUBT) for word in ("failed", "declined", "rejected")),
        (FINAL, 200, FAILED, NO),
        (FINAL, 200, PAID, YES),
        (FINAL, 200, {"status": "failed"}, DOUBT),
        (FINAL + 'status_field = "status"', 200, {"status": "failed"}, NO),
        (FINAL + 'status_field = "status"', 200, {"status": "failed", "error": "no database"}, DOUBT),
        (FINAL + 'status_field = "status"', 200, {**FAILED, "error": "declined"}, NO),
        ('status_field = "status"', 200, {"status": "ok", "data": None}, DOUBT),
        ('status_field = "status"\nhappened = ["ok"]', 200, {"status": "ok"}, YES),
        (TRUSTS, 200, {**OURS, "status": "pending"}, DOUBT),
        (TRUSTS, 200, {**OURS, "status": "op-1"}, DOUBT),
        (TRUSTS, 200, {**OURS, "status": "canceled"}, DOUBT),
        ('did_not_happen = ["Canceled"]', 200, {**OURS, "status": "canceled"}, NO),
        ('status_field = "a.b"\nhappened = ["booked"]', 200, {"status": "failed", "a": {"b": "BOOKED"}}, YES),
        ('status_field = "a.b"', 200, PAID, DOUBT),
        ('status_field = "done"\nhappened = ["true"]', 200, {"done": True}, YES),
        (TRUSTS, 200, OURS, DOUBT),
        ('without_status = "happened"', 200, OURS, YES),
        ('without_status = "happened"', 200, {"found": False}, DOUBT),
        ('without_status = "happened"', 200, {**OURS, "status": "pending"}, DOUBT),
        (TRUSTS, 200, {"status": "ok", "data": None}, DOUBT),
        *(("", 200, {**OURS, "status": word}, DOUBT) for word in ("authorized", "requires_capture", "expired", "ok")),
        *(('happened = ["captured"]', 200, record, DOUBT) for record in (PAID, FAILED, {**OURS, "paid": True})),
        ('happened = ["captured"]', 200, {"status": "ok", "data": {**OURS, "status": "captured"}}, YES),
        ("", 200, {"status": "success", "data": OURS}, DOUBT),
        ('status_field = "found.0.status"', 200, {"found": [PAID], "took": 3}, DOUBT),
        ('status_field = "a.b.0.status"', 200, {"a": {"b": [PAID]}}, DOUBT),
        ("", 200, {"id": "request", "status": "success", "data": []}, DOUBT),
        ("", 200, {"status": "completed", "data": {"items": []}}, DOUBT),
        ("", 200, {"status": "completed", "refunds": []}, DOUBT),
        (MATCH, 200, {"refund": PAID}, YES),
        (MATCH + TRUSTS, 200, {**PAID, "key": "op-10"}, DOUBT),
        ("", 404, {}, DOUBT),
        (TRUSTS, 404, {}, NO),
        (TRUSTS, 404, PAGE, DOUBT),
        (TRUSTS + 'not_found_text = "no_refund"', 404, {"error": "no_route"}, DOUBT),
        (TRUSTS + 'not_found_text = "no_refund"', 404, {"error": "no_refund"}, NO),
        ("", 200, [], DOUBT),
        (TRUSTS + WHOLE, 200, [], NO),
        (TRUSTS, 200, {"object": "list", "data": [], "has_more": False, "url": "/refunds"}, NO),
        (TRUSTS + WHOLE, 200, {"data": [], "has_more": True}, DOUBT),
        (TRUSTS + WHOLE, 200, {"data": [], "total": 3}, DOUBT),
        (TRUSTS + WHOLE, 200, {"errors": []}, DOUBT),
        (TRUSTS, 200, {"cents": 5, "fees": []}, DOUBT),
        (TRUSTS, 200, {"status": "paid", "fees": []}, YES),
        (TRUSTS + WHOLE + 'list_field = "a.b"', 200, {"a": {"b": []}, "took": 3}, NO),
        (TRUSTS + WHOLE + 'list_field = "data"', 200, {"data": [], "error": "timeout"}, DOUBT),
        (TRUSTS + WHOLE + 'list_field = "data"', 200, {"data": [], "status": "pending"}, DOUBT),
        (TRUSTS + WHOLE + 'list_field = "data"', 200, {"data": [], "id": 7, "status": "failed"}, DOUBT),
        (TRUSTS + WHOLE + 'list_field = "data"', 200, PAID, DOUBT),
        (FINAL + MATCH + WHOLE + 'list_field = "data"', 200, {"status": "ok", "data": [FAILED]}, NO),
        (MATCH + WHOLE + 'list_field = "data"', 200, {"status": "ok", "data": [PAID]}, YES),
        (TRUSTS + WHOLE + 'list_field = "data"', 200, {"status": "ok", "data": []}, NO),
        (MATCH, 200, {"data": [{**FAILED, "key": "op-10"}, PAID]}, YES),
        (TRUSTS, 200, [{**PAID, "key": "op-10"}], DOUBT),
        (TRUSTS, 200, [FAILED, PAID], DOUBT),
        (TRUSTS, 200, [PAID, PAID], DOUBT),
        (TRUSTS, 200, PAGE, DOUBT),
        (TRUSTS, 200, b"", DOUBT),
        (TRUSTS, 200, b"null", DOUBT),
        *((TRUSTS, status, PAID, DOUBT) for status in (202, 206, 400, 401, 403, 410, 429, 500)),
    ],
)
def test_a_reply_is_judged_by_what_it_proves(ask, system, more, status, body, verdict):
    system.answers(status, body)
    assert ask(URL + more).verdict == verdict
    assert system.paths == ["/north/refunds/op-1"]


def test_neither_a_redirect_nor_a_proxy_leads_to_another_host(ask, system, other_system, monkeypatch):
    monkeypatch.setenv("http_proxy", other_system.url)
    system.answers(302, headers={"Location": other_system.url})
    assert ask(URL + TRUSTS).evidence["error"] == "HTTP 302, and no redirect is followed"
    assert other_system.paths == []


def test_identifiers_are_escaped_and_secrets_come_from_the_environment(ask, system, monkeypatch):
    monkeypatch.setenv("TOKEN", "hunter{tenant_id}\n")
    text = HEAD + 'url = "${SYSTEM}/r/{operation_id}?of={operation_id}"\n'
    ask(text + 'headers = { Authorization = "Bearer ${TOKEN}", X-Tenant = "{tenant_id}" }', "a/b?c#d%2F é&@{x}")
    escaped = "a%2Fb%3Fc%23d%252F%20%C3%A9%26%40%7Bx%7D"
    assert system.paths == [f"/r/{escaped}?of={escaped}"]
    assert {"Authorization": "Bearer hunter{tenant_id}", "X-Tenant": "north"}.items() <= system.headers[0].items()


@pytest.mark.parametrize("identifier", [".", "..", "a/../b", "..\\b", "%2e%2e", "..;x", ""])
def test_an_identifier_that_a_server_may_resolve_as_a_path_is_not_sent(ask, system, identifier):
    assert ask(URL + TRUSTS, identifier).verdict == ask(URL + TRUSTS, tenant_id=identifier).verdict == DOUBT
    assert system.paths == []


def test_an_identifier_cannot_add_a_header(ask, system):
    assert ask(URL + 'headers = { X-Tenant = "{tenant_id}" }', tenant_id="a\r\nX-Admin: 1").verdict == DOUBT
    assert system.paths == []


def test_a_404_for_an_id_with_a_slash_counts_only_in_a_query(ask, system):
    assert ask(URL + TRUSTS, "a/b").verdict == DOUBT
    assert ask(URL.replace("refunds/", "refunds?id=") + TRUSTS, "a/b").verdict == NO


def test_a_server_that_is_silent_away_or_too_wordy_cannot_tell(ask, system, monkeypatch):
    system.answers(200, {**PAID, "text": "x" * 2**20})
    assert ask(URL).evidence == {"error": "the reply is larger than 1,048,576 bytes"}
    system.is_open.clear()
    assert ask(URL + 'timeout = "1s"').evidence == {"error": "no reply within 1 s"}
    monkeypatch.setenv("SYSTEM", f"http://127.0.0.1:{servers.free_port()}")
    assert ask(URL).evidence == {"error": "the server was not reached (ConnectError)"}


@pytest.fixture
def refunds(shop):
    shop.execute("CREATE TABLE refund (tenant text, id text, status text, cents numeric DEFAULT 1.5)")
    return lambda *statuses, tenant="north": [
        shop.execute("INSERT INTO refund VALUES (%s, 'op-1', %s)", [tenant, status]) for status in statuses
    ]


@pytest.mark.parametrize(
    ("columns", "more", "statuses", "verdict"),
    [
        ("*", "", ["paid"], YES),
        ("*", TRUSTS, ["failed"], DOUBT),
        ("*", FINAL, ["failed"], NO),
        ("status AS stage", FINAL, ["failed"], NO),
        ("status AS stage, cents", 'status_field = "stage"', ["paid"], YES),
        ("*", TRUSTS, ["pending"], DOUBT),
        ("*", TRUSTS, [None], DOUBT),
        ("*", FINAL, ["failed", "paid"], YES),
        ("id", 'without_status = "happened"', [None], YES),
        ("count(*)", TRUSTS + 'without_status = "happened"', [], DOUBT),
        ("max(status)", TRUSTS + 'without_status = "happened"', [], DOUBT),
        ("max(id) AS id, sum(cents)", TRUSTS + 'without_status = "happened"', [], DOUBT),
        ("id, cents", 'without_status = "happened"', [None], YES),
        ("*", "", [], DOUBT),
        ("*", TRUSTS, [], NO),
    ],
)
def test_rows_are_judged_by_what_they_prove(ask, refunds, columns, more, statuses, verdict):
    refunds("paid", tenant="south")
    refunds(*statuses)
    assert ask(f'{SQL}query = "SELECT {columns} FROM refund {WHERE}"\n{more}').verdict == verdict


def test_identifiers_are_parameters_of_any_type(ask, shop, refunds):
    refunds("paid")
    assert ask(f'{SQL}{TRUSTS}query = "SELECT status FROM refund {WHERE}"', "' OR true --").verdict == NO
    shop.execute("CREATE TABLE typed AS SELECT 7 AS tenant, %s AS id", [key := uuid4()])
    query = f"SELECT 'paid' FROM typed {WHERE} AND id::text=:operation_id AND ':x;' LIKE '%;'; -- :why"
    assert ask(f'{SQL}query = "{query}"', str(key), "7").verdict == YES
    assert "22P02" in ask(f'{SQL}query = "{query}"', "op-1", "7").evidence["error"]


@pytest.mark.parametrize(
    ("query", "error"),
    [
        (f"WITH gone AS (DELETE FROM refund {WHERE} RETURNING status) SELECT * FROM gone", "0A000"),
        (f"SELECT wipe() FROM refund {WHERE}", "25006"),
        (f"SELECT set_config('transaction_read_only', 'off', true), wipe() FROM refund {WHERE}", "25001"),
        (f"SELECT pg_sleep(60) FROM refund {WHERE}", "no answer within 1 s"),
    ],
)
def test_a_query_can_neither_write_nor_run_on(ask, shop, refunds, query, error):
    refunds("paid")
    shop.execute("CREATE FUNCTION wipe() RETURNS text LANGUAGE sql AS 'DELETE FROM refund RETURNING status'")
    assert error in ask(f'{SQL}timeout = "1s"\nquery = "{query}"').evidence["error"]
    assert shop.execute("SELECT count(*) FROM refund").fetchone() == (1,)


def test_a_row_that_a_policy_may_hide_is_no_proof(ask, shop, refunds, monkeypatch):
    refunds("paid")
    shop.execute("GRANT SELECT ON refund TO PUBLIC; ALTER TABLE refund ENABLE ROW LEVEL SECURITY")
    text, address = f'{SQL}{TRUSTS}query = "SELECT status FROM public.refund {WHERE}"', os.environ["SHOP_DATABASE_URL"]
    monkeypatch.setenv("SHOP_DATABASE_URL", make_conninfo(address, user="fencewatch_web", password=PASSWORDS["web"]))
    assert ask(text).evidence == {"answer": "no row", "but": "row-level security may hide the row from this role"}
    monkeypatch.setenv("SHOP_DATABASE_URL", make_conninfo(address, password="hunter-two"))
    assert ask(text).evidence == {"error": "the database refused the sign-in"}
