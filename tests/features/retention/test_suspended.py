"""A suspended database removes nothing: its bucket may be that of production."""

from typing import Any

import pytest

from fencewatch.workitems.features.retention import tasks
from fencewatch.workitems.jobs.s3_payloads import S3Payloads
from tests.factories.people import add_person, signed_in
from tests.factories.restores import restore, suspend
from tests.factories.tombstones import grace_goes_by
from tests.features.retention.erasing import agree, digest, keeper_works, preview, start
from tests.features.retention.rounds import age, found, keep, pay, run_round


def test_no_payload_is_deleted_in_the_bucket(
    payloads_in_bucket: S3Payloads,
    tenants: tuple[str, str],
    superuser: Any,
) -> None:
    def objects_after_the_keeper() -> int:
        tasks.retain()
        keeper_works(superuser)
        return int(payloads_in_bucket.client.list_objects_v2(Bucket=payloads_in_bucket.bucket)["KeyCount"])

    for tenant in tenants:
        payloads_in_bucket.put(tenant_id=tenant, payload_ref="a", body=b"{}")
    superuser.execute(
        "INSERT INTO payload_leftover (tenant_id, payload_ref, due_at) VALUES (%s, 'a', now() - interval '1 day')",
        [tenants[0]],
    )
    olga, otto = (add_person(name, *tenants, role="auditor") for name in ("olga", "otto"))
    erasure = preview(olga, digest(superuser, tenants[1]), None)
    assert [start(olga, erasure), agree(otto, erasure)] == ["Done."] * 2
    suspend(superuser)
    assert objects_after_the_keeper() == 2
    restore()
    assert objects_after_the_keeper() == 2
    grace_goes_by()
    assert objects_after_the_keeper() == 0


@pytest.mark.parametrize("because", ["went_back", "other_database"])
def test_a_legal_hold_and_a_longer_rule_can_be_repeated_before_retention_resumes(
    olga: Any, tenants: tuple[str, str], superuser: Any, because: str
) -> None:
    north, south = tenants
    keep("work", 400, state="succeeded")
    age(superuser, [pay(north, "held"), pay(south, "expired")], days=900)
    age(superuser, [pay(south, "kept longer")], days=500)
    suspend(superuser, because)
    given = {"tenant": digest(superuser, north).hex(), "reason": "court order"}
    assert signed_in(olga).post("/data/hold/", given).status_code == 303
    keep("work", 800, state="succeeded")
    restore()
    run_round(superuser, times=2)
    assert len(found(superuser, "items()", "operation_id")) == len(found(superuser, "payload", "payload_ref")) == 3
    grace_goes_by()
    run_round(superuser, times=2)
    assert found(superuser, "items()", "operation_id") == {(north, "held"), (south, "kept longer")}
