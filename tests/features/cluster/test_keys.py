"""An operation has the same idempotency key in whichever database its tenant lives."""

from typing import Any

import psycopg
import pytest
from django.core.management import CommandError, call_command

from fencewatch.workitems import protocol
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.cluster.moving.session import NotMoved
from fencewatch.workitems.features.cluster.sharding import joining
from fencewatch.workitems.identifiers import identity_key, uuid_key
from fencewatch.workitems.protocol import Verb, Write
from fencewatch.workitems.states import PENDING
from tests.factories.items import JOB_TYPE, add_job_type, claim_one, enqueue
from tests.factories.jobs import make_due
from tests.factories.provider_files import key_of
from tests.features.cluster.moving import NORTH, move
from tests.fixtures.several import Three


def own_namespace(superuser: Any) -> None:
    """As the migration leaves a database. Those of the tests are copies of one."""
    superuser.execute(
        "UPDATE parcel_key SET is_taking = true; UPDATE key_namespace SET namespace = gen_random_uuid();"
        " UPDATE parcel_key SET is_taking = false"
    )


def test_a_tenant_moves_with_its_keys_and_only_to_a_database_with_the_same_namespace(three: Three) -> None:
    main, east, _ = three.superusers.values()
    (namespace,) = main.execute("SELECT namespace FROM key_namespace").fetchone() or ()
    add_job_type()
    enqueue(NORTH, "pending")
    claim = claim_one()
    protocol.begin(claim)
    protocol.write(Write(Verb.DEFER, claim, PENDING, seconds=60))
    joining.renew()
    own_namespace(east)
    with pytest.raises(NotMoved, match="differ in idempotency keys"):
        move()
    call_command("database", "sync")
    move()
    make_due(east)
    with shards.on_shard("east"):
        there = claim_one()
        enqueue(NORTH, "new")
    assert (there.idempotency_key, there.pending_seconds is not None) == (claim.idempotency_key, True)
    assert key_of(east, NORTH, "new") == uuid_key(namespace, tenant_id=NORTH, operation_id="new")


def test_main_decides_which_job_types_get_uuids(three: Three) -> None:
    main, east, _ = three.superusers.values()
    main.execute("UPDATE key_namespace SET for_all_types = false")
    three.add_tenant("tenant-east", label="East", to="east")
    own_namespace(east)
    with shards.on_shard("east"):
        enqueue("tenant-east", "old")
    with pytest.raises(psycopg.Error, match="decided in the database main"):
        east.execute("SELECT use_uuid_keys(%s)", [JOB_TYPE])
    with three.away("west"), pytest.raises(CommandError, match="not all workers can be seen"):
        call_command("job_type", "uuid-keys", JOB_TYPE)
    with shards.on_shard("east"):
        call_command("job_type", "uuid-keys", JOB_TYPE)
        enqueue("tenant-east", "new")
    (namespace,) = main.execute("SELECT namespace FROM key_namespace").fetchone() or ()
    assert key_of(east, "tenant-east", "old") == identity_key(tenant_id="tenant-east", operation_id="old")
    assert key_of(east, "tenant-east", "new") == uuid_key(namespace, tenant_id="tenant-east", operation_id="new")
    for one in three.superusers.values():
        assert one.execute("SELECT FROM audit_entry WHERE subject ->> 'of' = %s", [JOB_TYPE]).rowcount == 1
