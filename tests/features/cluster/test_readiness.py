"""The checks of readiness make a job type of their own, which only main may do otherwise."""

import pytest
from django.db import IntegrityError, connections

from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.cluster.sharding import metadata_sync
from fencewatch.workitems.features.readiness import database_rules as rules
from tests.fixtures.several import Three


def test_the_rules_are_tried_in_a_database_that_has_joined_and_nothing_of_it_stays(three: Three) -> None:
    metadata_sync.sync()
    with shards.on_shard("east"):
        for rule in (rules.tenant_in_key, rules.payload_bound, rules.late_write_refused, rules.attempts_end):
            result = rules.run_check(rule, "worker")
            assert result.passed, result.says
        with pytest.raises(IntegrityError, match="probe"), connections["worker"].cursor() as cursor:
            cursor.execute("SELECT fencewatch.begin_probe()")
