"""
A known bug beside a case that works. docs/reference/states-and-actions.md lists it for users.

A mended bug fails its strict `xfail`: remove the mark and the line in the manual then.
"""

import pytest
from django.core.management import call_command

from tests.factories.items import add_job_type
from tests.features.retention.rounds import age, found, pay, run_round

KNOWN_BUG = pytest.mark.xfail(reason="the default rules of both states come first", raises=AssertionError)


@pytest.mark.parametrize("scope", [["--state=succeeded"], pytest.param([], marks=KNOWN_BUG)])
def test_finished_work_is_kept_as_long_as_was_set(tenants, superuser, scope):
    add_job_type()
    call_command("retention", "set", "work", *scope, "--days=3650", "--reason=tax law")
    age(superuser, [pay(tenants[0], "op-1")], days=500)
    run_round(superuser, times=2)
    assert found(superuser, "items()", "operation_id") == {(tenants[0], "op-1")}
