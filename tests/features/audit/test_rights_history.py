"""The history of rights: every way in which a right changes, and what is said where the record has a gap."""

import csv
import datetime
import io
from typing import Any

import pytest

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems.db.guards.install import install
from fencewatch.workitems.db.statements import fetch_all
from fencewatch.workitems.db.tenancy import (
    add_membership,
    add_to_team,
    give_right,
    remove_from_team,
    remove_membership,
    take_right,
)
from fencewatch.workitems.features.audit.rights_history import Rights, rights_csv, rights_during
from tests.factories.audit_log import as_superuser_without_guards
from tests.factories.people import add_person

LONG_AGO, FAR_AHEAD = (datetime.datetime(year, 1, 1, tzinfo=datetime.UTC) for year in (2000, 2999))
INSTANT = datetime.timedelta(microseconds=1)


@pytest.fixture
def eva(tenants: tuple[str, str]) -> Any:
    """An auditor of all tenants."""
    return add_person("eva", None, role="auditor")


def read(
    auditor: Any, since: datetime.datetime = LONG_AGO, until: datetime.datetime = FAR_AHEAD, **more: Any
) -> Rights:
    with operator_context(auditor.pk, username=auditor.username):
        return rights_during(since, until, **more)


def now(superuser: Any) -> Any:
    return superuser.execute("SELECT clock_timestamp()").fetchone()[0]


def roles(rights: Rights, user: Any) -> list[tuple[str, str, bool]]:
    """The user's roles, each with its tenant and whether it lasts."""
    return [(span.name, span.tenant, span.ended is None) for span in rights.roles if span.user_id == user.pk]


def unaudited(superuser: Any, table: str, statement: str) -> None:
    superuser.execute(f"ALTER TABLE {table} DISABLE TRIGGER USER; {statement}; ALTER TABLE {table} ENABLE TRIGGER USER")


def test_a_role_is_listed_from_its_grant_to_just_before_its_removal(
    eva: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    olaf = add_person("olaf", tenants[0])
    remove_membership(user_id=olaf.pk, tenant_id=tenants[0], role="operator", reason="left")
    add_membership(user_id=olaf.pk, tenant_id=tenants[0], role="operator")
    as_superuser_without_guards(superuser, "DELETE FROM audit_text")  # all that retention removes from the log
    first, second = read(eva).only(user_id=olaf.pk).roles
    assert first.ended
    verbs = dict(superuser.execute("SELECT entry_id, verb FROM audit_entry").fetchall())
    assert [verbs[one.entry_id] for one in (first.began, first.ended)] == ["member_add", "member_remove"]
    assert first.ended.by({}).endswith(", command")
    granted, removed = first.bounds
    for at, expected in ((granted - INSTANT, ()), (granted, (first,)), (removed - INSTANT, (first,)), (removed, ())):
        assert read(eva, at, at + INSTANT).only(user_id=olaf.pk).roles == expected
    assert read(eva, now(superuser)).only(user_id=olaf.pk).roles == (second,)
    assert second.ended is None


def test_a_permission_counts_only_while_the_role_had_it(eva: Any, tenants: tuple[str, str]) -> None:
    early = add_person("early", tenants[0], role="viewer")
    remove_membership(user_id=early.pk, tenant_id=tenants[0], role="viewer")
    during = add_person("during", tenants[0], role="viewer")
    give_right(role="viewer", verb="reveal")
    take_right(role="viewer", verb="reveal")
    add_person("late", tenants[0], role="viewer")
    take_right(role="viewer", verb="search")
    rights = read(eva)
    assert {span.user_id for span in rights.only(permission="reveal").roles if span.role == "viewer"} == {during.pk}
    assert [(span.name, span.is_default, bool(span.ended)) for span in rights.permissions if span.role == "viewer"] == [
        ("reveal", False, True),
        ("search", True, True),
    ]


def test_an_auditor_of_one_tenant_sees_its_roles_those_in_all_tenants_and_nothing_of_other_people(
    eva: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    noor, both = add_person("noor", tenants[0], role="auditor"), add_person("both", *tenants)
    south = add_person("south", tenants[1])
    for user in (both, south):
        add_to_team(user_id=user.pk, team=f"team of {user.username}")
    remove_from_team(user_id=both.pk, team="team of both")
    superuser.execute("UPDATE auth_user SET is_active = false WHERE username = 'south'")
    seen = read(noor)
    assert (roles(seen, both), roles(seen, eva)) == ([("operator", "North", True)], [("auditor", "all tenants", True)])
    assert [(span.name, span.ended is None) for span in seen.teams] == [("team of both", False)]
    (digest,) = {span.tenant_digest for span in read(eva).roles if span.user_id == south.pk}
    assert read(noor, tenant=digest).spans == ()
    assert roles(read(eva, tenant=digest), both) == [("operator", "South", True)]
    assert read(both).spans == ()
    for user, expected in ((noor, {eva.pk, noor.pk, both.pk, None}), (both, set())):
        with operator_context(user.pk, username=user.username):
            rows = fetch_all("SELECT user_id FROM fencewatch.rights_record(NULL)", using="default")
        assert {number for (number,) in rows} == expected


def test_an_update_by_sql_ends_one_right_and_grants_another(eva: Any, tenants: tuple[str, str], superuser: Any) -> None:
    olaf = add_person("olaf", tenants[0])
    superuser.execute("UPDATE membership SET tenant_id = %s WHERE user_id = %s", [tenants[1], olaf.pk])
    superuser.execute("UPDATE membership SET role = 'approver' WHERE user_id = %s", [olaf.pk])
    superuser.execute("UPDATE membership SET created_at = '2001-01-01'")
    rights = read(eva)
    assert roles(rights, olaf) == [
        ("approver", "South", True),
        ("operator", "North", False),
        ("operator", "South", False),
    ]
    assert rights.only(user_id=olaf.pk).roles[0].began.by({}) == "postgres"
    assert len(rights.gaps) == 1  # the start of the log


def test_accounts_are_inactive_from_their_deactivation_or_deletion(
    eva: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    olaf = add_person("olaf", tenants[0])
    for is_active in (False, True, False):
        olaf.is_active = is_active
        olaf.save()
    gone = add_person("gone", tenants[0])
    superuser.execute("DELETE FROM auth_user WHERE username IN ('olaf', 'gone')")
    # A shard's sync replaces a row in this way.
    superuser.execute(
        "CREATE TEMP TABLE kept AS TABLE auth_user; DELETE FROM auth_user;"
        " INSERT INTO auth_user OVERRIDING SYSTEM VALUE TABLE kept"
    )
    verbs = dict(superuser.execute("SELECT entry_id, verb FROM audit_entry").fetchall())
    assert [
        (span.user_id, verbs[span.began.entry_id], span.ended and verbs[span.ended.entry_id])
        for span in read(eva).inactive
    ] == [
        (olaf.pk, "account_deactivate", "account_activate"),
        (olaf.pk, "account_deactivate", None),
        (gone.pk, "account_delete", None),
    ]


def test_after_an_upgrade_the_gaps_of_the_earlier_release_are_named(
    eva: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    olaf = add_person("olaf", tenants[0], role="viewer")
    unaudited(superuser, "auth_user", "UPDATE auth_user SET is_active = false WHERE username = 'olaf'")
    unaudited(superuser, "membership", "UPDATE membership SET role = 'operator' WHERE role = 'viewer'")
    change = '{"of": null, "was": {"role": "viewer"}, "is": {"role": "operator"}}'
    superuser.execute("SELECT fencewatch.enter('member_change', 'applied', of_subject => %s)", [change])
    superuser.execute("UPDATE this_database SET accounts_audited_since = NULL")
    before = now(superuser)
    install(again=True)
    rights = read(eva)
    operator, viewer = rights.only(user_id=olaf.pk).roles
    assert (operator.began.by({}), operator.ended) == ("not recorded", None)
    assert operator.began.at
    assert viewer.ended
    assert (viewer.ended.at, viewer.ended.by({})) == (None, "not recorded")
    assert len(rights.inactive) == 1
    assert read(eva, until=before).inactive == ()
    assert sorted(gap.split()[0] for gap in rights.gaps) == ["Deactivations", "Entry", "The"]
    assert read(eva, now(superuser)).gaps == ()


def test_the_csv_has_each_period_and_gap_as_text(eva: Any, tenants: tuple[str, str]) -> None:
    add_to_team(user_id=eva.pk, team="=1+1")
    lines = list(csv.DictReader(io.StringIO(rights_csv(read(eva), {eva.pk: "@eva"}))))
    by_kind = {line["kind"]: line for line in lines}
    assert [by_kind["role"][name] for name in ("user_name", "name", "tenant", "until")] == [
        *("'@eva", "auditor", "all tenants", "")
    ]
    assert by_kind["team"]["name"] == "'=1+1"
    assert by_kind["permission"]["since_by"] == "default"
    assert by_kind["gap"]["name"].startswith("The audit log begins on ")


def test_the_roles_in_an_erased_tenant_end_and_keep_its_digest(
    eva: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    olaf = add_person("olaf", "tenant-south")
    superuser.execute("UPDATE tenant SET erased_since = now() WHERE tenant_id = 'tenant-south'")
    superuser.execute("DELETE FROM tenant_key WHERE tenant_id = 'tenant-south'")
    superuser.execute("SELECT fencewatch.forget_tenant('tenant-south')")
    (span,) = read(eva).only(user_id=olaf.pk).roles
    assert span.tenant.startswith("tn_")
    assert span.ended
    assert span.ended.entry_id
