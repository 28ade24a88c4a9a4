"""`keeper --check` warns of suspicious lookups, and with --try-lookups suggests missing TOML lines from real replies."""

import pytest

from fencewatch.workitems.features.foreign.trial import try_out
from tests.factories.lookups import DAY, NO, YES, Table, row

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
            | {'paging = { next = "meta.next_cursor" }', 'account = ["account_id"]'},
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
    lines = ['match = { "metadata.operation_id" = "{operation_id}" }', 'same_for_all_attempts = ["key"]']
    lines += ["paging = { size = 100 }", 'known_success = { key = "…", at = YYYY-MM-DD }', 'remembers_records = "45d"']
    assert [line in note for line, note in zip(lines, read(text)[0].notes, strict=True)] == [True] * 5
    settled = "\n".join(['match.key = "{key}"', *lines[1:]]).replace("YYYY-MM-DD", "2020-03-01")
    assert read(text + settled)[0].notes == []
