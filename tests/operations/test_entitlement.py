"""Which person may use which verb in which tenant."""

from typing import Any

from django.contrib.auth import get_user_model

from fencewatch.workitems.db.tenancy import add_membership
from tests.factories.items import add_job_type, enqueue
from tests.factories.people import add_person
from tests.factories.searches import RAW, search_as

ENTITLED = {
    # name, verb and tenant; None means a decision for all tenants
    ("ada", "revoke", "tenant-north"): True,
    ("ada", "revoke", "tenant-south"): False,
    ("ada", "revoke", None): False,
    ("ada", "approve", "tenant-north"): False,
    ("vera", "revoke", "tenant-north"): False,
    ("left", "revoke", "tenant-north"): False,
    ("nobody", "revoke", "tenant-north"): False,
    ("olga", "revoke", "tenant-south"): True,
    ("olga", "revoke", None): True,
}


def test_an_action_needs_an_active_account_and_a_role_with_that_right_in_the_tenant(
    tenants: tuple[str, str], superuser: Any
) -> None:
    people = {
        "ada": add_person("ada", tenants[0]),
        "vera": add_person("vera", tenants[0], role="viewer"),
        "left": add_person("left", tenants[0]),
        "nobody": add_person("nobody"),
        "olga": add_person("olga", None),
    }
    get_user_model().objects.filter(username="left").update(is_active=False)
    query = "SELECT fencewatch.is_entitled(%s, %s, (SELECT tenant_digest FROM tenant WHERE tenant_id = %s))"
    for (name, verb, tenant), is_entitled in ENTITLED.items():
        (answer,) = superuser.execute(query, [people[name].pk, verb, tenant]).fetchone()
        assert answer == is_entitled, (name, verb, tenant)


def test_an_entry_names_the_roles_that_its_person_had_in_that_tenant(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type()
    for tenant in tenants:
        enqueue(tenant, RAW)
    add_person("ada", tenants[0])
    eve = add_person("eve", None, role="auditor")
    add_membership(user_id=eve.pk, tenant_id=tenants[0], role="viewer")
    assert len(search_as(eve).digests) == 2
    found = superuser.execute(
        "SELECT t.tenant_id, e.actor_rights FROM audit_entry e JOIN tenant t USING (tenant_digest)"
        " WHERE e.verb = 'search'"
    )
    assert dict(found.fetchall()) == {tenants[0]: ["auditor", "viewer"], tenants[1]: ["auditor"]}
