"""The job types whose items the database offers to no worker, or to no foreign worker."""

import pytest

from fencewatch.workitems import protocol
from tests.factories.items import JOB_TYPE, add_job_type, enqueue
from tests.factories.plain_worker import CLAIM


@pytest.mark.parametrize(("expires_on", "claims"), [("2026-01-02", 0), ("2099-01-01", 1)])
def test_nothing_is_claimed_once_the_record_of_the_providers_keys_has_expired(tenants, expires_on, claims):
    add_job_type(key_expires_on=expires_on)
    enqueue(tenants[0])
    assert len(protocol.claim(job_type=JOB_TYPE, worker="w")) == claims


@pytest.mark.parametrize(("ends_in", "claims"), [("1 hour", 0), ("-1 second", 1)])
def test_nothing_is_claimed_until_the_providers_rate_limit_ends(tenants, superuser, ends_in, claims):
    add_job_type()
    enqueue(tenants[0])
    superuser.execute("INSERT INTO rate_limit VALUES (%s, now(), now() + %s::interval)", [JOB_TYPE, ends_in])
    assert len(protocol.claim(job_type=JOB_TYPE, worker="w")) == claims


@pytest.mark.parametrize("is_open", [False, True])
def test_a_foreign_worker_claims_only_job_types_that_are_open_to_it(tenants, foreign, is_open):
    add_job_type(foreign_claims=is_open)
    enqueue(tenants[0])
    assert foreign.execute(CLAIM, {"worker": "node-1"}).rowcount == is_open
