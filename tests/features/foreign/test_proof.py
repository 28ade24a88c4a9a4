"""A record must be the operation's own, and "did not happen" needs proof that the lookup would have found it."""

import pytest

from tests.factories.lookups import DAY, DOUBT, HOUR, NO, NOT_FOUND, YES, Provider, Table, is_made_up, row

HEAD = """[job_types.refund.reconcile]
unique_across_tenants = true
not_found = "did not happen"
did_not_happen = ["failed"]
"""
ONE = HEAD + 'url = "${SYSTEM}/refunds/{operation_id}"\n'
LIST = HEAD + 'url = "${SYSTEM}/refunds?charge={operation_id}"\n'
MATCHED = LIST + 'match.metadata.operation_id = "{operation_id}"\n'
BY_KEY = ONE.replace("{operation_id}", "{key}") + 'match = "url"\nunique = ["key"]\n'
EVERY_ATTEMPT = 'same_for_all_attempts = ["key"]\n'
SQL = HEAD + 'database = "${SHOP_DATABASE_URL}"\n'
OLDER, NEWER = row("op-0", age=100 * DAY), row("op-0", age=1)
PAID = {"id": "re_0", "status": "succeeded", "metadata": {"operation_id": "op-0"}}
OTHER = {"id": "re_9", "status": "succeeded", "metadata": {"operation_id": "op-9"}}
FAILED = {"id": "re_1", "status": "failed", "metadata": {"operation_id": "op-1"}}


@pytest.fixture
def ask(read):
    return lambda text, *succeeded, of=None, **table: read(text)[0].look_up.ask(of or row(), Table(succeeded, **table))


@pytest.fixture
def provider(system):
    (made := Provider(system)).refund("op-0")
    return made


def replies(system, own, known=(200, PAID)):
    system.answer_to = lambda path, _: NOT_FOUND if is_made_up(path) else known if "op-0" in path else own


@pytest.mark.parametrize(
    ("text", "by", "success", "verdict"),
    [
        (LIST, "", OLDER, DOUBT),
        (LIST, "op-1", OLDER, DOUBT),
        (MATCHED, "op-1", NEWER, YES),
        (MATCHED, "", OLDER, NO),
        (MATCHED, "op-10", OLDER, NO),
        (MATCHED, "OP-1", OLDER, DOUBT),
        (MATCHED, "", NEWER, DOUBT),  # the workers may have begun to send the metadata since
    ],
)
def test_a_refund_of_the_same_charge_is_ours_only_by_its_match(ask, provider, text, by, success, verdict):
    provider.refund("op-1", by=by)
    answer = ask(text, success)
    assert answer.verdict == verdict
    assert ("match = {" in answer.evidence.get("advice", "")) == (text == LIST)


@pytest.mark.parametrize("field", ["invoice_id", "refund.notes.order_id"])
def test_a_match_may_name_a_field_that_callers_fill(ask, system, field):
    system.answers(
        200, [PAID | {"invoice_id": one, "refund": {"notes": {"order_id": one}}} for one in ("op-0", "op-1")]
    )
    assert ask(LIST + f'match.{field} = "{{operation_id}}"', OLDER).verdict == YES


def test_an_empty_list_proves_nothing_without_the_match_that_finds_a_success(ask, provider):
    answers = [ask(text, OLDER) for text in (LIST, MATCHED)]
    assert ([one.verdict for one in answers], "match = {" in answers[0].evidence["advice"]) == ([DOUBT, NO], True)


@pytest.mark.parametrize("match", ["", 'match.order = "{operation_id}"'])
def test_an_amount_that_equals_the_id_is_not_the_id(ask, system, match):
    system.answers(200, [{"id": f"po_{one}", "order": one, "amount": 2500, "status": "paid"} for one in (6, 7)])
    text = HEAD + 'url = "${SYSTEM}/payouts?order={operation_id}"\n' + match
    assert [ask(text, row("6", age=1), of=row(one)).verdict for one in ("2500", "7")] == [
        DOUBT,
        YES if match else DOUBT,
    ]


@pytest.mark.parametrize(
    ("path", "kind", "verdict"),
    [
        ("charges/{operation_id}/refund", "refund", DOUBT),
        ("refund?charge={operation_id}", "refund", DOUBT),
        ("refunds/{charge_id}", "refund", DOUBT),
        ("charges/{operation_id}", "charge", DOUBT),
        ("charges/{charge_id}/refunds/{operation_id}", "refund", YES),
        ("refunds/{operation_id}.json?expand=all", "refund", YES),
    ],
)
def test_an_address_names_an_operation_if_it_ends_in_its_id_or_the_file_says_so(ask, system, path, kind, verdict):
    replies(system, *[(200, PAID | {"object": kind})] * 2)
    text, own, known = HEAD + f'url = "${{SYSTEM}}/{path}"\n', row(charge_id="ch_1"), row("op-0", charge_id="ch_0")
    text += 'unique = ["charge_id"]\n' * ("operation_id" not in path)
    answer = ask(text, known, of=own)
    assert (answer.verdict, answer.evidence.get("advice", "").endswith('match = "url"')) == (verdict, verdict == DOUBT)
    assert ask(text + 'match = "url"', known, of=own).verdict == YES


def test_a_column_names_an_operation_only_if_it_is_filled_and_no_other_row_shares_it(ask, system):
    replies(system, (200, PAID))
    assert (ask(BY_KEY, of=row(key=None)).evidence["but"], system.paths) == ("the row has no key", [])
    known = row("op-0", key="op-0")
    assert [ask(BY_KEY, known, of=row(key="k-1"), has_twins=one).verdict for one in (False, True)] == [YES, DOUBT]


@pytest.mark.parametrize(("own", "verdict"), [((200, PAID), YES), (NOT_FOUND, NO)])
def test_a_column_names_an_operation_only_if_the_file_says_that_it_is_unique(ask, system, own, verdict):
    replies(system, own)
    line, known = 'unique = ["key"]', row("op-0", key="op-0", age=DAY)
    without, declared = (ask(text, known, of=row(key="k-1")) for text in (BY_KEY.replace(line, ""), BY_KEY))
    assert (without.verdict, line in without.evidence["advice"], declared.verdict) == (DOUBT, True, verdict)


@pytest.mark.parametrize("own", [(200, FAILED), (404, {})])
def test_a_column_speaks_for_several_attempts_only_if_the_file_says_so(ask, system, own):
    replies(system, own)
    known = row("op-0", key="op-0", age=DAY)
    answers = [ask(BY_KEY, known, of=row(key="k", attempts=one)) for one in (1, 2, None)]
    assert [one.verdict for one in answers] == [NO, DOUBT, DOUBT]
    assert EVERY_ATTEMPT.strip() in answers[1].evidence["advice"]
    assert ask(BY_KEY + EVERY_ATTEMPT, known, of=row(key="k", attempts=2)).verdict == NO


@pytest.mark.parametrize(
    ("line", "attempts", "known_key", "verdict", "effects"),
    [
        ("", 2, "2", DOUBT, None),  # the column may be the attempt's number, which a success can share
        ("", 1, "2", NO, None),
        ("", 1, "3", DOUBT, None),
        ('account = ["key"]', 2, "2", NO, 1),
        ('account = ["key"]', 2, "3", DOUBT, 1),
        (EVERY_ATTEMPT, 2, "3", NO, 1),
    ],
)
def test_a_column_beside_the_operation_id_has_the_role_that_the_file_declares(
    ask, provider, line, attempts, known_key, verdict, effects
):
    text, known = MATCHED.replace("?charge", "?of={key}&charge") + line, row("op-0", key=known_key, age=DAY)
    provider.refund("op-2")
    unpaid, paid = (ask(text, known, of=row(one, key="2", attempts=attempts)) for one in ("op-1", "op-2"))
    assert (unpaid.verdict, paid.evidence.get("effects_found")) == (verdict, effects)


@pytest.mark.parametrize("own", [(404, {}), (200, FAILED)])
@pytest.mark.parametrize(("status", "verdict"), [("succeeded", NO), ("failed", DOUBT), ("pending", DOUBT)])
def test_a_success_tries_the_lookup_only_if_it_reads_as_one(ask, system, own, status, verdict):
    replies(system, own, (200, PAID | {"status": status}))
    assert ask(ONE, OLDER).verdict == verdict


@pytest.mark.parametrize(("successes", "verdict"), [([], DOUBT), ([NEWER], DOUBT), ([OLDER], NO)])
@pytest.mark.parametrize(
    ("text", "own", "known"),
    [
        (ONE + 'not_found_text = "missing"', (404, {"code": "missing"}), PAID),
        (ONE, (200, FAILED), PAID),
        (
            MATCHED + 'not_found_text = "has_more"',
            (200, {"object": "list", "data": [], "has_more": False}),
            {"object": "list", "data": [PAID], "has_more": False},
        ),
    ],
)
def test_no_absence_counts_without_an_earlier_success(ask, system, text, own, known, successes, verdict):
    replies(system, own, (200, known))
    answer = ask(text + '\nremembers_records = "365d"', *successes)
    assert (answer.verdict, "known_success = {" in answer.evidence.get("advice", "")) == (verdict, verdict == DOUBT)


@pytest.mark.parametrize(
    ("found", "verdict", "but"),
    [
        ({"before", "after"}, NO, ""),
        ({"after"}, DOUBT, "from before this item"),  # the workers have begun to mark their calls since
        ({"before"}, DOUBT, "from after this item"),  # they have moved to another account
    ],
)
def test_the_successes_next_to_an_item_must_both_be_found(ask, provider, found, verdict, but):
    for name in (*found, "newest"):
        provider.refund(name)
    successes = row("before", age=2 * HOUR), row("after", age=60), row("newest", age=1), OLDER
    answer = ask(MATCHED + 'not_found_text = "has_more"', *successes)
    assert (answer.verdict, but in answer.evidence.get("but", "")) == (verdict, True)


def test_a_pending_neighbour_counts_as_found_and_a_forgotten_success_is_not_tried(ask, provider):
    provider.refund("before", status="pending")
    text, before = MATCHED + 'remembers_records = "30d"', row("before", age=2 * HOUR)
    assert ask(text, before, row("op-0", age=DAY), row("forgotten", age=31 * DAY)).verdict == NO
    assert ask(text, before, row("op-0", age=31 * DAY)).verdict == DOUBT


@pytest.mark.parametrize(
    ("line", "is_right_account", "verdict"),
    [
        ("", True, DOUBT),
        ('known_success = { operation_id = "op-0", at = 2020-03-01 }', True, NO),
        ('known_success = [{ operation_id = "op-0", at = 2020-03-01T09:30:00+01:00 }]', True, NO),
        ('known_success = { operation_id = "op-0", at = 2020-03-01 }', False, DOUBT),
        ('known_success = { operation_id = "op-0", at = 9999-12-31 }', True, DOUBT),
    ],
)
def test_a_known_success_tests_the_lookup_where_no_row_can(ask, system, line, is_right_account, verdict):
    nothing = 200, {"paging": {"total": 0}, "results": []}
    replies(system, nothing, (200, {"results": [PAID]}) if is_right_account else nothing)
    answer = ask(f"{MATCHED}paging.size = 30\nnot_found_text = 'total'\n{line}")
    assert answer.verdict == verdict
    assert line or 'known_success = { operation_id = "…", at = YYYY-MM-DD }' in answer.evidence["advice"]


def test_a_known_success_of_another_tenant_tests_nothing(ask, system):
    replies(system, (404, {}))
    text = (
        ONE.replace("/refunds", "/{tenant_id}")
        + 'known_success = { tenant_id = "north", operation_id = "op-0", at = 2020-03-01 }'
    )
    assert [ask(text, of=row(tenant_id=one)).verdict for one in ("north", "south")] == [NO, DOUBT]


@pytest.mark.parametrize(
    ("text", "body", "known", "verdict"),
    [
        (ONE, {}, (200, PAID), NO),
        (ONE, {}, (404, {}), DOUBT),
        (ONE, {}, (503, {}), DOUBT),
        (ONE, {}, None, DOUBT),
        (ONE, b"404 page not found\n", (200, PAID), DOUBT),
        (ONE + 'not_found_text = "not found"', b"404 page not found\n", (200, PAID), DOUBT),
        (ONE + 'not_found_text = "missing"', {"code": "missing"}, (200, PAID), NO),
        (ONE + 'not_found_text = "missing"', {"code": "missing"}, (404, {"code": "missing"}), DOUBT),
        (ONE + 'not_found_text = "missing"', {"code": "missing", "why": "it exists in live mode"}, (200, PAID), DOUBT),
        (MATCHED + 'not_found_text = "missing"', {"code": "missing"}, (200, [PAID]), DOUBT),
        (MATCHED + 'not_found_text = "missing"', {"code": "missing"}, None, DOUBT),
    ],
)
def test_a_404_needs_a_success_that_is_found(ask, system, text, body, known, verdict):
    replies(system, (404, body), known)
    assert ask(text, *[OLDER] * bool(known)).verdict == verdict


def test_an_outage_that_ends_before_the_test_proves_nothing(ask, system):
    system.answer_to = lambda path, _: NOT_FOUND if len(system.paths) == 1 or is_made_up(path) else (200, PAID)
    assert ask(ONE, OLDER).verdict == YES


@pytest.mark.parametrize(
    "text",
    [
        ONE + 'headers.On-Behalf-Of = "{of}"',
        *(ONE.replace("/refunds", f"/{{{name}}}/refunds") for name in ("org_id", "terminal_location_id")),
    ],
)
def test_a_success_of_another_account_proves_nothing(ask, system, text):
    replies(system, (404, {}))
    own, other = (dict.fromkeys(("of", "org_id", "terminal_location_id"), one) for one in "ab")
    found = [ask(text, row("op-0", **one), of=row(**own)).verdict for one in (own, other)]
    assert found == [NO, DOUBT]


@pytest.mark.parametrize(
    ("around", "headers", "verdict"),
    [
        ({"nextPageToken": "a"}, {}, DOUBT),
        ({"_links": {"next": {"href": "/2"}}}, {}, DOUBT),
        ({"links": [{"rel": "next", "href": "/2"}]}, {}, DOUBT),
        ({"meta": {"cursors": {"after": "a"}}}, {}, DOUBT),
        ({"@odata.nextLink": "/2"}, {}, DOUBT),
        ({"cursor": "a"}, {}, DOUBT),
        ({"TotalCount": 2}, {}, DOUBT),
        ({"total_pages": 2}, {}, DOUBT),
        ({"last": False}, {}, DOUBT),
        ({"limit": 1}, {}, DOUBT),
        ({}, {"Link": '</2>; rel="next"'}, DOUBT),
        ({}, {"X-Total-Count": "2"}, DOUBT),
        ({}, {"Content-Range": "0-0/50"}, DOUBT),
        ({}, {"Age": "30"}, DOUBT),
        ({"object": "search_result", "has_more": False}, {}, DOUBT),
        ({"count": 1, "_links": {"self": {"href": "/1"}, "next": None}}, {"Age": "0"}, NO),
        ({"meta": {"cursors": {"after": None}, "limit": 1}, "total_pages": 1}, {"X-Next-Page": ""}, NO),
    ],
)
def test_a_list_that_may_be_partial_or_behind_proves_nothing(ask, system, around, headers, verdict):
    replies(system, (200, {"items": [FAILED], **around}, headers), (200, {"items": [PAID]}))
    assert ask(MATCHED + 'list_field = "items"\npaging = "none"', OLDER).verdict == verdict


@pytest.mark.parametrize(
    ("paging", "listed", "around", "verdict"),
    [
        ("", 0, {}, DOUBT),
        ("", 12, {}, DOUBT),
        ("", 12, {"has_more": False}, NO),
        ("", 12, {"hasMore": False, "end_cursor": "a"}, NO),
        ('paging = "none"', 12, {"account": 1234}, NO),
        ('paging = "until an empty page"', 0, {"has_more": True}, DOUBT),
        ('paging.next = "cursor"', 12, {"cursor": "", "has_more": True}, DOUBT),
        ("paging.size = 12", 11, {}, NO),
        ("paging.size = 12", 12, {}, DOUBT),
        ('paging.next = "page.follows"', 12, {}, NO),
        ('paging.next = "page.follows"', 12, {"page": {"follows": True}}, DOUBT),
        ('paging.next = "page.follows"', 12, {"page": {"follows": False, "cursor": "a"}}, NO),
        ('paging.next = "page.curser"', 12, {"page": {"cursor": "a"}}, DOUBT),
        ('paging = "until an empty page"', 0, {"next": "/2"}, NO),
        ('paging = "until an empty page"', 1, {"next": "/2"}, DOUBT),
    ],
)
def test_a_list_is_complete_only_if_the_reply_or_the_file_says_so(ask, system, paging, listed, around, verdict):
    replies(system, (200, {"items": [PAID] * listed, **around}), (200, {"items": [PAID]}))
    answer = ask(MATCHED + paging, OLDER)
    assert answer.verdict == verdict
    assert ("paging = {" in answer.evidence.get("advice", "")) == (not paging and verdict == DOUBT)


@pytest.mark.parametrize("step", ["0", "*"])
@pytest.mark.parametrize(
    ("parts", "verdict"),
    [
        (["success", "success"], YES),
        (["failure", "failure"], NO),
        (["success", "failure"], DOUBT),
        (["failure", "success"], DOUBT),
        (["success", "pending"], DOUBT),
        (["success", None], DOUBT),
        ([], DOUBT),
    ],
)
def test_a_status_in_a_list_of_parts_counts_only_if_all_agree(ask, system, step, parts, verdict):
    def refund(record, statuses):
        return 200, {"refund": record | {"status": None, "transactions": [{"status": one} for one in statuses]}}

    replies(system, refund(FAILED, parts), refund(PAID, ["success"]))
    text = MATCHED.replace('"failed"', '"failure"')
    assert ask(text + f'status_field = "refund.transactions.{step}.status"', OLDER).verdict == verdict


@pytest.mark.parametrize(("step", "verdict"), [("*", YES), ("1", YES), ("0", DOUBT)])
def test_a_match_by_an_index_counts_only_there_and_doubts_the_value_elsewhere(ask, system, step, verdict):
    own = [PAID | {"lines": [{"7": "op-2"}, {"7": "op-1"}]}]
    replies(system, (200, own), (200, [PAID | {"lines": [{"7": "op-0"}] * 2}]))
    assert ask(LIST + f'paging = "none"\nmatch."lines.{step}.7" = "{{operation_id}}"', OLDER).verdict == verdict


def test_an_effect_is_in_doubt_while_a_part_may_be_on_the_next_page(ask, system):
    system.answers(200, {"items": [PAID | {"transfer": "t1"}], "has_more": True})
    answer = ask(MATCHED + 'effect_field = "transfer"', of=row("op-0"))
    assert (answer.verdict, answer.evidence["open_records"]) == (DOUBT, 1)


@pytest.mark.parametrize(
    ("line", "messages", "verdict", "effects"),
    [
        ("", ["m1", "m1"], DOUBT, None),
        ('effect_field = "message.id"', ["m1", "m1"], YES, 1),
        ('effect_field = "message.id"', ["m1", "m1", "m2", "m2"], YES, 2),
        ('effect_field = "message.id"', ["m1", None], DOUBT, None),
    ],
)
def test_records_with_one_value_at_effect_field_are_one_effect(ask, system, line, messages, verdict, effects):
    events = [
        PAID | {"id": f"event-{place}", "recipient": f"{place % 2}@example.com", "message": {"id": message}}
        for place, message in enumerate(messages)
    ]
    system.answers(200, {"items": [*events, OTHER], "has_more": False})
    answer = ask(MATCHED + line, row("op-9"), of=row("op-0"))
    assert (answer.verdict, answer.evidence.get("effects_found")) == (verdict, effects)


@pytest.mark.parametrize(
    ("remembers", "age", "success", "verdict"),
    [
        ("45d", 46 * DAY, OLDER, DOUBT),
        ("45d", 44 * DAY, row("op-0", age=44.5 * DAY), NO),
        ("", 46 * DAY, NEWER, DOUBT),
        ("", 46 * DAY, OLDER, NO),
    ],
)
def test_a_target_that_may_have_forgotten_proves_nothing(ask, provider, remembers, age, success, verdict):
    text = MATCHED + 'not_found_text = "has_more"\n' + (remembers and f'remembers_records = "{remembers}"')
    assert ask(text, success, of=row(age=age)).verdict == verdict


@pytest.mark.parametrize(
    ("statuses", "verdict", "effects"),
    [
        (["failed", "succeeded"], YES, 1),
        (["succeeded", "succeeded"], YES, 2),
        (["succeeded", "pending"], DOUBT, None),
        (["failed", "failed"], NO, None),
    ],
)
def test_several_records_are_weighed_and_counted(ask, provider, statuses, verdict, effects):
    for status in statuses:
        provider.refund("op-1", status=status)
    answer = ask(MATCHED, OLDER)
    assert (answer.verdict, answer.evidence.get("effects_found")) == (verdict, effects)


def test_a_double_is_reported_even_if_its_neighbours_are_doubled_too(ask, provider):
    for number in [*range(1, 8)] * 2:
        provider.refund(f"op-{number}")
    assert ask(MATCHED, OLDER, *(row(f"op-{number}") for number in range(2, 8))).evidence["effects_found"] == 2


def test_two_records_are_no_double_if_every_success_has_two(ask, provider):
    for operation in ("op-0", "op-1", "op-1"):
        provider.refund(operation)
    answer = ask(MATCHED, OLDER)
    assert (answer.verdict, "effects_found" in answer.evidence) == (DOUBT, False)


@pytest.mark.parametrize(
    "body",
    [
        {"count": 2, "_embedded": {"refunds": [PAID, OTHER]}, "_links": {}},
        {"payments": [PAID, OTHER], "meta": {"limit": 50}},
        {"status": "success", "data": [PAID, OTHER]},
    ],
)
def test_the_only_list_in_a_reply_needs_no_list_field(ask, system, body):
    system.answers(200, body)
    assert ask(MATCHED, row("op-9"), of=row("op-0")).verdict == YES


@pytest.mark.parametrize(("kind", "verdict"), [("TABLE", NO), ("MATERIALIZED VIEW", DOUBT), ("UNLOGGED TABLE", DOUBT)])
def test_a_copy_behind_a_view_proves_nothing(ask, shop, kind, verdict):
    shop.execute(f"CREATE {kind} copy AS SELECT 'op-0' AS id, 'paid' AS status; CREATE VIEW ledger AS TABLE copy")
    assert ask(SQL + 'query = "SELECT status FROM ledger WHERE id = :operation_id"', OLDER).verdict == verdict


@pytest.mark.parametrize(("end", "effects"), [("", 1), ("LIMIT 1", None)])
def test_a_query_counts_only_if_it_would_show_a_second_row(ask, shop, end, effects):
    answer = ask(SQL + f"query = \"SELECT 'paid' WHERE :operation_id IN ('op-0', 'op-1') {end}\"", OLDER)
    assert (answer.verdict, answer.evidence.get("effects_found")) == (YES, effects)


@pytest.mark.parametrize(("end", "verdict"), [("", YES), ("LIMIT 1", DOUBT)])
def test_the_first_row_of_a_query_does_not_speak_for_a_second(ask, shop, end, verdict):
    shop.execute("CREATE TABLE payout (job, status) AS VALUES ('op-0', 'paid'), ('op-1', 'failed'), ('op-1', 'paid')")
    text = SQL + f'query = "SELECT status FROM payout WHERE job = :operation_id ORDER BY 1 {end}"'
    assert ask(text, OLDER).verdict == verdict


@pytest.mark.parametrize(("line", "verdict", "effects"), [("", DOUBT, None), (EVERY_ATTEMPT, NO, 1)])
def test_a_query_by_an_undeclared_column_sees_one_attempt(ask, shop, line, verdict, effects):
    shop.execute("CREATE TABLE payout (id, status) AS VALUES ('p0', 'paid'), ('p1', 'failed'), ('p2', 'paid')")
    text = SQL + f'{line}match = "query"\nunique = ["key"]\nquery = "SELECT status FROM payout WHERE id = :key"'
    failed, paid = (ask(text, row(key="p0", age=DAY), of=row(key=key, attempts=2)) for key in ("p1", "p2"))
    assert (failed.verdict, paid.verdict, paid.evidence.get("effects_found")) == (verdict, YES, effects)


@pytest.mark.parametrize(
    ("second", "known", "effects"),
    [
        ({"id": "re_2"}, 200, 2),
        ({"id": "re_2"}, 429, None),
        ({}, 200, None),
        ({"id": "fee_1", "type": "fee"}, 200, None),
    ],
)
def test_two_records_are_a_double_only_if_they_are_separate_attempts(ask, system, second, known, effects):
    first = FAILED | {"status": "succeeded"}
    replies(system, (200, [first, first | second]), (known, [PAID]))
    assert ask(MATCHED, OLDER).evidence.get("effects_found") == effects


@pytest.mark.parametrize("by", ["", "OP-1"])
def test_one_effect_is_not_counted_beside_a_record_that_may_be_a_second(ask, provider, by):
    provider.refund("op-1")
    provider.refund("op-1", by=by)
    answer = ask(MATCHED, OLDER)
    assert (answer.verdict, answer.evidence.get("effects_found")) == (YES, None)


@pytest.mark.parametrize(
    ("body", "known", "verdict"),
    [
        ({"status": "completed", "results": []}, [OLDER], DOUBT),
        ({"status": "completed", "id": "re_1", "fees": []}, [OLDER], YES),
        ({"status": "failed", "message": "Invalid API key"}, [], DOUBT),
        ({"status": "failed", "id": "search_1", "hits": []}, [OLDER], DOUBT),
        ({"status": "failed"}, [OLDER], NO),
        (FAILED, [OLDER], NO),
    ],
)
def test_the_status_of_a_request_is_no_verdict_even_in_the_named_field(ask, system, body, known, verdict):
    replies(system, (200, body))
    assert ask(ONE + 'status_field = "status"', *known).verdict == verdict


def test_a_double_is_reported_even_if_one_success_cannot_be_read(ask, system, provider):
    for operation in ("op-1", "op-1", "op-2"):
        provider.refund(operation)
    usual = system.answer_to
    system.answer_to = lambda path, body: (410, {}) if "op-0" in path else usual(path, body)
    assert ask(MATCHED, OLDER, row("op-2")).evidence["effects_found"] == 2
