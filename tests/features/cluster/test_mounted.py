"""The dashboard in a host project, with several databases."""

from collections.abc import Callable

import pytest

from fencewatch.dashboard.people import tokens
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.cluster.sharding import metadata_sync
from fencewatch.workitems.states import State
from tests.factories.items import add_job_type, make_item
from tests.factories.mounted_pages import follow, submit
from tests.factories.people import add_person, digest_of
from tests.fixtures.mounted import Mounted
from tests.fixtures.processes import wait_until
from tests.fixtures.several import Three


@pytest.mark.long
def test_pages_and_api_reach_an_item_on_another_database(three: Three, mount: Callable[..., Mounted]) -> None:
    site = mount(FENCEWATCH_OTHER_DATABASES=three.environment["FENCEWATCH_OTHER_DATABASES"])
    add_job_type()
    three.add_tenant("tenant-east", label="East", to="east")
    with shards.on_shard("east"):
        make_item(State.UNKNOWN, "tenant-east")
        digest = digest_of("tenant-east")
    ada = add_person("ada")
    client, script = site.client(ada), site.client()
    alma = site.client(add_person("alma", None, role="administrator"))
    script.headers["Authorization"] = f"Bearer {tokens.make(user=ada, label='cron', days=1)}"
    metadata_sync.sync()
    given = submit(alma, alma.get("/people/add/"), "/people/add/", name="ada", role="operator", tenant="all")
    assert given.status_code == 303

    # On a busy machine a database can be too slow for one request.
    wait_until(lambda: f'href="/ops/work/{digest}/"' in client.get("/work/").text, what="the list has the item")
    assert 'href="/ops/in/west/workers/"' in client.get("/in/east/workers/").text
    assert "data-applied" in follow(client, submit(client, client.get(f"/work/{digest}/"), "/reconcile/")).text
    assert three.superusers["east"].execute("SELECT actor FROM audit_entry WHERE verb = 'reconcile'").fetchall() == [
        (ada.pk,)
    ]
    assert script.get(f"/api/v1/items/{digest}").status_code == 200

    site.database.superuser.execute("UPDATE public.auth_user SET is_active = false WHERE username = 'ada'")
    assert script.get(f"/api/v1/items/{digest}").status_code == 401
    assert "Traceback" not in site.log
