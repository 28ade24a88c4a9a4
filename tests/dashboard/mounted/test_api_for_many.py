"""Webhook tokens, requests, batches and holds of the HTTP API work in a host project, without its session or CSRF token."""

import httpx
import pytest

from fencewatch.workitems.jobs.http import webhook_tokens
from fencewatch.workitems.states import State
from tests.factories.actions import WHY
from tests.factories.api_client import api_of
from tests.factories.items import JOB_TYPE, add_job_type, make_item
from tests.factories.people import add_person, digest_of


@pytest.mark.long
def test_each_kind_of_endpoint_acts_under_the_prefix(mounted, tenants):
    add_job_type(second_person=["abandon"])
    make_item(State.UNKNOWN, tenants[0], f"{JOB_TYPE}/1")
    make_item(State.QUEUED, tenants[0])
    user, digest = add_person("ada", None), digest_of(tenants[0])
    user.password = mounted.adopt(user).copy[1]
    api = api_of(user)
    seen = api.seen(digest)
    gateway = webhook_tokens.add(tenant_ids=tenants[:1], job_types=[JOB_TYPE], label="gateway", days=1).secret

    def post(token, path, body):
        headers = {"Authorization": f"Bearer {token}", "Idempotency-Key": path}
        return httpx.post(f"{mounted.url}/api/v1/{path}", json=body, headers=headers, timeout=60, trust_env=False)

    report = {"job_type": JOB_TYPE, "result": "succeeded", "key": "1"}
    assert post(api.token, "webhooks/settle", report).status_code == 401
    assert post(gateway, "webhooks/settle", report).json() == {"outcome": "applied", "state": "succeeded"}
    assert post(api.token, f"items/{digest}/abandon/request", seen).json()["request"]
    (batch,) = post(api.token, "batches", {"verb": "abandon", "filter": {"state": ["queued"]}}).json()["batches"]
    started = post(api.token, f"batches/{batch['batch']}/start", {"hash": batch["hash"], "reason": WHY})
    assert started.json()["stage"] == "asked"
    hold = {"job_type": JOB_TYPE, "held_until": None, "hours": 1, "reason": WHY}
    assert post(gateway, "holds", hold).status_code == 401
    assert post(api.token, "holds", hold).json()["hold"]["is_held"]
