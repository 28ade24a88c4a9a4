"""One dashboard across three databases. Main and east have a replica, and west has none."""

from collections.abc import Iterator
from dataclasses import replace
from typing import Any

import pytest
from django.core.management import call_command
from django.test import override_settings

from fencewatch.dashboard.services import fan_out
from fencewatch.workitems import protocol
from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.cluster.replicas.positions import Unfit
from fencewatch.workitems.features.cluster.sharding import metadata_sync
from fencewatch.workitems.operations.messages import refusal_message
from fencewatch.workitems.queries.work.lists import read_items
from fencewatch.workitems.states import State
from tests.factories.items import add_job_type, make_item
from tests.factories.page_forms import text
from tests.factories.people import add_person
from tests.factories.second_person import request_verb
from tests.features.cluster.replicas.streaming import Standby, following, replicas_at, send, source
from tests.fixtures.cluster import Cluster, Database
from tests.fixtures.several import Three
from tests.fixtures.standby import base_backup

pytestmark = [pytest.mark.programs, pytest.mark.long]
TENANTS = {"main": "tenant-north", "east": "tenant-orient", "west": "tenant-occident"}


@pytest.fixture
def claims(three: Three, ada: Any, monkeypatch: pytest.MonkeyPatch) -> dict[str, protocol.Claim]:
    for module, limit in ((fan_out, "GRACE_SECONDS"), (fan_out, "SECONDS"), (shards, "SHORT_GRACE_SECONDS")):
        monkeypatch.setattr(module, limit, 60)  # a busy machine is no slow database
    add_job_type(lease=600)
    three.add_tenant(TENANTS["east"], label="Orient", to="east")
    three.add_tenant(TENANTS["west"], label="Occident", to="west")
    metadata_sync.sync()
    found = {}
    for name, tenant in TENANTS.items():
        with shards.on_shard(name):
            found[name] = make_item(State.CLAIMED, tenant)
    return found


@pytest.fixture
def east(three: Three, claims: Any, standby: Standby, cluster: Cluster, database: Database) -> Iterator[Standby]:
    server, superuser = three.servers["east"], three.superusers["east"]
    standby.catch_up()
    with (
        base_backup(replace(cluster, superuser_url=server.url())) as backup,
        following(backup, server, superuser) as made,
        replicas_at(f"main={standby.address(database.name)} east={made.address(superuser.info.dbname)}"),
        override_settings(REPLICA_LAG_SECONDS=300),
    ):
        standby.become_known()
        made.become_known("east")
        yield made


def test_each_database_has_its_own_lag_and_position(east: Standby, claims: Any, ada: Any) -> None:
    with east.held_back("east"):
        with shards.on_shard("east"):
            protocol.begin(claims["east"])
        for address in ("/", "/work/", "/inbox/", "/requests/", "/batches/"):
            assert "s behind. main: read from the replica" in source(ada.get(address)), address
        assert "main" not in source(ada.get("/in/east/workers/"))
        listed = ada.get("/work/?state=claimed")
        pages = {name: ada.get(f"/work/{claim.op_digest.hex()}/") for name, claim in claims.items()}
        assert send(ada, listed, "new", verb="revoke", position="").status_code == 409
        assert send(ada, listed, "new", verb="revoke").status_code == 200
        assert ada.post("/work/find/", {"q": "op-1"}).status_code == 200
        assert ada.post("/in/east/work/find/", {"q": "op-1"}).status_code in (200, 302)
        answers = {name: send(ada, page, "revoke").status_code for name, page in pages.items()}
    assert answers == {"main": 303, "east": 409, "west": 303}


def test_a_replica_that_fails_changes_nothing_for_the_others(
    east: Standby, claims: Any, ada: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    def disturbed(*given: Any) -> Any:
        ((is_replica, pid),) = fetch_all("SELECT pg_is_in_recovery(), pg_backend_pid()", using=DASHBOARD)
        if is_replica and shards.current_shard() == "east":
            east.ask(f"SELECT pg_terminate_backend({pid}, 30000)")
        return read_items(*given)

    monkeypatch.setattr("fencewatch.dashboard.services.items.read_items", disturbed)
    page = ada.get("/work/")
    assert f"{Unfit.FAILED}. main: read from the replica" in source(page)
    assert all(claim.op_digest.hex() in page.content.decode() for claim in claims.values())


def test_replicas_that_lack_a_move_are_not_read_and_forms_follow_it(
    east: Standby, standby: Standby, claims: Any, ada: Any
) -> None:
    claim = claims["main"]
    protocol.park(claim, outcome_code="timeout")
    with standby.held_back(), east.held_back("east"):
        assert protocol.note_rejected(claim, tried="heartbeat")  # unlike a late outcome, it leaves the fence
        page = ada.get(f"/work/{claim.op_digest.hex()}/")
        call_command("tenant", "move", claim.tenant_id, "--to", "east", "--reason", "main is full")
        assert source(ada.get("/work/")).count(Unfit.LACKS_PERMISSIONS) == 2
        answer = send(ada, page, "reconcile")
        assert refusal_message("not_seen") in text(answer)
        assert send(ada, answer, "reconcile").status_code == 303


def test_an_agreement_that_follows_a_move_is_as_old_as_the_replica_that_showed_it(
    east: Standby, standby: Standby, claims: Any, ada: Any
) -> None:
    add_job_type(lease=600, second_person=["revoke"])
    request_verb(add_person("rita", None), "revoke", TENANTS["main"])
    metadata_sync.sync()
    standby.catch_up()
    with standby.held_back():
        protocol.begin(claims["main"])
        east.catch_up()
        page = ada.get("/requests/")
        call_command("tenant", "move", TENANTS["main"], "--to", "east", "--reason", "full", "--patience", "1")
        assert refusal_message("not_seen") in text(send(ada, page, "agree"))
