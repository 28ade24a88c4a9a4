"""The export of ids and the search by key across three servers."""

import pytest

from fencewatch.dashboard.services import fan_out
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.cluster.sharding import metadata_sync
from fencewatch.workitems.states import State
from tests.factories.id_exports import download, form_of, note_reference, rows_of
from tests.factories.items import add_job_type, make_item
from tests.factories.people import add_person, signed_in
from tests.fixtures.several import Three

UNKNOWN = "/work/ids/?state=unknown"


def entries(three: Three) -> list[list[str]]:
    sql = "SELECT coalesce(outcome_reason, outcome) FROM audit_entry WHERE verb = 'export_ids' ORDER BY entry_id"
    return [[one for (one,) in three.superusers[name].execute(sql)] for name in ("main", "east", "west")]


def test_one_file_holds_all_shards_or_is_refused(three: Three, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fan_out, "GRACE_SECONDS", 60)
    monkeypatch.setattr(fan_out, "SECONDS", 60)
    monkeypatch.setattr(shards, "SHORT_GRACE_SECONDS", 60)
    add_job_type()
    three.add_tenant("tenant-orient", label="Orient", to="east")
    metadata_sync.sync()
    for name, tenant in (("main", "tenant-north"), ("east", "tenant-orient")):
        with shards.on_shard(name):
            make_item(State.UNKNOWN, tenant, f"of-{name}")
    note_reference(three.superusers["east"], "of-east", "re_1")
    omar = signed_in(add_person("omar", None))

    rows = {row["operation_id"]: row for row in rows_of(download(omar, UNKNOWN))}
    assert (rows.keys(), rows["of-east"]["tenant"]) == ({"of-main", "of-east"}, "Orient")
    assert entries(three) == [["applied"], ["applied"], []]
    for pasted in (rows["of-east"]["idempotency_key"], "re_1"):
        assert omar.post("/work/find/", {"q": pasted})["Location"] == f"/work/{rows['of-east']['digest']}/"

    form = form_of(omar.get(UNKNOWN))
    three.superusers["west"].execute("UPDATE this_database SET name = 'other'")  # now it is left out
    assert omar.post("/work/ids/", form).status_code == 503
    assert entries(three) == [["applied", "not_all_seen"], ["applied"], []]
    for address in (f"/in/east{UNKNOWN}", f"/work/ids/?item={rows['of-east']['digest']}"):
        assert rows_of(download(omar, address)) == [rows["of-east"]]
