"""Property tests of a lookup: no verdict depends on a name that a user chose, and no size of a page makes one false."""

import json
from urllib.parse import parse_qs, urlsplit

from hypothesis import given, settings
from hypothesis import strategies as st

from tests.factories.lookups import DAY, DOUBT, NO, YES, Table, is_made_up, row

HEAD = 'unique_across_tenants = true\nnot_found = "did not happen"\ndid_not_happen = ["failed"]\n'
# Names to which some rule might give a meaning.
JOB_TYPES = st.sampled_from(["refund", "refunds.issue", "reimburse", "charge", "send_mail"])
COLUMNS = st.sampled_from(["id", "ref", "charge_id", "account_id", "idempotency_key", "email", "created_at", "shop"])
FIELDS = st.sampled_from(
    ["meta.ref", "metadata.ref", "notes.job", "charge", "customer", "idempotency_key", "order_status", "error", "type"]
)
NAMES = st.fixed_dictionaries(
    {"job": JOB_TYPES, "columns": st.lists(COLUMNS, min_size=2, max_size=2, unique=True), "field": FIELDS}
)
PLAIN_NAMES = {"job": "job", "columns": ["first", "second"], "field": "field"}
# In these lookups, KEY is a column that names the operation, and OTHER a further one.
LOOKUPS = [
    'url = "${SYSTEM}/list?q={KEY}"\nmatch."FIELD" = "{KEY}"',
    'url = "${SYSTEM}/list?q={KEY}"\nmatch."FIELD" = "{KEY}"\nsame_for_all_attempts = ["KEY"]\nunique = ["KEY"]',
    'url = "${SYSTEM}/{OTHER}/list?q={operation_id}"\nmatch."FIELD" = "{operation_id}"',
    'url = "${SYSTEM}/{OTHER}/list?q={KEY}"\nmatch."FIELD" = "{KEY}"\nsame_for_all_attempts = ["KEY", "OTHER"]\nunique = ["KEY"]',
    'url = "${SYSTEM}/refunds/{KEY}"',
    'url = "${SYSTEM}/refunds/{KEY}"\nmatch = "url"\nunique = ["KEY"]',
    'url = "${SYSTEM}/refunds/{KEY}"\nmatch."FIELD" = "{KEY}"',
    'url = "${SYSTEM}/{OTHER}/refunds/{operation_id}"',
    'url = "${SYSTEM}/charges/{operation_id}"',
]
CASES = st.fixed_dictionaries(
    {
        "lookup": st.sampled_from(LOOKUPS),
        "statuses": st.lists(st.sampled_from(["succeeded", "failed", "pending"]), max_size=2),
        "attempts": st.sampled_from([1, 3]),
        "account": st.sampled_from(["ours", "another"]),
    }
)


def answer_with(names, case, system, read):
    """Return the verdict and the count for a case, with these names in the file, the rows and the mock."""
    key, other = names["columns"]

    def reply(path, _):
        asked = "op-0" if "op-0" in path else "op-1"
        mark = asked
        for step in reversed(names["field"].split(".")):
            mark = {step: mark}
        mark = mark if "FIELD" in case["lookup"] else {}
        statuses = ["succeeded"] if asked == "op-0" else [] if is_made_up(path) else case["statuses"]
        kind = "charge" if "/charges/" in path else "refund"
        records = [{"id": f"re_{place}", "object": kind, "status": one, **mark} for place, one in enumerate(statuses)]
        if "/list" in path:
            return 200, {"data": records, "has_more": False}
        return (200, records[0]) if records else (404, {})

    system.answer_to = reply
    lookup = case["lookup"].replace("KEY", key).replace("OTHER", other).replace("FIELD", names["field"])
    (job,) = read(f'[job_types."{names["job"]}".reconcile]\n{HEAD}{lookup}')
    success = row("op-0", age=DAY, **{key: "op-0", other: case["account"]})
    answer = job.look_up.ask(row(attempts=case["attempts"], **{key: "op-1", other: "ours"}), Table([success]))
    return answer.verdict, answer.evidence.get("effects_found")


def test_renaming_job_types_columns_and_matched_fields_changes_no_verdict(system, read):
    seen = set()

    @settings(max_examples=150)
    @given(NAMES, CASES)
    def check(names, case):
        expected = answer_with(PLAIN_NAMES, case, system, read)
        assert answer_with(names, case, system, read) == expected
        seen.add(expected[0])

    check()
    assert seen == {YES, NO, DOUBT}


def test_no_size_of_a_page_makes_a_verdict_or_a_count_false(system, read):
    seen = set()

    @settings(max_examples=200)
    @given(
        size=st.integers(1, 40),
        others=st.integers(0, 60),
        own=st.lists(st.tuples(st.integers(0, 60), st.sampled_from(["succeeded", "failed"])), max_size=2),
        says=st.sampled_from(["nothing", "has_more", "after"]),
        is_declared=st.booleans(),
    )
    def check(size, others, own, says, is_declared):
        records = [{"ref": f"other-{number}", "status": "succeeded"} for number in range(others)]
        for place, status in own:
            records.insert(place, {"ref": "op-1", "status": status})

        def reply(path, _):
            is_known = parse_qs(urlsplit(path).query)["q"] == ["op-0"]
            found = [{"ref": "op-0", "status": "succeeded"}] if is_known else records
            has_more = len(found) > size
            around = {"has_more": {"has_more": has_more}, "after": {"then": "x"} if has_more else {}}.get(says, {})
            return 200, {"items": found[:size], **around}

        system.answer_to = reply
        paging = ('paging.next = "then"' if says == "after" else f"paging.size = {size}") if is_declared else ""
        lookup = f'url = "${{SYSTEM}}/list?q={{operation_id}}"\nmatch.ref = "{{operation_id}}"\n{paging}'
        answer = read(f"[job_types.pay.reconcile]\n{HEAD}{lookup}")[0].look_up.ask(row(), Table([row("op-0", age=DAY)]))
        effects = [status for _, status in own].count("succeeded")
        assert answer.verdict in (DOUBT, YES if effects else NO), json.dumps(answer.evidence)
        assert answer.evidence.get("effects_found", effects) == effects
        if len(records) < size and (is_declared or says == "has_more"):
            assert answer.verdict != DOUBT
        seen.add(answer.verdict)

    check()
    assert seen == {YES, NO, DOUBT}
