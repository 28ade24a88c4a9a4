"""Under which tenants an audit entry is filed, and what it says about the actor and the change."""

import json
from typing import Any

import pytest
from django.db import transaction

from fencewatch.dashboard.people.access import sign_context
from fencewatch.workitems.conf import options
from fencewatch.workitems.db.statements import fetch_row, fetch_value
from fencewatch.workitems.db.tenancy import add_membership, remove_membership
from tests.factories.administrators import NORTH, SOUTH
from tests.factories.items import add_job_type, enqueue
from tests.factories.people import add_person

pytestmark = pytest.mark.usefixtures("tenants")
END_ROLE = (
    "UPDATE membership SET ends_at = now() - interval '1 day', from_group = %s WHERE user_id = %s AND tenant_id = %s"
)


def enter(account: Any, *, by: Any = None, outcome: str = "applied", why: str | None = None, proof: str = "") -> int:
    """Write an entry about an account, as the owner's functions do, and return its id."""
    with transaction.atomic(using="owner"):
        if by:
            pid, now = fetch_row("SELECT pg_backend_pid(), extract(epoch FROM now())::bigint", using="owner")
            context = sign_context(
                key=options.CONTEXT_KEY, user_id=by.pk, sees_all=True, tenants=(), expires_at=now + 600, backend_pid=pid
            )
            fetch_value("SELECT set_config('fencewatch.context', %s, true)", [context], using="owner")
        return fetch_value(
            "SELECT fencewatch.enter('account_test', %s, of_subject => %s::jsonb, why => %s, proof => %s)",
            [outcome, json.dumps({"user_id": account.pk}), why, proof],
            using="owner",
        )


def filed(superuser: Any) -> list[tuple[str | None, int | None, list[str]]]:
    """The tenant, the actor and the actor's roles in that entry and in its copies."""
    return superuser.execute(
        "SELECT t.tenant_id, e.actor, e.actor_rights FROM audit_entry e LEFT JOIN tenant t USING (tenant_digest)"
        " WHERE e.verb = 'account_test' ORDER BY 1 NULLS FIRST"
    ).fetchall()


def filed_under(superuser: Any) -> list[str | None]:
    return [tenant for tenant, _, _ in filed(superuser)]


@pytest.mark.parametrize(("group", "expected"), [(None, [NORTH]), ("staff", [None, NORTH, SOUTH])])
def test_an_ended_role_of_the_account_counts_only_if_it_comes_from_a_group(
    superuser: Any, group: str | None, expected: list[str | None]
) -> None:
    ben = add_person("ben", NORTH, SOUTH)
    superuser.execute(END_ROLE, [group, ben.pk, SOUTH])
    enter(ben)
    assert filed_under(superuser) == expected


def test_a_role_that_an_earlier_transaction_removed_does_not_count(superuser: Any) -> None:
    ben = add_person("ben", NORTH, SOUTH)
    remove_membership(user_id=ben.pk, tenant_id=SOUTH, role="operator")
    enter(ben)
    assert filed_under(superuser) == [NORTH]


@pytest.mark.parametrize(
    ("changed", "expected"),
    [
        pytest.param({}, [None, NORTH, SOUTH], id="removed"),
        pytest.param({"action": "member_until"}, [NORTH], id="another change"),
        pytest.param({"outcome": "refused"}, [NORTH], id="refused"),
        pytest.param({"user": 0}, [NORTH], id="another account"),
        pytest.param({"age": "1 day"}, [NORTH], id="the same transaction id before a restore"),
    ],
)
def test_a_former_role_counts_only_if_this_transaction_has_removed_it(
    superuser: Any, changed: dict[str, Any], expected: list[str | None]
) -> None:
    ben = add_person("ben", NORTH)
    removal = {"action": "member_remove", "outcome": "applied", "user": ben.pk, "age": "0", "tenant": SOUTH}
    with transaction.atomic(using="owner"):
        fetch_value(
            "INSERT INTO fencewatch.audit_entry (verb, outcome, at, tenant_digest, subject)"
            " SELECT %(action)s, %(outcome)s, now() - %(age)s::interval, tenant_digest,"
            " jsonb_build_object('was', jsonb_build_object('user_id', %(user)s))"
            " FROM fencewatch.tenant WHERE tenant_id = %(tenant)s RETURNING entry_id",
            removal | changed,
            using="owner",
        )
        enter(ben)
    assert filed_under(superuser) == expected


def test_each_copy_has_the_actors_roles_in_its_own_tenant(superuser: Any, ada: Any) -> None:
    add_membership(user_id=ada.pk, tenant_id=None, role="viewer")
    enter(add_person("ben", NORTH, SOUTH, None, role="auditor"), by=ada)
    assert filed(superuser) == [
        (None, ada.pk, ["viewer"]),
        (NORTH, ada.pk, ["operator", "viewer"]),
        (SOUTH, ada.pk, ["viewer"]),
    ]


def test_an_entry_omits_the_actors_ended_roles(superuser: Any, ada: Any) -> None:
    superuser.execute(END_ROLE, [None, ada.pk, NORTH])
    add_membership(user_id=ada.pk, tenant_id=NORTH, role="viewer")
    enter(add_person("ben", NORTH), by=ada)
    assert filed(superuser) == [(NORTH, ada.pk, ["viewer"])]


def test_an_actor_whose_role_has_ended_is_not_named_to_the_tenant(superuser: Any, ada: Any) -> None:
    superuser.execute(END_ROLE, [None, ada.pk, NORTH])
    enter(add_person("ben", NORTH), by=ada)
    assert filed(superuser) == [(None, ada.pk, []), (NORTH, None, [])]


def test_nobody_is_an_outsider_to_their_own_account(superuser: Any, ada: Any) -> None:
    superuser.execute(END_ROLE, ["staff", ada.pk, NORTH])
    enter(ada, by=ada)
    assert filed(superuser) == [(NORTH, ada.pk, [])]


@pytest.mark.parametrize("text", ["why", "proof"])
def test_the_text_of_a_refusal_is_dropped_if_it_names_an_item(superuser: Any, ada: Any, text: str) -> None:
    enqueue(NORTH, "order-4711")
    harmless = {"why": "by request", "proof": "the ticket"}
    naming = harmless | {text: "see order-4711"}
    kept = [enter(ada, by=ada, outcome="refused", **harmless), enter(ada, by=ada, **naming)]
    enter(ada, by=ada, outcome="refused", **naming)
    with_text = "SELECT array_agg(entry_id ORDER BY entry_id) FROM audit_text WHERE entry_id >= %s"
    assert superuser.execute(with_text, kept[:1]).fetchone() == (kept,)


@pytest.mark.parametrize(("missing", "expected"), [("", {}), ("a shadow run", {"missing": "a shadow run"})])
def test_an_entry_mentions_unmet_preconditions_only_if_there_were_any(
    superuser: Any, missing: str, expected: dict[str, str]
) -> None:
    with transaction.atomic(using="owner"):
        fetch_value("SELECT set_config('fencewatch.missing', %s, true)", [missing], using="owner")
        add_job_type()
    newest = "SELECT subject - '{of,was,is}'::text[] FROM audit_entry ORDER BY entry_id DESC LIMIT 1"
    assert superuser.execute(newest).fetchone() == (expected,)


def test_an_entry_about_no_account_may_be_without_details(superuser: Any) -> None:
    subject = json.dumps({"was": None, "is": None})
    fetch_value("SELECT fencewatch.enter('account_test', 'applied', of_subject => %s::jsonb)", [subject], using="owner")
    assert filed_under(superuser) == [None]
