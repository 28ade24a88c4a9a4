"""A limit per minute counts a request that ends just before the next one takes the user's lock."""

import pytest

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems.features.audit import exports, seals
from fencewatch.workitems.features.audit.entries import EntryFilters
from tests.factories.people import add_person
from tests.factories.searches import search_as
from tests.fixtures.threads import start_until_it_waits

TRY_LOCK = "pg_try_advisory_xact_lock("
# The first caller waits for advisory lock 1 before it tries its own lock. Later callers overtake it.
SLOW_TRY_LOCK = """
CREATE FUNCTION fencewatch.slow_try_lock(key bigint) RETURNS boolean LANGUAGE plpgsql SECURITY DEFINER AS $$
BEGIN
    IF pg_try_advisory_xact_lock(2) THEN
        PERFORM pg_advisory_xact_lock(1);
    END IF;
    RETURN pg_try_advisory_xact_lock(key);
END $$
"""


def export_as(person):
    with operator_context(person.pk, writes=True):
        return exports.begin(EntryFilters(), form="csv", reason="yearly review")


@pytest.mark.parametrize(("function", "ask", "limit"), [("search", search_as, 30), ("begin_export", export_as, 10)])
def test_a_request_that_is_overtaken_by_the_last_allowed_one_is_refused(tenants, superuser, function, ask, limit):
    person = add_person("ada", tenants[0], role="auditor")
    seals.seal()
    assert {ask(person).outcome for _ in range(limit - 1)} == {"applied"}
    (definition,) = superuser.execute("SELECT pg_get_functiondef(%s::regproc)", [function]).fetchone()
    superuser.execute(SLOW_TRY_LOCK)
    superuser.execute(definition.replace(TRY_LOCK, "fencewatch.slow_try_lock("))

    superuser.execute("SELECT pg_advisory_lock(1)")
    try:
        overtaken = start_until_it_waits(lambda: ask(person), superuser)
        assert ask(person).outcome == "applied"
    finally:
        superuser.execute("SELECT pg_advisory_unlock(1)")

    answer = overtaken.result()
    assert (answer.outcome, answer.because) == ("refused", "too_many")
