"""The audit log's short ids and the history of rights, across shards."""

import csv
import io
import re

import pytest

from fencewatch.dashboard.services import fan_out
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.cluster.sharding import metadata_sync
from fencewatch.workitems.identifiers import show
from tests.factories.people import add_person, signed_in
from tests.fixtures.several import Three


@pytest.fixture(autouse=True)
def _patient(monkeypatch: pytest.MonkeyPatch) -> None:
    """A busy machine is no slow database."""
    monkeypatch.setattr(fan_out, "GRACE_SECONDS", 60)
    monkeypatch.setattr(fan_out, "SECONDS", 60)
    monkeypatch.setattr(shards, "SHORT_GRACE_SECONDS", 60)


def test_a_short_id_is_looked_up_on_every_shard(three: Three) -> None:
    items = {"west": bytes(32), "east": bytes(8) + b"\xff" * 24}
    for name, item in items.items():
        three.superusers[name].execute("SELECT fencewatch.enter('test', 'applied', of_item => %s)", [item])
    cora = signed_in(add_person("cora", None, role="auditor"))
    assert cora.get("/audit/", {"id": show(items["east"])})["Location"] == f"/audit/?item={items['east'].hex()}"
    assert "This id is ambiguous" in cora.get("/audit/", {"id": "op_AAAA"}).text
    assert cora.get("/in/west/audit/", {"id": "op_AAAA"})["Location"] == f"/in/west/audit/?item={bytes(32).hex()}"
    oldest_first = cora.get("/audit/", {"verb": "test", "sort": "when"}).text
    assert re.findall(r'<tr id="a-\d+(\w+)"', oldest_first) == list(items)


def test_a_sync_records_a_deactivation_but_no_change_of_password(three: Three) -> None:
    olaf, cora = add_person("olaf", None), signed_in(add_person("cora", None, role="auditor"))
    for change in ({}, {"password": "another"}, {"is_active": False}):
        vars(olaf).update(change)
        olaf.save()
        assert metadata_sync.sync() == {}
    for name in ("main", "east"):
        entered = three.superusers[name].execute("SELECT verb FROM audit_entry WHERE verb LIKE 'account%'").fetchall()
        assert entered == [("account_deactivate",)]
        lines = list(csv.DictReader(io.StringIO(cora.get(f"/in/{name}/audit/rights/?format=csv").text)))
        assert [line["kind"] for line in lines if line["user_name"] == "olaf"] == ["role", "inactive"]
        assert any("copies the rights from main" in line["name"] for line in lines) == (name == "east")
