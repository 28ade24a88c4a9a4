"""JSON and JSON Lines as providers' APIs answer, and as scripts save them."""

import io
import json
from typing import Any

import pytest

from fencewatch.workitems.features.reports import charsets, json_file, json_values
from fencewatch.workitems.features.reports.table import BadFile, Table

ONE, TWO = {"id": "tr_1", "status": "paid"}, {"status": "failed", "id": "tr_2"}
BOTH = [["tr_1", "paid"], ["tr_2", "failed"]]


def opened(*values: Any, encoding: str = "utf-8", indent: int | None = None) -> Table:
    text = "\n".join(value if isinstance(value, str) else json.dumps(value, indent=indent) for value in values)
    return json_file.table_of(io.BytesIO(text.encode(encoding)), encoding)


def fields(table: Table) -> list[list[str]]:
    return [row for _, row in table.rows]


@pytest.mark.parametrize("indent", [None, 2])
@pytest.mark.parametrize(
    "values",
    [
        [[ONE, TWO]],
        [ONE, TWO],
        [[ONE], [], [TWO]],
        [{"object": "list", "data": [ONE, TWO], "has_more": False, "url": "/v1/refunds"}],
        [{"data": [ONE], "has_more": True}, {"data": [TWO], "has_more": False}],
        [[{"data": [ONE], "has_more": True}, {"data": [TWO], "has_more": False}]],
        [{"count": 2, "_embedded": {"payments": [ONE, TWO]}, "_links": {"previous": None, "next": None}}],
        [{"payments": [ONE, TWO], "meta": {"cursors": {"before": None, "after": None}, "limit": 50}}],
        [{"page": 0, "next_page_uri": None, "first_page_uri": "/Messages.json", "messages": [ONE, TWO]}],
        [{"links": [{"rel": "self"}], "transaction_details": [ONE, TWO], "page": 1, "total_pages": 1}],
        [{"payments": [ONE, TWO], "cursor": "c1"}, {}],
        [{"id": "batch-7", "columns": ["id", "status"], "refunds": [], "items": [ONE, TWO]}],
        [{"status": "success", "request_id": "r1", "data": [ONE]}, {"request_id": "r2", "data": [TWO]}],
        [{"Data": {"Transaction": [ONE, TWO]}, "Links": {"Self": "/transactions"}, "Meta": {"TotalPages": 1}}],
        [{"notes": [], "report": {"period": {"days": 1}, "day": {"payments": [ONE, TWO]}}}],
        [{"account": {"owners": [{"name": "Ada"}]}, "data": [ONE, TWO]}],
    ],
)
def test_each_shape_of_a_whole_list_gives_the_same_table(values: list[Any], indent: int | None) -> None:
    table = opened(*values, indent=indent)
    assert (table.headings, fields(table), table.notes.partial) == (["id", "status"], BOTH, "")


BOOKED, PENDING = [{"id": "a"}, {"id": "b"}], [{"id": "c"}]
LISTS = {"booked": BOOKED, "pending": PENDING}


@pytest.mark.parametrize("limit", [json_values.MAX_VALUE_CHARS, 60])
@pytest.mark.parametrize(
    "values",
    [
        [LISTS],
        [{"transactions": LISTS}],
        [{"transactions": {"pending": PENDING, "information": [], "booked": BOOKED, "_links": {"account": "/1"}}}],
        [{"notes": [], "account": {"iban": "DE11"}, "transactions": LISTS}],
        [{"balances": [{"balanceType": "expected"}], "cardTransactions": LISTS}],
        [{"result": {"accountReport": {"transactions": LISTS}}}],
        [{"transactions": {"booked": [], "pending": PENDING}}, {"transactions": {"booked": BOOKED, "pending": []}}],
        [[{"id": "1", "transactions": {"booked": BOOKED}}, {"id": "2", "transactions": {"pending": PENDING}}]],
        [{"accounts": [{"id": "1", "transactions": {"booked": []}}, {"id": "2", "transactions": LISTS}]}],
    ],
)
def test_each_line_of_a_banks_lists_is_a_row_with_the_lists_name_as_its_status(
    monkeypatch: pytest.MonkeyPatch, values: list[Any], limit: int
) -> None:
    monkeypatch.setattr(json_values, "MAX_VALUE_CHARS", limit)
    table = opened(*values)
    assert (table.headings, table.notes.partial) == (["id", "status"], "")
    assert sorted(fields(table)) == [["a", "booked"], ["b", "booked"], ["c", "pending"]]


def test_only_a_booked_line_keeps_a_status_of_its_own() -> None:
    table = opened({"transactions": {"booked": [TWO], "pending": [ONE]}})
    assert fields(table) == [["tr_2", "failed"], ["tr_1", "pending"]]


def test_a_link_beside_a_banks_lists_shows_that_more_follow() -> None:
    assert "more follow" in opened({"transactions": {**LISTS, "_links": {"next": {"href": "/2"}}}}).notes.partial


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "cp1252"])
def test_rows_have_the_numbers_of_their_lines_however_the_text_was_saved(encoding: str) -> None:
    table = opened('{"id": "Zoë"}\r\n\r\n{"id": "b"}\r{"id": "c"}\r\n', encoding=encoding)
    assert (table.format, list(table.rows)) == ("JSON Lines", [(1, ["Zoë"]), (3, ["b"]), (4, ["c"])])


def test_objects_in_one_line_are_counted() -> None:
    table = opened([ONE, TWO])
    assert (table.format, [number for number, _ in table.rows]) == ("JSON", [1, 2])


@pytest.mark.parametrize(
    ("start", "between", "end"), [("", "\n", ""), ("[", ",\n", "]"), ("[", ",", "]"), ('{"data":[', ", ", "]}")]
)
def test_objects_that_are_decoded_together_give_the_same_rows_as_one_by_one(
    monkeypatch: pytest.MonkeyPatch, start: str, between: str, end: str
) -> None:
    plain = ['{"id":"a","note":"b"}'] * 9
    odd = [
        '{"id":"a","id":"b"}',
        r'{"id":"\u0000"}',
        '{"id":"},{"}',
        '{"id":null}',
        '{"x":[{"y":1},{"y":2}]}',
        '{"":1}',
    ]
    text = start + between.join(each for one in odd for each in [*plain, one, *plain]) + end
    tables = []
    for chars in (0, *range(60, 90), 20_000):
        monkeypatch.setattr(json_values, "_SOME_CHARS", chars)
        table = opened(text)
        tables.append((table.headings, list(table.rows)))
    assert [number for number, _ in tables[0][1]] == list(range(1, 115))
    assert all(table == tables[0] for table in tables)


def test_nested_and_late_names_become_headings_and_numbers_keep_their_spelling() -> None:
    table = opened(
        '{"id": 88351200000000017, "amount": {"value": 10.50}, "metadata": null, "live": true, "note": null}',
        '{"metadata": {"key": "k2"}, "id": 1e3, "fees": [{"kind": "fx"}, {"kind": "card"}], "tags": ["a", ["b"]]}',
    )
    assert table.headings == ["id", "live", "note", "tags", "amount.value", "fees.kind", "metadata.key"]
    assert fields(table) == [
        ["88351200000000017", "true", "", "", "10.50", "", ""],
        ["1e3", "", "", "a, b", "", "fx, card", "k2"],
    ]


@pytest.mark.parametrize("own", ["id", "pspReference", "idempotency_key", "amount"])
def test_a_payment_with_a_list_of_its_own_is_a_row(own: str) -> None:
    table = opened({own: "1", "refunds": [ONE]}, {own: "2", "refunds": []})
    assert [dict(zip(table.headings, row, strict=True))[own] for row in fields(table)] == ["1", "2"]


def test_a_lone_payment_is_not_taken_for_the_list_of_its_refunds() -> None:
    assert fields(opened({"amount": 5, "refunds": [ONE]})) == [["5", "tr_1", "paid"]]


def test_a_name_that_occurs_twice_hides_neither_value() -> None:
    assert fields(opened('{"status": "failed", "status": "paid"}')) == [["failed, paid"]]


def test_characters_that_cannot_be_stored_are_replaced() -> None:
    table = opened(r'{"a\ud800": "x\u0000\udc00"}')
    assert (table.headings, fields(table)) == (["a\ufffd"], [["x\ufffd\ufffd"]])


@pytest.mark.parametrize(
    ("beside", "why"),
    [
        ({"has_more": True}, "more follow"),
        ({"_links": {"next": {"href": "/payments?from=tr_3"}}}, "more follow"),
        ({"meta": {"cursors": {"after": "PM3"}}}, "more follow"),
        ({"next_page_uri": "/Messages.json?Page=1"}, "more follow"),
        ({"nextPageToken": "t"}, "more follow"),
        ({"cursor": "c"}, "more follow"),
        ({"links": [{"rel": "self"}, {"rel": "next"}]}, "more follow"),
        ({"_links": {"previous": {"href": "/payments"}}}, "come before"),
        ({"page": 2}, "come before"),
        ({"page": 1, "total_pages": 3}, "1 of 3 pages"),
        ({"total_items": 9}, "2 of 9 objects"),
        ({"errors": [{"code": "RATE_LIMITED"}]}, "an error"),
    ],
)
def test_a_page_that_names_others_is_partial(beside: dict[str, Any], why: str) -> None:
    assert why in opened({"data": [ONE, TWO], **beside}).notes.partial


def test_a_failed_request_between_the_pages_makes_them_partial() -> None:
    assert "an error" in opened({"data": [ONE]}, {"error": {"type": "rate_limit"}}, {"data": [TWO]}).notes.partial


def test_of_too_many_columns_the_innermost_are_left_out() -> None:
    table = opened([{**ONE, "unused": None, "card": {"checks": {f"c{n}": "x" for n in range(300)}, "brand": "v"}}])
    assert (table.headings[:3], len(table.headings)) == (["id", "status", "card.brand"], 200)
    assert "innermost" in table.notes.skipped[0][1]


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ('[{"id": 1},\n {"id" 2}]', "line 2, column 8: expecting ':'"),
        ('[{"id": 1}\n {"id": 2}]', "line 2, column 2: expecting ',' or ']'"),
        ('{"id": 1}\n,{"id": 2}\n{"id": 3}\n{"id": 4}', "line 2, column 1: expecting value"),
        ('[{"id": 1},]', "line 1, column 12: expecting value"),
        ('[{"id": 1}', "line 1, column 11: the file ends too early"),
        ('{"id": 1}\n{"id": "tr', "line 2, column 8: unterminated string"),
        ('{"data": [{"id": 1}]}\n{data: []}', "line 2, column 2: expecting a name"),
        ('[["id"], ["tr_1"]]', "a value that is no object"),
        ('{"data": [{"id": 1}, null]}', "a value that is no object"),
        ('{"data": [], "has_more": false}', "its list is empty"),
        ('{"transactions": {"booked": [], "pending": []}}', "its list is empty"),
        ('{"payments": [{"id": 1}], "transactions": {"booked": [{"id": 2}]}}', "more than one list"),
        ('{"payments": [{"id": 1}],\n"refunds": [{"id": 2}]}', "“payments”, and “refunds” in line 2"),
        ('{"data": [{"id": 1}]}\n{"id": 2}', "line 2 has no list"),
        pytest.param('{"a":' * 21 + "1" + "}" * 21, "more than 20 levels", id="deep"),
        pytest.param('{"data":' * 2_000 + "[]" + "}" * 2_000, "more than 20 levels", id="deep wrappers"),
        pytest.param("[" * 200_000, "more than 20 levels", id="very deep"),
        pytest.param('[{"id": "' + "x" * 3_000_000 + '"}]', "more than 1,000,000 characters", id="large"),
        pytest.param(json.dumps({f"c{n}": 1 for n in range(201)}), "201 fields", id="wide"),
        pytest.param(json.dumps([{"m": {n: 1}} for n in range(5_001)]), "5,000 different names", id="names"),
    ],
)
def test_a_file_that_cannot_be_read_is_refused_with_the_cause(text: str, why: str) -> None:
    with pytest.raises(BadFile) as refused:
        opened(text)
    assert why in str(refused.value)


def test_a_byte_of_another_encoding_names_its_line() -> None:
    with pytest.raises(BadFile, match="Line 2 is not UTF-8"):
        json_file.table_of(io.BytesIO(b'{"id": 1}\n{"id": "\xeb"}'), "utf-8")


def test_too_many_objects_are_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(json_file, "MAX_LINES", 2)
    assert len(fields(opened(ONE, TWO))) == 2
    with pytest.raises(BadFile, match="more than 2 objects"):
        opened(ONE, TWO, ONE)


@pytest.mark.parametrize("indent", [None, 1])
def test_a_page_that_is_larger_than_the_memory_for_it_is_read_alike(
    monkeypatch: pytest.MonkeyPatch, indent: int | None
) -> None:
    monkeypatch.setattr(json_values, "MAX_VALUE_CHARS", 60)
    monkeypatch.setattr(charsets, "PART_BYTES", 7)
    text = json.dumps({"data": [{"id": f"é{n}"} for n in range(300)], "has_more": True}, indent=indent)
    table = opened(text)
    assert (fields(table), bool(table.notes.partial)) == ([[f"é{n}"] for n in range(300)], True)
    damaged = text.replace('250"', '250"?')
    with pytest.raises(json.JSONDecodeError) as expected:
        json.loads(damaged)
    with pytest.raises(BadFile, match=f"line {expected.value.lineno:,}, column {expected.value.colno:,}:"):
        opened(damaged)
