"""What a move must not destroy on its way: rows that are not the tenant's, and what is on legal hold."""

import pytest
from django.conf import settings

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems.features.cluster.moving.session import NotMoved
from fencewatch.workitems.features.retention import erasures, tasks
from fencewatch.workitems.features.retention.id_list import ids_in
from tests.factories.actions import reconcile_with
from tests.factories.items import add_job_type, row
from tests.factories.people import add_person
from tests.features.cluster.moving import NORTH, SOUTH, contents, homes, move, unknown
from tests.fixtures.several import Three


def test_a_preview_from_before_a_move_erases_nothing_that_is_on_hold(three: Three) -> None:
    main = three.superusers["main"]
    add_job_type(settle_seconds=0)
    olga, claim = add_person("olga", None, role="auditor"), unknown(NORTH, "op-1")
    reconcile_with(add_person("ada", None), claim, "happened")
    main.execute("UPDATE payload SET stored_at = '2001-01-01'")
    north = row(NORTH)["tenant_digest"]
    with operator_context(olga.pk, writes=True):
        erasures.place_hold(north, claim.op_digest, reason="a court")
        erasure = erasures.preview(north, ids_in("op-1"), key=settings.CONTEXT_KEY).erasure_id
    held = contents(main)
    move()
    move("main")
    with operator_context(olga.pk, writes=True):
        answer = erasures.start(erasure, reason="request 17")
    tasks.erase()
    assert contents(main) == held
    assert answer.because == "changed_meanwhile"


def test_no_foreign_key_deletes_a_row_that_does_not_go_along(three: Three) -> None:
    main, east, _ = three.superusers.values()
    for one in (main, east):
        one.execute(
            "CREATE TABLE public.sale (id int PRIMARY KEY, shop text);"
            'CREATE TABLE public.line ("Sale" int REFERENCES sale ON DELETE CASCADE, shop text);'
            "GRANT SELECT, INSERT, UPDATE, DELETE ON sale, line TO fencewatch_owner"
        )
    main.execute("INSERT INTO sale VALUES (1, %s), (2, %s)", [NORTH, SOUTH])
    main.execute("INSERT INTO line VALUES (1, %s), (1, NULL), (2, NULL)", [NORTH])
    tables = ["public.sale:shop", "public.line:shop"]
    with pytest.raises(NotMoved, match=r"rows of public\.line"):
        move(tables=tables)
    assert (homes(three), main.execute("TABLE line").rowcount) == (["main"], 3)
    main.execute('UPDATE line SET shop = %s WHERE "Sale" = 1', [NORTH])
    move(tables=tables)
    assert [one.execute("TABLE line").rowcount for one in (main, east)] == [1, 2]
