"""Webhook tokens, batches, requests and holds of the HTTP API reach the right shard."""

import json

from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.cluster.sharding import metadata_sync
from fencewatch.workitems.states import State
from tests.factories.api_client import Api, api_of, problem
from tests.factories.items import JOB_TYPE, add_job_type, make_item
from tests.factories.people import add_person
from tests.features.cluster.comparing import holds, in_each, let_pass, run
from tests.features.cluster.moving import move
from tests.features.cluster.spread import EAST, NORTH, TENANT_IN, hand_over, spread
from tests.fixtures.processes import wait_until


def settle(gateway, tenant, key="1"):
    return gateway.post("webhooks/settle", {"job_type": JOB_TYPE, "result": "succeeded", "key": key, "tenant": tenant})


def fill(three, state, **job_type):
    add_job_type(**job_type)
    spread(three)
    metadata_sync.sync()
    for name, tenant in TENANT_IN.items():
        with shards.on_shard(name):
            make_item(state, tenant, f"{JOB_TYPE}/1")


def test_a_webhook_token_follows_its_tenants_and_ends_everywhere(three):
    fill(three, State.UNKNOWN)
    with three.away("east"):
        said = run(
            f"webhook_token add --tenant {NORTH} --tenant {EAST} --job-type {JOB_TYPE} --label x --days 1 --json"
        )
        gateway = Api(json.loads(said.splitlines()[0])["token"])
        assert problem(settle(gateway, EAST))[0] == 503
    wait_until(lambda: settle(gateway, EAST).status_code == 200, what="the shard is back")
    assert in_each(three, "SELECT state FROM work_item") == [["unknown"], ["succeeded"], ["unknown"]]
    assert problem(settle(gateway, TENANT_IN["west"])) == (403, "not_permitted")
    with hand_over(three, NORTH, of="main", to="west"):
        assert problem(settle(gateway, NORTH)) == (503, "locked")
    move("west")
    assert settle(gateway, NORTH).json()["outcome"] == "applied"

    let_pass(three, 60 * 24 * 30, "east")
    with three.away("main"):
        assert problem(settle(gateway, EAST)) == (503, "permissions_expired")
    wait_until(lambda: settle(gateway, EAST).status_code == 200, what="the shard is back")
    run("webhook_token revoke 1")
    assert in_each(three, "SELECT revoked_at IS NULL FROM webhook_token") == [[False]] * 3
    assert problem(settle(gateway, EAST)) == (401, "invalid_token")


def test_batches_requests_and_holds_cover_all_shards(three):
    fill(three, State.QUEUED, second_person=["abandon"])
    ada, bo = api_of(add_person("ada", None)), api_of(add_person("bo", None))
    metadata_sync.sync()
    items = [{name: one[name] for name in ("digest", "state", "fence")} for one in ada.get("items").json()["items"]]
    by_filter, by_list = {"verb": "abandon", "filter": {"state": ["queued"]}}, {"verb": "abandon", "items": items}
    first, again = (ada.post("batches", by_list, key="k").json() for _ in range(2))
    assert (again, [one["items"] for one in first["batches"]]) == (first | {"repeated": True}, [1, 1, 1])
    last = first["batches"][-1]
    assert ada.post(f"batches/{last['batch']}/start", {"hash": last["hash"], "reason": "due"}).status_code == 200
    assert in_each(three, "SELECT stage FROM batch") == [["preview"], ["preview"], ["asked"]]
    page = ada.get("batches", limit=2).json()
    assert len(page["batches"] + ada.get("batches", cursor=page["next"]).json()["batches"]) == 3

    for item in items:
        sent = ada.post(f"items/{item['digest']}/abandon/request", ada.seen(item["digest"])).json()
        assert bo.post(f"requests/{sent['request']}/decline", {"reason": "no"}).status_code == 200
    assert [one["status"] for one in bo.get("requests").json()["requests"]] == ["declined"] * 3

    with three.away("east"):
        assert problem(ada.post("batches", by_list)) == (503, "shard_down")
        partly = ada.post("batches", by_filter).json()
        assert (len(partly["batches"]), partly["missing_shards"]) == (2, ["east"])
        held = ada.post("holds", {"job_type": JOB_TYPE, "held_until": None, "hours": 1, "reason": "down"}).json()
    assert (held["missing_shards"], holds(three)) == (["east"], ["down", "", "down"])
