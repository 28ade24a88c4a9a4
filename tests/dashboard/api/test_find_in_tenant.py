"""`POST /items/find` with a tenant."""

from fencewatch.workitems.db.tenancy import add_tenant
from fencewatch.workitems.operations.search import MAX_RESULTS
from tests.factories.api_client import api_of, problem
from tests.factories.items import add_job_type, enqueue
from tests.factories.people import add_person, digest_of


def test_a_tenant_finds_its_item_however_many_share_the_id(database, superuser):
    add_job_type()
    names = [f"shop-{number}" for number in range(MAX_RESULTS + 3)]
    for name in names:
        add_tenant(tenant_id=name, label=name.upper())
        enqueue(name, "order-1")
    api = api_of(add_person("ada", None), scope="read")
    everywhere = api.post("items/find", {"q": "order-1"}).json()
    left_out = next(name for name in names if digest_of(name, "order-1") not in str(everywhere))
    (tenant,) = superuser.execute("SELECT tenant_digest FROM tenant WHERE tenant_id = %s", [left_out]).fetchone()
    (last,) = superuser.execute("SELECT max(entry_id) FROM audit_entry").fetchone()
    for named in (left_out.upper(), tenant.hex()):
        found = api.post("items/find", {"q": "order-1", "tenant": named}).json()
        assert ([one["digest"] for one in found["items"]], found["more"]) == ([digest_of(left_out, "order-1")], False)
    searched = superuser.execute("SELECT DISTINCT tenant_digest FROM audit_entry WHERE entry_id > %s", [last])
    assert searched.fetchall() == [(tenant,)]


def test_a_foreign_tenant_is_refused_like_an_absent_one(tenants, superuser):
    add_job_type()
    for tenant in tenants:
        enqueue(tenant, "order-1")
    own, foreign = (
        superuser.execute("SELECT tenant_digest FROM tenant WHERE tenant_id = %s", [one]).fetchone()[0].hex()
        for one in tenants
    )
    api = api_of(add_person("ada", tenants[0]))
    hidden, absent = (api.post("items/find", {"q": "order-1", "tenant": one}) for one in (foreign, "0" * 64))
    assert (problem(hidden), hidden.content) == ((422, "invalid_request"), absent.content)
    assert len(api.post("items/find", {"q": "order-1", "tenant": own}).json()["items"]) == 1


def test_a_digest_of_another_tenant_is_not_found(tenants, superuser):
    add_job_type()
    enqueue(tenants[0], "order-1")
    (other,) = superuser.execute("SELECT tenant_digest FROM tenant WHERE tenant_id = %s", [tenants[1]]).fetchone()
    api, wanted = api_of(add_person("ada", *tenants)), {"q": digest_of(tenants[0], "order-1")}
    assert len(api.post("items/find", wanted).json()["items"]) == 1
    assert api.post("items/find", wanted | {"tenant": other.hex()}).json()["items"] == []
