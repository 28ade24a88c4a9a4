"""The keeper finds items with the same payload under several operation ids. Producers see them, and nobody else."""

from typing import Any

import pytest

from fencewatch.workitems import protocol
from fencewatch.workitems.features.duplicates import tasks
from fencewatch.workitems.features.duplicates.tasks import find_twins
from fencewatch.workitems.operations.rotation import redigest, rotate_tenant_key
from tests.factories.actions import act, seen
from tests.factories.items import add_job_type, claim_one, enqueue, moving_times, quarantine, row
from tests.factories.page_forms import text
from tests.factories.people import add_person, digest_of, signed_in
from tests.fixtures.cluster import Database, signed_in_as


def found(superuser: Any) -> set[tuple[str, str]]:
    """The operation ids of the twins, each with that of the first item."""
    rows = superuser.execute(
        "SELECT t.operation_id, f.operation_id FROM twin w"
        " JOIN item_key t USING (op_digest) JOIN item_key f ON f.op_digest = w.first_digest"
    )
    return set(rows.fetchall())


def let_pass(superuser: Any, minutes: int) -> None:
    """Move everything into the past, as if so many minutes had gone by."""
    with moving_times(superuser):
        superuser.execute(
            "UPDATE work_item SET enqueued_at = enqueued_at - make_interval(mins => %(m)s),"
            " updated_at = updated_at - make_interval(mins => %(m)s)",
            {"m": minutes},
        )
    superuser.execute(
        "UPDATE twin_search SET near_to = near_to - make_interval(mins => %(m)s),"
        " far_to = far_to - make_interval(mins => %(m)s)",
        {"m": minutes},
    )


def test_items_with_the_same_payload_under_several_ids_are_found_once(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type()
    enqueue(tenants[0], "first")
    enqueue(tenants[0], "first")
    enqueue(tenants[0], "another", payload_hash=b"\1" * 32)
    enqueue(tenants[1], "first")
    find_twins()
    assert found(superuser) == set()
    enqueue(tenants[0], "second")
    find_twins()
    enqueue(tenants[0], "third")
    find_twins()
    find_twins()
    assert found(superuser) == {("second", "first"), ("third", "first")}


def test_a_retry_within_minutes_is_found_at_once_and_a_later_one_within_an_hour(
    tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type()
    find_twins()
    enqueue(tenants[0], "first")
    let_pass(superuser, 4)
    enqueue(tenants[0], "soon")
    find_twins()
    assert found(superuser) == {("soon", "first")}
    let_pass(superuser, 10)
    find_twins()
    enqueue(tenants[0], "later")
    find_twins()
    assert found(superuser) == {("soon", "first")}
    let_pass(superuser, 50)
    find_twins()
    assert found(superuser) == {("soon", "first"), ("later", "first")}


def test_a_search_that_takes_too_long_does_not_keep_the_next_one_from_its_work(
    tenants: tuple[str, str], superuser: Any, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    add_job_type()
    enqueue(tenants[0], "first")
    enqueue(tenants[0], "second")
    with monkeypatch.context() as patch, superuser.transaction():
        superuser.execute("LOCK TABLE tombstone")  # the search waits until its time is over
        patch.setattr(tasks, "SECONDS", 0.05)
        find_twins()
    assert [record.levelname for record in caplog.records if record.name.endswith("duplicates.tasks")] == ["ERROR"]
    find_twins()
    assert found(superuser) == {("second", "first")}


def test_an_equal_request_after_more_than_an_hour_is_no_suspected_duplicate(
    tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type()
    enqueue(tenants[0], "first")
    let_pass(superuser, 70)
    enqueue(tenants[0], "second")
    find_twins()
    assert found(superuser) == set()


def test_an_old_item_that_changes_again_is_not_taken_for_the_first_one(
    tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type()
    enqueue(tenants[0], "old")
    let_pass(superuser, 200)
    enqueue(tenants[0], "first")
    enqueue(tenants[0], "second")
    assert claim_one().operation_id == "old"
    find_twins()
    assert found(superuser) == {("second", "first")}


def test_an_item_that_is_being_erased_is_no_suspected_duplicate(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type()
    for name in ("first", "second", "third"):
        enqueue(tenants[0], name)
    superuser.execute(
        "INSERT INTO tombstone (op_digest, tenant_digest, digest_key_version, item_id, job_type, payload_hash, state,"
        " fence, ended_at) SELECT op_digest, tenant_digest, 1, item_id, job_type, payload_hash, 'succeeded', 7,"
        " clock_timestamp() FROM work_item WHERE operation_id = 'second'"
    )
    find_twins()
    assert found(superuser) == {("third", "first")}


def test_harmless_work_and_what_a_person_replaced_do_not_count(
    pia: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type("cache.fill", target="E", side_effect="reversible")
    enqueue(tenants[0], "a", job_type="cache.fill")
    enqueue(tenants[0], "b", job_type="cache.fill")
    add_job_type(hold_twins_seconds=60)
    claim = quarantine(tenants[0], "op-1")
    act(pia, "replace", claim.op_digest, seen(tenants[0], "op-1"), body=b"{}")
    find_twins()
    assert found(superuser) == set()
    assert claim_one().payload_ref.startswith("replacement/")


def test_suspected_duplicates_are_forgotten_after_a_week_unless_they_still_wait(
    tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type(hold_twins_seconds=60)
    add_job_type("free.job")
    for number in (1, 2):
        enqueue(tenants[0], f"held-{number}")
        enqueue(tenants[0], f"free-{number}", job_type="free.job")
    find_twins()
    assert found(superuser) == {("held-2", "held-1"), ("free-2", "free-1")}
    let_pass(superuser, 8 * 24 * 60)
    superuser.execute("UPDATE twin SET at = at - interval '8 days'")
    superuser.execute("UPDATE payload_seen SET until = until - interval '8 days'")
    find_twins()
    assert found(superuser) == {("held-2", "held-1")}
    assert superuser.execute("SELECT count(*) FROM payload_seen").fetchone() == (0,)


def test_a_search_does_not_end_the_time_in_which_suspected_duplicates_are_held(
    tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type(hold_twins_seconds=60)
    enqueue(tenants[0], "first")
    find_twins()
    enqueue(tenants[0], "second")
    assert row(tenants[0], "second")["start_when_approved"] is not None


def test_after_a_rotation_suspected_duplicates_still_lead_to_the_first_item(
    tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type(hold_twins_seconds=60)

    def enqueue_each(number: int) -> None:
        for payload in range(5):
            enqueue(tenants[0], f"{payload}-{number}", payload_hash=bytes([payload]) * 32)

    enqueue_each(1)
    enqueue_each(2)
    rotate_tenant_key(tenant_id=tenants[0])
    list(redigest(tenant_id=tenants[0]))
    enqueue_each(3)
    assert found(superuser) == {(f"{payload}-{number}", f"{payload}-1") for payload in range(5) for number in (2, 3)}


def test_the_keeper_waits_for_no_producer_while_it_forgets(
    tenants: tuple[str, str], superuser: Any, database: Database
) -> None:
    add_job_type(hold_twins_seconds=60)
    for number in (1, 2):
        enqueue(tenants[0], f"old-{number}", payload_hash=bytes([number]) * 32)
    superuser.execute("UPDATE payload_seen SET until = until - interval '8 days'")
    with signed_in_as("worker", database) as producer, producer.transaction():
        producer.execute("SELECT FROM fencewatch.enqueue(%s, 'new', %s, 'ref', 'test.job')", [tenants[0], b"\2" * 32])
        find_twins()
        assert superuser.execute("SELECT payload_hash FROM payload_seen").fetchall() == [(b"\2" * 32,)]


def test_a_search_that_began_before_a_rotation_does_not_keep_it_from_its_end(
    tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type()
    enqueue(tenants[0], "first")
    enqueue(tenants[0], "second")
    find_twins()
    superuser.execute("CREATE TEMP TABLE late AS SELECT * FROM twin")
    rotate_tenant_key(tenant_id=tenants[0])
    list(redigest(tenant_id=tenants[0]))
    superuser.execute("INSERT INTO twin SELECT * FROM late")  # as such a search does
    rotate_tenant_key(tenant_id=tenants[0])
    list(redigest(tenant_id=tenants[0]))
    assert found(superuser) == {("second", "first")}
    assert superuser.execute("SELECT count(*) FROM twin").fetchone() == (1,)


def test_a_client_that_never_stops_does_not_fill_the_table(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type()
    protocol.enqueue_many(
        [
            protocol.NewItem(
                tenant_id=tenants[0],
                operation_id=f"op-{n}",
                payload_hash=b"1" * 32,
                payload_ref="r",
                job_type="test.job",
            )
            for n in range(1_100)
        ]
    )
    find_twins()
    assert superuser.execute("SELECT count(*) FROM twin").fetchone() == (999,)


# -- pages ----------------------------------------------------------------------------------------------------------------


@pytest.fixture
def pair(tenants: tuple[str, str]) -> tuple[str, str]:
    """Make an item and its twin, which waits. Returns their digests."""
    add_job_type(hold_twins_seconds=60)
    enqueue(tenants[0], "op-1")
    enqueue(tenants[0], "op-2")
    return digest_of(tenants[0], "op-1"), digest_of(tenants[0], "op-2")


def test_the_inbox_leads_to_the_suspected_duplicates_and_the_page_says_what_to_do(
    pia: Any, pair: tuple[str, str]
) -> None:
    client = signed_in(pia)
    inbox = client.get("/inbox/")
    assert "1 test.job probably sent twice, waits for approval" in text(inbox)
    assert 'href="/inbox/twins/?type=test.job"' in inbox.content.decode()
    page = client.get("/inbox/twins/?type=test.job")
    assert "2 items" in text(page)
    assert "take the operation id from the business intent" in text(page)
    assert all(f'href="/work/{digest}/"' in page.content.decode() for digest in pair)


def test_the_inbox_omits_the_links_that_stay_beyond_a_week(pia: Any, pair: tuple[str, str], superuser: Any) -> None:
    superuser.execute("UPDATE twin SET at = at - interval '8 days'")
    client = signed_in(pia)
    assert "Suspected duplicates" not in text(client.get("/inbox/"))
    assert "No suspected duplicates" in text(client.get("/inbox/twins/?type=test.job"))
    assert "Same payload as" in text(client.get(f"/work/{pair[1]}/"))


def test_the_item_says_why_it_waits_and_links_to_the_earlier_one(pia: Any, pair: tuple[str, str]) -> None:
    client = signed_in(pia)
    first, second = (client.get(f"/work/{digest}/") for digest in pair)
    assert f'href="/work/{pair[0]}/"' in second.content.decode()
    assert "Same payload as" in text(second)
    assert "Same payload as" not in text(first)
    assert "probably sent twice" in text(client.get("/work/?state=queued"))


def test_people_of_another_tenant_see_no_suspected_duplicates(pair: tuple[str, str], tenants: tuple[str, str]) -> None:
    stranger = signed_in(add_person("sue", tenants[1], role="approver"))
    assert "Suspected duplicates" not in text(stranger.get("/inbox/"))
    assert "No suspected duplicates" in text(stranger.get("/inbox/twins/"))
    assert row(tenants[0], "op-2")["start_when_approved"] is not None
