"""Requests, batches and holds obey a token's scope and tenants, although its user may do everything everywhere."""

import re
from uuid import uuid4

import pytest
from django.test import Client

from fencewatch.workitems.states import State
from tests.factories.actions import WHY
from tests.factories.api_client import api_of, problem
from tests.factories.items import JOB_TYPE, add_job_type, make_item
from tests.factories.people import add_person, digest_of

QUEUED = {"verb": "abandon", "filter": {"state": ["queued"]}}
HOLD = {"job_type": JOB_TYPE, "held_until": None, "hours": 4, "reason": WHY}


@pytest.fixture
def ada(tenants):
    """An operator of all tenants. Two of them have a queued item, which it takes two people to abandon."""
    add_job_type(second_person=["abandon"])
    for tenant in tenants[:2]:
        make_item(State.QUEUED, tenant, "op-1")
    return add_person("ada", None)


def only(user, tenant, superuser):
    (digest,) = superuser.execute("SELECT tenant_digest FROM tenant WHERE tenant_id = %s", [tenant]).fetchone()
    return api_of(user, tenants=[bytes(digest)])


def alike(foreign, absent):
    return (foreign.status_code, foreign.content) == (404, absent.content)


def test_a_token_for_one_tenant_meets_no_request_of_another(ada, tenants, superuser):
    wide, narrow = api_of(ada), only(ada, tenants[0], superuser)
    approver = only(add_person("bo", None), tenants[0], superuser)
    own, other = (digest_of(tenant, "op-1") for tenant in tenants[:2])
    seen = wide.seen(other)
    assert alike(*(narrow.post(f"items/{one}/abandon/request", seen) for one in (other, "0" * 64)))
    hidden = wide.post(f"items/{other}/abandon/request", seen, key="k").json()["request"]
    assert alike(
        *(narrow.post(f"items/{one}/abandon/request", seen, key=key) for one, key in ((other, "k"), ("0" * 64, "l")))
    )
    sent = narrow.post(f"items/{own}/abandon/request", narrow.seen(own)).json()["request"]
    assert [one["request"] for one in narrow.get("requests").json()["requests"]] == [sent]
    assert alike(*(narrow.get(f"requests/{one}") for one in (hidden, uuid4())))
    for api, word in ((narrow, "withdraw"), (approver, "agree"), (approver, "decline")):
        assert alike(*(api.post(f"requests/{one}/{word}", {"reason": WHY}) for one in (hidden, uuid4())))
    assert approver.post(f"requests/{sent}/agree", {"reason": WHY}).status_code == 200
    assert wide.get(f"requests/{hidden}").json()["status"] == "waits"


def test_a_token_for_one_tenant_meets_no_wider_batch_and_holds_nothing(ada, tenants, superuser):
    wide, narrow = api_of(ada), only(ada, tenants[0], superuser)
    (both,), (own,) = (api.post("batches", QUEUED).json()["batches"] for api in (wide, narrow))
    assert (both["items"], own["items"]) == (2, 1)
    assert [one["batch"] for one in narrow.get("batches").json()["batches"]] == [own["batch"]]
    start, ids = {"hash": both["hash"], "reason": WHY}, (both["batch"], uuid4())
    assert alike(*(narrow.post(f"batches/{one}/start", start) for one in ids))
    assert wide.post(f"batches/{both['batch']}/start", start).json()["stage"] == "asked"
    assert alike(*(narrow.get(f"batches/{one}/items") for one in ids))
    assert alike(*(narrow.post(f"batches/{one}/cancel", {}) for one in ids))
    assert alike(
        *(only(add_person(f"u{one}", None), tenants[0], superuser).post(f"batches/{one}/agree", start) for one in ids)
    )
    assert wide.get(f"batches/{both['batch']}").json()["stage"] == "asked"

    assert problem(narrow.post("holds", HOLD)) == (403, "not_permitted")
    held = wide.post("holds", HOLD).json()["hold"]
    release = {"job_type": JOB_TYPE, "held_until": held["held_until"], "reason": WHY}
    assert problem(narrow.post("holds/release", release)) == (403, "not_permitted")


def test_a_read_token_reads_all_of_them_and_changes_none(ada, tenants):
    wide, reader, digest = api_of(ada), api_of(ada, scope="read"), digest_of(tenants[0], "op-1")
    parts = {
        "digest": digest,
        "request_id": wide.post(f"items/{digest}/abandon/request", wide.seen(digest)).json()["request"],
        "batch_id": wide.post("batches", QUEUED).json()["batches"][0]["batch"],
    }
    reads, writes = set(), set()
    for template, methods in Client().get("/api/v1/openapi.json").json()["paths"].items():
        for method, operation in methods.items():
            if operation["tags"][0] in ("requests", "batches", "holds"):
                path = re.sub(r"{(\w+)}", lambda name: parts[name[1]], template[1:])
                if method == "get":
                    reads.add(reader.get(path).status_code)
                else:
                    writes.add(problem(reader.post(path, {})))
    assert (reads, writes) == ({200}, {(403, "insufficient_scope")})


def test_where_a_recent_sign_in_is_demanded_a_token_only_stops_things(ada, tenants):
    api, bo, digest = api_of(ada), api_of(add_person("bo", None)), digest_of(tenants[0], "op-1")
    request = f"requests/{api.post(f'items/{digest}/abandon/request', api.seen(digest)).json()['request']}"
    asked, unstarted = (api.post("batches", QUEUED).json()["batches"][0] for _ in range(2))
    seen = {"hash": asked["hash"], "reason": WHY}
    api.post(f"batches/{asked['batch']}/start", seen)
    add_job_type(second_person=["abandon"], recent_sign_in_seconds=300)
    other = digest_of(tenants[1], "op-1")
    for refused in (
        api.post(f"items/{other}/abandon/request", api.seen(other)),
        bo.post(f"{request}/agree", {"reason": WHY}),
        api.post(f"batches/{unstarted['batch']}/start", seen),
        bo.post(f"batches/{asked['batch']}/agree", seen),
    ):
        assert problem(refused) == (403, "sign_in_not_recent")
    assert bo.post(f"{request}/decline", {"reason": WHY}).status_code == 200
    assert bo.post(f"batches/{asked['batch']}/cancel", {}).json()["stage"] == "ending"
