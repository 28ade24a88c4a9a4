"""The search box takes what people paste: links, digests amid punctuation, idempotency keys and provider references."""

from importlib import import_module
from typing import Any
from urllib.parse import quote
from uuid import uuid4

import pytest
from django.conf import settings
from django.db import connection
from django.test.utils import CaptureQueriesContext

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems.db.statements import fetch_value
from fencewatch.workitems.identifiers import identity_key, show
from fencewatch.workitems.operations.search import search
from fencewatch.workitems.queries.work import find
from fencewatch.workitems.states import State
from tests.factories.archive import archive_items
from tests.factories.id_exports import note_reference
from tests.factories.items import add_job_type, enqueue, guard_off, make_item
from tests.factories.many_items import fill
from tests.factories.page_forms import text
from tests.factories.people import add_person, digest_of, signed_in
from tests.factories.searches import search_as
from tests.fixtures.cluster import TENANTS

NORTH, SOUTH = TENANTS
FULL = bytes(range(100, 132)).hex()
SHORT = show(bytes.fromhex(FULL))
LINK = f"https://ops.example.com/tools/fencewatch/work/{FULL}/"
LINKS = [
    *(LINK, LINK[:-1], f"{LINK}?before=7#history", f"{LINK}redrive/", f"<{LINK}>", f"<{LINK}|{SHORT}>", f"{LINK})."),
    *(f"[{SHORT}]({LINK})", f"see {LINK}, please", f"/work/{FULL}/", LINK.upper(), f"/audit/?verb=reveal&item={FULL}"),
    *(f"/sign-in/?next={quote(LINK, safe='')}", f"{FULL}.", f"`{FULL.upper()}`,"),
]
MARKED = ["{}.", "{},", "{}?!", "({})", "`{}`", "“{}”;", "'{}'", "**{}**:", "<{}>", "{}…", "{}。", "/work/find/?q={}"]


@pytest.fixture
def ada(tenants: tuple[str, str]) -> Any:
    return add_person("ada", NORTH)


@pytest.mark.parametrize("pasted", LINKS)
def test_a_link_or_a_marked_full_digest_is_read(pasted: str) -> None:
    assert find.parse_query(pasted) == find.DigestQuery(full=FULL)


@pytest.mark.parametrize("pattern", MARKED)
def test_a_short_digest_is_read_amid_punctuation(pattern: str) -> None:
    for short in (SHORT, SHORT.lower(), SHORT.upper()):
        assert find.parse_query(pattern.format(short)) == find.DigestQuery(short=SHORT, has_prefix=True)


def test_text_that_may_be_a_real_id_is_not_taken_for_a_digest() -> None:
    assert [
        find.parse_query(one) for one in ("abcd.", f"refund/{FULL}", f"/work/{FULL}0/", "https://example.com/a")
    ] == [None] * 4
    assert find.parse_query(f"retry of {SHORT}") == find.DigestQuery(short=SHORT, has_prefix=False)
    assert find.parse_query("op_abcd.") == find.DigestQuery(short="op_ABCD", has_prefix=False)


def test_the_box_leads_to_the_item_and_only_for_its_tenant(ada: Any, superuser: Any) -> None:
    add_job_type()
    key = make_item(State.UNKNOWN, NORTH).idempotency_key or ""
    note_reference(superuser, "op-1", "re_3Pq")
    digest, client, other = digest_of(NORTH), signed_in(ada), signed_in(add_person("sam", SOUTH))
    make_item(State.UNKNOWN, SOUTH)
    for pasted in (LINK.replace(FULL, digest), f"{digest}.", key, f'"{key.upper()}",', "re_3Pq", "(re_3Pq)."):
        assert client.post("/work/find/", {"q": pasted})["Location"] == f"/work/{digest}/"
        unfound = other.post("/work/find/", {"q": pasted})
        assert "Nothing found" in text(unfound)
        assert pasted not in unfound.content.decode()
    short = show(bytes.fromhex(digest))
    for pasted in (f"{short},", f"look at {short}, please"):
        assert f"/work/{digest}/" in client.post("/work/find/", {"q": pasted}, follow=True).content.decode()
    assert "/work/" + digest not in client.get("/work/find/", {"q": key}).content.decode()


def test_an_id_that_looks_like_something_else_is_still_found(ada: Any) -> None:
    add_job_type()
    ids = ["inv-1", "inv-1.", "(inv-1)", LINK, FULL, f"{SHORT}.", "0b1d7c1e-52f4-4d0b-8a53-1f0c5a9e7d21", "...", "a=="]
    digests = {one: enqueue(NORTH, one).op_digest.hex() for one in ids}
    client = signed_in(ada)
    for pasted, meant in [*zip(ids, ids, strict=True), ("`a==`.", "a==")]:
        assert client.post("/work/find/", {"q": pasted})["Location"] == f"/work/{digests[meant]}/", pasted


@pytest.mark.parametrize("has_uuids", [True, False])
def test_keys_and_references_are_found_in_every_state(ada: Any, superuser: Any, has_uuids: bool) -> None:
    superuser.execute("UPDATE key_namespace SET for_all_types = %s", [has_uuids])
    add_job_type()
    states = (State.SUCCEEDED, State.UNKNOWN, State.FAILED_TERMINAL, State.CLAIMED, State.QUEUED)
    claims = [make_item(state, NORTH, f"{state}\\101 €") for state in states]
    for claim in claims:
        note_reference(superuser, claim.operation_id, f"re_{claim.operation_id}")
    assert archive_items(superuser) == 1
    with CaptureQueriesContext(connection) as sent:
        for claim in claims:
            key = claim.idempotency_key or identity_key(tenant_id=NORTH, operation_id=claim.operation_id)
            assert len(key) == (36 if has_uuids else 64)
            assert (
                search_as(ada, key).digests == search_as(ada, f"re_{claim.operation_id}").digests == (claim.op_digest,)
            )
            assert key not in str(sent.captured_queries)
    assert superuser.execute("SELECT count(op_digest) FROM audit_entry WHERE verb = 'search'").fetchone() == (10,)
    assert search_as(ada, key[:-1] + ("0" if key[-1] != "0" else "1")).digests == ()


def test_a_search_reads_few_rows_of_large_tables(ada: Any, superuser: Any) -> None:
    add_job_type()
    fill(superuser, rows=3_000)
    superuser.execute(
        "INSERT INTO provider_reference (item_id, operation_id, reference, fence)"
        " SELECT item_id, operation_id, 're_' || operation_id, 1 FROM work_item"
    )
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET idempotency_key = gen_random_uuid() WHERE item_id % 3 = 0")
    columns = "tenant_id, operation_id, payload_hash, payload_ref, state, fence, attempts, max_attempts, updated_at,"
    columns += (
        " job_type, available_at, enqueued_at, enqueue_timeline, foreign_claimed, unspent_attempts, effect_system,"
    )
    columns += " progress, waiting_in_worker, runs_alone, fault, closed, op_digest, tenant_digest, digest_key_version,"
    columns += " item_id, idempotency_key"
    with guard_off(superuser):
        superuser.execute(
            f"INSERT INTO archived_item ({columns}) SELECT {columns} FROM work_item WHERE state = 'succeeded'"
        )
    read = (
        "SELECT sum(pg_stat_get_xact_tuples_returned(oid)) FROM pg_class"
        " WHERE relname ~ '^(work_item|archived_item|provider_reference)'"
    )
    for pasted in (str(uuid4()), identity_key(tenant_id=NORTH, operation_id="bulk-1000"), "re_bulk-1000"):
        with operator_context(ada.pk, writes=True):
            before = fetch_value(read, using="default")
            search(pasted, key=settings.CONTEXT_KEY)
            assert 0 < fetch_value(read, using="default") - before < 150  # 48 items are claimed


def test_a_reference_that_an_earlier_release_stored_is_found_after_the_upgrade(ada: Any, superuser: Any) -> None:
    add_job_type()
    make_item(State.UNKNOWN, NORTH)
    note_reference(superuser, "op-1", "re_old")
    superuser.execute("UPDATE provider_reference SET operation_id = NULL")
    client = signed_in(ada)
    assert "Nothing found" in text(client.post("/work/find/", {"q": "re_old"}))
    with superuser.transaction():
        superuser.execute("SET LOCAL ROLE fencewatch_owner")
        superuser.execute(import_module("fencewatch.workitems.migrations.0015_key_search").NAME_OPERATIONS)
    assert client.post("/work/find/", {"q": "re_old"})["Location"] == f"/work/{digest_of(NORTH)}/"
