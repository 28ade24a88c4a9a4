"""Search by a raw operation id: it finds only what the person may see, is limited and audited, and stores no raw id."""

import unicodedata
from collections.abc import Iterable
from typing import Any

import pytest
from django.conf import settings
from django.db import connection, connections
from django.urls import reverse

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems.db.tenancy import add_tenant, take_right
from fencewatch.workitems.identifiers import full, item_digest, show
from fencewatch.workitems.jobs.registration.job_type_table import sync
from fencewatch.workitems.operations.search import MAX_RESULTS, Searched, mask, search
from tests.factories.audit_log import as_superuser_without_guards
from tests.factories.items import add_job_type, enqueue, guard_off
from tests.factories.people import add_person, signed_in
from tests.factories.releases import Release
from tests.factories.searches import RAW, search_as
from tests.fixtures.threads import AtOnce

UNKNOWN_IDS = [f"guess-{number}" for number in range(30)]
TOO_MANY = Searched(outcome="refused", because="too_many")


@pytest.fixture
def digests(tenants: tuple[str, str]) -> tuple[bytes, bytes]:
    add_job_type()
    north, south = (enqueue(tenant, RAW).op_digest for tenant in tenants)
    return north, south


def search_many(person: Any, texts: Iterable[str]) -> set[Searched]:
    """Search for many ids, each in its own transaction, but in one context. Returns the different answers."""
    with operator_context(person.pk, writes=True), connection.cursor() as cursor:
        cursor.execute("SELECT set_config('fencewatch.context', current_setting('fencewatch.context'), false)")
    return {search(text, key=settings.CONTEXT_KEY) for text in texts}


def search_entries(superuser: Any) -> list[tuple[Any, ...]]:
    found = superuser.execute(
        "SELECT e.actor, e.outcome, e.outcome_reason, e.op_digest FROM audit_entry e WHERE e.verb = 'search'"
        " ORDER BY e.entry_id"
    )
    return list(found.fetchall())


def test_a_raw_id_finds_only_items_of_the_persons_tenant(
    ada: Any, digests: tuple[bytes, bytes], superuser: Any
) -> None:
    answer = search_as(ada)
    assert (answer.outcome, answer.digests, answer.more) == ("applied", (digests[0],), False)
    assert search_entries(superuser) == [(ada.pk, "applied", None, digests[0])]


def test_another_tenants_item_is_answered_like_an_unknown_id(
    ada: Any, digests: tuple[bytes, bytes], tenants: tuple[str, str], superuser: Any
) -> None:
    enqueue(tenants[1], "only-south")
    assert search_as(ada, "only-south") == search_as(ada, "never-was")
    assert [entry[1:] for entry in search_entries(superuser)] == [("applied", "nothing_found", None)] * 2


def test_a_person_of_all_tenants_finds_the_items_of_each(
    tenants: tuple[str, str], digests: tuple[bytes, bytes], superuser: Any
) -> None:
    answer = search_as(add_person("sam", None))
    assert answer.digests == tuple(sorted(digests))
    assert {entry[3] for entry in search_entries(superuser)} == set(
        digests
    )  # so that the auditors of each tenant see it


@pytest.mark.parametrize("asked", [f"  {RAW}\t", RAW])
def test_spaces_around_an_id_are_ignored(ada: Any, digests: tuple[bytes, bytes], asked: str) -> None:
    assert search_as(ada, asked).digests == (digests[0],)


@pytest.mark.parametrize(("stored", "asked"), [("NFC", "NFD"), ("NFD", "NFC"), ("NFC", "NFC")])
def test_an_id_is_found_in_each_unicode_normal_form(
    ada: Any, tenants: tuple[str, str], stored: str, asked: str
) -> None:
    add_job_type()
    digest = enqueue(tenants[0], unicodedata.normalize(stored, "café-7")).op_digest  # type: ignore[arg-type]
    assert search_as(ada, unicodedata.normalize(asked, "café-7")).digests == (digest,)  # type: ignore[arg-type]


@pytest.mark.parametrize("raw", ["x" * 1_000, "🎉" * 600, "'; --", "a|b,c", "=HYPERLINK()", "\\x41"])
def test_every_id_that_can_be_stored_can_be_found(ada: Any, tenants: tuple[str, str], raw: str) -> None:
    add_job_type()
    digest = enqueue(tenants[0], raw).op_digest
    assert search_as(ada, raw).digests == (digest,)


def test_a_pasted_id_finds_the_clean_one_and_the_one_that_a_program_stored_so(
    ada: Any, tenants: tuple[str, str]
) -> None:
    add_job_type()
    pasted = ' \u200b"caf\u00e9\u2011e\u0301" '  # it has eight forms
    stored = {enqueue(tenants[0], name).op_digest for name in ("caf\u00e9-\u00e9", pasted)}
    assert set(search_as(ada, pasted).digests) == stored


def test_a_job_is_found_by_the_key_that_it_was_enqueued_with(ada: Any, tenants: tuple[str, str]) -> None:
    add_job_type("billing.refund")
    found = [enqueue(tenant, "billing.refund/refund-7").op_digest for tenant in tenants]
    assert search_as(ada, "refund-7").digests == (found[0],)


def test_a_renamed_job_is_found_by_its_key(ada: Any, tenants: tuple[str, str]) -> None:
    renamed = Release(tenants[0], lambda work: None, "shop.b", former_names=["shop.a"])
    sync({"shop.b": renamed.job.definition})  # the name in the item's id is not registered
    digest = renamed.job.enqueue(tenant=tenants[0], key="refund-7").op_digest
    assert search_as(ada, "refund-7").digests == (digest,)


def test_a_person_may_search_thirty_times_a_minute(ada: Any, digests: tuple[bytes, bytes], superuser: Any) -> None:
    assert search_many(ada, UNKNOWN_IDS) == {Searched(outcome="applied")}
    assert {search_as(ada) for _ in range(20)} == {TOO_MANY}
    assert search_many(ada, [RAW] * (1_000 - 50)) == {TOO_MANY}
    assert [entry[1] for entry in search_entries(superuser)].count("applied") == 30
    assert [entry[1] for entry in search_entries(superuser)].count("refused") == 1
    with connections["owner"].cursor() as cursor:  # another person's search still works
        cursor.execute("SELECT 1")
    assert search_as(add_person("eve", "tenant-north")).digests == (digests[0],)
    as_superuser_without_guards(superuser, "UPDATE audit_entry SET at = at - interval '1 minute'")
    assert search_as(ada).digests == (digests[0],)


def test_simultaneous_searches_of_one_person_stay_within_the_limit(
    ada: Any, digests: tuple[bytes, bytes], superuser: Any, at_once: AtOnce
) -> None:
    search_many(ada, UNKNOWN_IDS[:28])
    found = at_once(*[lambda: [search_as(ada).outcome for _ in range(6)]] * 6)
    answers = [outcome for outcomes in found for outcome in outcomes]
    assert len(answers) == 36
    assert answers.count("applied") <= 2
    applied = superuser.execute("SELECT count(*) FROM audit_entry WHERE verb = 'search' AND outcome = 'applied'")
    assert applied.fetchone()[0] <= 30


def test_a_search_without_the_right_is_refused_and_audited(
    ada: Any, digests: tuple[bytes, bytes], superuser: Any
) -> None:
    for role in ("viewer", "operator", "approver", "auditor"):
        take_right(role=role, verb="search", reason="test")
    answer = search_as(ada)
    assert (answer.outcome, answer.because) == ("refused", "not_permitted")
    assert search_entries(superuser) == [(ada.pk, "refused", "not_permitted", None)]


def test_without_a_context_nothing_is_found(database: Any, digests: tuple[bytes, bytes]) -> None:
    answer = search(RAW, key=settings.CONTEXT_KEY)
    assert (answer.outcome, answer.because) == ("refused", "not_permitted")


@pytest.mark.parametrize("masked", [[], [b""] * 17, None])
def test_a_search_with_invalid_arguments_is_refused(ada: Any, masked: Any) -> None:
    with operator_context(ada.pk, writes=True), connection.cursor() as cursor:
        cursor.execute("SELECT outcome, because FROM fencewatch.search(%s::bytea[], %s)", [masked, b"\x00" * 16])
        assert cursor.fetchone() == ("refused", "not_understood")


def test_a_search_for_invalid_text_finds_nothing(ada: Any, digests: tuple[bytes, bytes]) -> None:
    with operator_context(ada.pk, writes=True), connection.cursor() as cursor:
        for junk in (b"\xff" * 8, b"", b"\x00"):
            masked = bytes(
                a ^ b
                for a, b in zip(
                    junk, mask("\x00" * 8, key=settings.CONTEXT_KEY, nonce=b"n" * 16, place=1), strict=False
                )
            )
            cursor.execute("SELECT outcome, hits FROM fencewatch.search(%s::bytea[], %s)", [[masked], b"n" * 16])
            assert cursor.fetchone() == ("applied", [])


def test_the_web_role_can_neither_unmask_nor_hash(ada: Any, digests: tuple[bytes, bytes]) -> None:
    for call in (
        "fencewatch.unmask('\\x00', '\\x00', 1)",
        "fencewatch.digests_of(ARRAY['\\x00'::bytea], '\\x00', '{}')",
        "fencewatch.entered_in_a_minute(1, 'search', 'applied')",
    ):
        with operator_context(ada.pk, writes=True), connection.cursor() as cursor:
            cursor.execute(
                "SELECT has_function_privilege(p.oid, 'EXECUTE') FROM pg_proc p WHERE p.proname = %s",
                [call.split(".")[1].split("(")[0]],
            )
            assert cursor.fetchone() == (False,)


def test_the_servers_view_of_a_search_shows_no_raw_id(ada: Any, digests: tuple[bytes, bytes], superuser: Any) -> None:
    with operator_context(ada.pk, writes=True), connection.cursor() as cursor:
        search(RAW, key=settings.CONTEXT_KEY)
        cursor.execute("SELECT pg_backend_pid()")
        (pid,) = cursor.fetchone() or (0,)
        sent = [query["sql"] for query in connection.queries_log]
        shown = superuser.execute("SELECT query FROM pg_stat_activity WHERE pid = %s", [pid]).fetchone()
        assert RAW not in str(shown)
        assert not any(RAW in sql or RAW.encode().hex() in sql for sql in sent)
    two = [mask(RAW, key=settings.CONTEXT_KEY, nonce=nonce, place=1) for nonce in (b"a" * 16, b"b" * 16)]
    assert two[0] != two[1]
    assert RAW.encode() not in two


def test_a_search_for_removed_work_shows_how_it_ended(
    ada: Any, digests: tuple[bytes, bytes], tenants: tuple[str, str], superuser: Any
) -> None:
    superuser.execute(
        "INSERT INTO tombstone (op_digest, tenant_digest, digest_key_version, item_id, job_type,"
        " payload_hash, state, fence, ended_at)"
        " SELECT op_digest, tenant_digest, 1, item_id, job_type, payload_hash, 'succeeded', 7,"
        " clock_timestamp() FROM work_item"
    )
    with guard_off(superuser):
        superuser.execute("DELETE FROM work_item")
    answer = search_as(ada)
    assert (answer.outcome, answer.digests, answer.ended_state) == ("applied", (), "succeeded")
    assert answer.ended_at is not None
    body = signed_in(ada).post(reverse("find"), {"q": RAW}).content.decode()
    assert "This item was removed" in body


# ---------------------------------------------------------------------------------------------------------------
# The page
# ---------------------------------------------------------------------------------------------------------------
def test_a_search_on_the_page_leads_to_the_item(ada: Any, digests: tuple[bytes, bytes], superuser: Any) -> None:
    answer = signed_in(ada).post(reverse("find"), {"q": RAW})
    assert answer.status_code == 302
    assert answer["Location"] == reverse("item", args=[full(digests[0])])
    kept = superuser.execute("SELECT request_id, software_version FROM audit_entry WHERE verb = 'search'").fetchone()
    assert all(kept), "the entry names neither the request nor the software"


@pytest.mark.parametrize("raw", ["ACME", "op_abcd", "PAYOUT7", "ab" * 32])
def test_a_raw_id_that_looks_like_a_digest_is_found_and_appears_in_no_address(
    ada: Any, tenants: tuple[str, str], raw: str
) -> None:
    add_job_type()
    digest = enqueue(tenants[0], raw).op_digest
    answer = signed_in(ada).post(reverse("find"), {"q": raw})
    assert answer["Location"] == reverse("item", args=[full(digest)])
    unknown = signed_in(ada).post(reverse("find"), {"q": raw[::-1] if raw != "ab" * 32 else "ba" * 32})
    assert unknown.status_code == 200
    assert "Location" not in unknown


def test_a_long_list_of_found_items_is_cut_with_a_note(database: Any, superuser: Any) -> None:
    add_job_type()
    for number in range(MAX_RESULTS + 2):
        add_tenant(tenant_id=f"tenant-{number}", label=f"T{number}")
        enqueue(f"tenant-{number}", RAW)
    sam = add_person("sam", None)
    body = signed_in(sam).post(reverse("find"), {"q": RAW}).content.decode()
    assert f"{MAX_RESULTS}+ items found" in body
    assert RAW not in body


def test_too_many_searches_are_answered_with_the_limit(ada: Any, digests: tuple[bytes, bytes]) -> None:
    search_many(ada, UNKNOWN_IDS)
    answer = signed_in(ada).post(reverse("find"), {"q": RAW})
    assert answer.status_code == 429
    assert "thirty times within a minute" in answer.content.decode()


def test_items_with_the_same_short_digest_are_listed(
    ada: Any, digests: tuple[bytes, bytes], tenants: tuple[str, str], superuser: Any
) -> None:
    enqueue(tenants[0], "other")
    with guard_off(superuser):
        superuser.execute(
            "UPDATE work_item SET op_digest = substr(%s::bytea, 1, 10) || substr(op_digest, 11)"
            " WHERE operation_id = 'other'",
            [digests[0]],
        )
    twin = superuser.execute("SELECT op_digest FROM work_item WHERE operation_id = 'other'").fetchone()[0]
    assert show(bytes(twin)) == show(digests[0])
    assert bytes(twin) != digests[0]
    answer = signed_in(ada).post(reverse("find"), {"q": show(digests[0])}, follow=True)
    body = answer.content.decode()
    assert "2 items found for" in body
    for digest in (bytes(twin), digests[0]):
        assert reverse("item", args=[full(digest)]) in body
    assert signed_in(ada).get(f"/work/{show(digests[0])}/").status_code == 404


def test_database_and_python_make_the_same_digest(tenants: tuple[str, str], superuser: Any) -> None:
    inner = superuser.execute(
        "SELECT inner_pad FROM fencewatch.tenant_key WHERE tenant_id = %s", [tenants[0]]
    ).fetchone()[0]
    key = bytes(byte ^ 0x36 for byte in inner[:32])
    add_job_type()
    assert enqueue(tenants[0], RAW).op_digest == item_digest(key, tenant_id=tenants[0], operation_id=RAW)
