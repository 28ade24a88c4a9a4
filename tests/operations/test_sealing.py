"""Sealing the audit log: the batch limit, suspension, seal numbers and concurrent sealers."""

from typing import Any

import pytest

from fencewatch.workitems.features.audit import seals
from tests.factories.audit_log import write_entries
from tests.fixtures.cluster import Cluster, Database
from tests.fixtures.threads import start_until_it_waits


def test_entries_beyond_the_limit_stay_for_the_next_seal(database: Database) -> None:
    write_entries(5)
    assert [seals.seal(limit=3) for _ in range(3)] == [3, 2, 0]
    found = seals.verify()
    assert (found.faults, found.entries, found.unsealed) == ((), 5, 0)


def test_a_suspended_database_seals_its_entries_only_afterwards(superuser: Any) -> None:
    write_entries()
    superuser.execute("UPDATE epoch SET suspended_because = 'by_hand'")
    assert seals.seal() == 0
    superuser.execute("UPDATE epoch SET suspended_because = NULL")
    assert seals.seal() == 1


@pytest.mark.parametrize(
    ("action", "outcome", "number"),
    [("seals_lost", "applied", 8), ("seals_lost", "refused", 1), ("test", "applied", 1)],
)
def test_only_an_applied_entry_about_lost_seals_skips_their_numbers(
    superuser: Any, action: str, outcome: str, number: int
) -> None:
    superuser.execute("SELECT enter(%s, %s, of_subject => jsonb_build_object('last_seal', 7))", [action, outcome])
    assert seals.seal() == 1
    assert superuser.execute("SELECT seal_id FROM audit_seal").fetchall() == [(number,)]


def test_a_sealer_whose_number_is_taken_meanwhile_leaves_its_entries_for_the_next_seal(
    cluster: Cluster, database: Database, superuser: Any
) -> None:
    write_entries()
    with cluster.connect(database=database.name) as other, other.transaction():
        other.execute(
            "INSERT INTO fencewatch.audit_seal (seal_id, horizon, entries, entries_total, root, previous, chained)"
            " VALUES (1, '1', 1, 1, sha256(''), sha256(''), sha256(''))"
        )
        sealed = start_until_it_waits(seals.seal, superuser)
    assert sealed.result(timeout=30) == 0
    assert seals.seal() == 1
    assert superuser.execute("SELECT seal_id FROM audit_leaf").fetchall() == [(2,)]
