"""The export of ids: exact values, one audited reveal, and nothing for those who may not reveal."""

import csv
import io
import json
import re
import zipfile
from typing import Any
from uuid import uuid4

import openpyxl
import pytest
from django.db import ProgrammingError, connection
from django.test import Client

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems import protocol
from fencewatch.workitems.db.tenancy import add_membership, take_right
from fencewatch.workitems.features.audit import id_export, seals
from fencewatch.workitems.identifiers import show
from fencewatch.workitems.operations.rotation import redigest, rotate_tenant_key
from fencewatch.workitems.states import State
from tests.factories.archive import archive_items
from tests.factories.batches import preview
from tests.factories.id_exports import REASON, download, form_of, note_reference, rows_of
from tests.factories.items import add_job_type, claim_one, enqueue, guard_off, make_item
from tests.factories.page_forms import press, text
from tests.factories.people import add_person, digest_of, signed_in
from tests.fixtures.cluster import TENANTS
from tests.fixtures.threads import AtOnce

NORTH, SOUTH = TENANTS
UNKNOWN = "/work/ids/?state=unknown"
ENTRIES = (
    "SELECT outcome, outcome_reason, subject -> 'items', reason FROM audit_entry LEFT JOIN audit_text USING (entry_id)"
    " WHERE verb = 'export_ids' ORDER BY entry_id"
)
AWKWARD = ["=1+1", "+49", "-5", "@a", "\tb", "\rc", "0012", "1" * 20, "1E5", "2026-01-02", "MAR1", "'d", 'é,"<&>\n']


@pytest.fixture
def north(tenants: tuple[str, str]) -> str:
    """One unknown item in each tenant. Returns the digest of the first tenant's."""
    add_job_type()
    make_item(State.UNKNOWN, NORTH, "canary-north")
    make_item(State.UNKNOWN, SOUTH, "canary-south")
    return digest_of(NORTH, "canary-north")


@pytest.fixture
def ada(tenants: tuple[str, str]) -> Any:
    return add_person("ada", NORTH)


@pytest.fixture
def client(ada: Any) -> Client:
    return signed_in(ada)


def entries(superuser: Any) -> list[tuple[Any, ...]]:
    return list(superuser.execute(ENTRIES))


def test_a_list_is_exported_with_one_entry_that_names_its_items(client: Client, north: str, superuser: Any) -> None:
    note_reference(superuser, "canary-north", "re_1", "re_2")
    shown = client.get(UNKNOWN)
    assert "Export the ids of 1 item " in text(shown)
    assert "canary" not in text(shown)
    assert entries(superuser) == []
    (row,) = rows_of(download(client, UNKNOWN))
    assert (row["item"], row["digest"], row["state"]) == (show(bytes.fromhex(north)), north, "unknown")
    assert (row["operation_id"], row["provider_references"]) == ("canary-north", ["re_2", "re_1"])
    assert re.fullmatch(r"fence \d+:\d", row["fence"])
    assert entries(superuser) == [("applied", None, [north], REASON)]
    assert superuser.execute("SELECT count(*) FROM audit_entry e WHERE e::text LIKE '%canary%'").fetchone() == (0,)


def test_each_tenant_gets_an_entry_with_its_own_items(north: str, superuser: Any) -> None:
    assert len(rows_of(download(signed_in(add_person("sam", None)), UNKNOWN))) == 2
    assert sorted(entry[2] for entry in entries(superuser)) == sorted([[north], [digest_of(SOUTH, "canary-south")]])
    tied = "SELECT count(DISTINCT batch), count(DISTINCT tenant_digest) FROM audit_entry WHERE verb = 'export_ids'"
    assert superuser.execute(tied).fetchone() == (1, 2)


def test_a_ticked_item_of_another_tenant_is_like_one_that_does_not_exist(client: Client, north: str) -> None:
    ticks = [f"{north}:1", digest_of(SOUTH, "canary-south"), "0" * 64]
    form = form_of(client.post("/work/ids/", {"item": ticks, "state": "queued", "verb": "redrive"}))
    own, *others = rows_of(client.post("/work/ids/", form))
    assert own["operation_id"] == "canary-north"
    assert [{cell for name, cell in row.items() if cell and name not in ("item", "digest")} for row in others] == [
        {"Not found: removed, erased or moved"}
    ] * 2


def test_one_tenant_without_the_right_refuses_the_whole_export(ada: Any, north: str, superuser: Any) -> None:
    form = form_of((client := signed_in(ada)).get(UNKNOWN))
    add_membership(user_id=ada.pk, tenant_id=SOUTH, role="auditor")
    assert client.get(UNKNOWN).status_code == 403
    refused = client.post("/work/ids/", form)
    assert (refused.status_code, "canary" in text(refused)) == (403, False)
    assert entries(superuser) == [("refused", "not_permitted", None, None)] * 2


def test_a_stranger_is_refused_and_audited(north: str, superuser: Any) -> None:
    client = signed_in(add_person("eve"))
    assert client.post("/work/ids/", {"item": north, "format": "csv", "reason": REASON}).status_code == 403
    assert [entry[0] for entry in entries(superuser)] == ["refused"]
    assert Client().post("/work/ids/", {"item": north, "format": "csv"}).status_code == 302


@pytest.mark.parametrize(
    ("given", "because"),
    [
        ({"reason": " "}, "reason_missing"),
        ({"reason": "about CANARY-north"}, "reason_names_the_item"),
        ({"token": str(uuid4())}, "token_missing"),
        ({"state": ["unknown", "queued"]}, "token_missing"),
    ],
)
def test_a_faulty_form_is_refused_and_audited(
    client: Client, north: str, superuser: Any, given: dict[str, Any], because: str
) -> None:
    refused = download(client, UNKNOWN, **given)
    assert (refused.status_code, "canary" in refused.content.decode().lower()) == (422, False)
    assert entries(superuser) == [("refused", because, None, None)]
    assert len(rows_of(client.post("/work/ids/", form_of(refused)))) == 1


@pytest.mark.parametrize("given", [{"wroker": "x"}, {"state": "nonsense"}, {"item": "op_AAAA"}, {"batch": "x"}])
def test_an_invalid_selection_exports_nothing(client: Client, north: str, given: dict[str, str]) -> None:
    assert client.get("/work/ids/", given).status_code == 400
    assert download(client, UNKNOWN, **given).status_code == 400


def test_a_double_click_gives_the_first_items_and_one_entry(
    ada: Any, client: Client, north: str, superuser: Any, at_once: AtOnce
) -> None:
    form, other = form_of(client.get(UNKNOWN)), signed_in(ada)
    first, second = at_once(lambda: client.post("/work/ids/", form), lambda: other.post("/work/ids/", form))
    make_item(State.UNKNOWN, NORTH, "later")
    assert rows_of(first) == rows_of(second) == rows_of(client.post("/work/ids/", form))
    assert len(entries(superuser)) == 1
    superuser.execute("UPDATE action_token SET at = at - interval '61 seconds'")
    assert client.post("/work/ids/", form).status_code == 409


def test_values_need_a_committed_entry_the_same_user_and_the_right(ada: Any, north: str) -> None:
    token, colleague = uuid4(), add_person("sam", NORTH)

    def read() -> int:
        with connection.cursor() as cursor:
            cursor.execute("SELECT FROM fencewatch.exported_ids(%s)", [token])
            return int(cursor.rowcount)

    with operator_context(ada.pk, writes=True), connection.cursor() as cursor:
        cursor.execute("SELECT fencewatch.export_ids(%s, 1, 'list', 'why', %s)", [[bytes.fromhex(north)], token])
        assert read() == 0
    with operator_context(colleague.pk):
        assert read() == 0
    with operator_context(ada.pk):
        assert read() == 1
    take_right(verb="reveal", role="operator")
    with operator_context(ada.pk):
        assert read() == 0
    with pytest.raises(ProgrammingError, match="permission denied"), connection.cursor() as cursor:
        cursor.execute("SELECT fencewatch.reason_fault('a guess')")


def test_too_many_items_are_refused_and_never_cut(ada: Any, north: str, superuser: Any) -> None:
    for total, because in (
        (id_export.MAX_ITEMS, None),
        (id_export.MAX_ITEMS + 1, "too_many_items"),
        (None, "not_all_seen"),
    ):
        with operator_context(ada.pk, writes=True), connection.cursor() as cursor:
            sql = "SELECT fencewatch.export_ids(%s, %s, 'list', 'why', %s)"
            cursor.execute(sql, [[bytes.fromhex(north)], total, uuid4()])
        assert entries(superuser)[-1][1] == because


def test_the_eleventh_export_in_a_minute_is_refused(client: Client, north: str) -> None:
    assert [download(client, UNKNOWN).status_code for _ in range(11)] == [200] * 10 + [429]


def test_a_batch_is_exported_also_from_the_archive_and_after_a_rotation(ada: Any, north: str, superuser: Any) -> None:
    enqueue(NORTH, "done")
    digests = [bytes.fromhex(north), (claim := claim_one()).op_digest]
    batch = preview(ada, "reconcile", digests)
    protocol.begin(claim)
    protocol.complete(claim, outcome_code="done")
    assert archive_items(superuser) == 1
    rotate_tenant_key(tenant_id=NORTH)
    redigest(tenant_id=NORTH)
    for query in (f"batch={batch}", "&".join(f"item={digest.hex()}" for digest in digests)):
        rows = {row["operation_id"]: row for row in rows_of(download(signed_in(ada), f"/work/ids/?{query}"))}
        assert rows.keys() == {"canary-north", "done"}
        assert (rows["done"]["idempotency_key"], rows["done"]["note"]) == (claim.idempotency_key, "")
    assert signed_in(add_person("sam", SOUTH)).get(f"/work/ids/?batch={batch}").status_code == 404


def test_a_key_is_given_only_if_one_of_our_workers_can_have_sent_it(client: Client, north: str, superuser: Any) -> None:
    add_job_type("mail", target="D", max_attempts=1)
    make_item(State.UNKNOWN, NORTH, "mail", job_type="mail")
    for name in ("adopted", "taken over"):
        make_item(State.UNKNOWN, NORTH, name)
    enqueue(NORTH, "new")
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET foreign_claimed = true WHERE operation_id IN ('adopted', 'taken over')")
        superuser.execute("UPDATE work_item SET stamping_fence = NULL WHERE operation_id = 'adopted'")
    rows = rows_of(download(client, "/work/ids/"))
    assert {row["operation_id"]: (bool(row["idempotency_key"]), row["note"]) for row in rows} == {
        "canary-north": (True, "No call is recorded"),
        "mail": (False, "Its target takes no idempotency key"),
        "adopted": (False, "Run by a foreign worker, whose key is not known"),
        "taken over": (True, "A foreign worker also ran it, and may have sent another key"),
        "new": (False, "Not sent yet"),
    }


def test_awkward_ids_come_back_exactly_from_each_format(client: Client, north: str) -> None:
    for operation in AWKWARD:
        enqueue(NORTH, operation)
    form = form_of(client.get("/work/ids/?state=queued"))
    files = {name: client.post("/work/ids/", form | {"format": name}).content for name in ("json", "csv", "xlsx")}
    assert sorted(row["operation_id"] for row in json.loads(files["json"])["items"]) == sorted(AWKWARD)
    cells = [row["operation_id"] for row in csv.DictReader(io.StringIO(files["csv"].decode("utf-8-sig"), newline=""))]
    assert sorted(cells) == sorted([*(f"'{operation}" for operation in AWKWARD[:-1]), AWKWARD[-1]])
    heading, *column = openpyxl.load_workbook(io.BytesIO(files["xlsx"])).active["F"]
    assert heading.value == "operation_id"
    assert sorted(openpyxl.utils.escape.unescape(cell.value) for cell in column) == sorted(AWKWARD)
    assert {(cell.data_type, cell.number_format) for cell in column} == {("s", "@")}


def test_the_log_of_an_item_shows_its_export_to_its_auditors(client: Client, north: str) -> None:
    download(client, UNKNOWN)
    cora, short = signed_in(add_person("cora", NORTH, role="auditor")), show(bytes.fromhex(north))
    for query in ({"item": north}, {"id": short}, {"kind": "reveals"}):
        log = cora.get("/audit/", query, follow=True)
        assert REASON in text(log), query
    (address,) = set(re.findall(r'href="(/audit/\d+/)"', log.content.decode()))
    assert f"Revealed items {short}" in text(cora.get(address))
    assert REASON not in text(cora.get("/audit/", {"item": digest_of(SOUTH, "canary-south")}))
    other = add_person("sam", SOUTH, role="auditor")
    assert REASON not in text(signed_in(other).get("/audit/", {"item": north}))
    with operator_context(other.pk), connection.cursor() as cursor:
        cursor.execute("SELECT fencewatch.exports_of(%s)", [bytes.fromhex(north)])
        assert cursor.fetchone() == ([],)


def test_other_exports_have_digests_and_fences_as_pages_show_them(ada: Any, client: Client, north: str) -> None:
    batch, short = preview(ada, "reconcile", [bytes.fromhex(north)]), show(bytes.fromhex(north))
    assert f'href="/work/ids/?batch={batch}"' in client.get(f"/batches/{batch}/").content.decode()
    (row,) = csv.DictReader(io.StringIO(client.get(f"/batches/{batch}/items.csv").getvalue().decode()))
    fence = "fence {}:{}".format(*divmod(int(row["fence"]), 1 << 32))
    assert (row["item"], row["item_shown"], row["fence_shown"]) == (north, short, fence)
    assert f"Fence {fence.partition(':')[2]} " in text(client.get(f"/work/{north}/")), "pages omit the first timeline"
    press(client, north, "reconcile")
    seals.seal()
    cora = signed_in(add_person("cora", NORTH, role="auditor"))
    answer = cora.post("/audit/export/", {"format": "csv", "reason": "review", "item": north})
    (row,) = csv.DictReader(io.StringIO(zipfile.ZipFile(io.BytesIO(answer.getvalue())).read("entries.csv").decode()))
    assert (row["item_shown"], row["tenant_shown"], row["fence_before_shown"]) == (short, "North", fence)
