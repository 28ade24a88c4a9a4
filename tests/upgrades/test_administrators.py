"""The dashboard of the release with schema 8, which knows neither administrators nor end dates, on today's schema."""

import json
from pathlib import Path
from typing import Any

import pytest

from fencewatch.workitems.db.tenancy import add_membership
from fencewatch.workitems.states import State
from tests.factories.administrators import LATER, NORTH, add_administrator, let_end
from tests.factories.items import add_job_type, make_item
from tests.factories.people import PASSWORD, add_person, digest_of
from tests.fixtures.cluster import Database
from tests.upgrades.hosts import Hosts
from tests.upgrades.releases import SCHEMAS, code_of

pytestmark = [pytest.mark.long, pytest.mark.programs]


def test_it_shows_no_work_to_an_administrator_or_after_an_end_date(database: Database, tmp_path: Path) -> None:
    hosts = Hosts(release=code_of(SCHEMAS[8]), database=database, folder=tmp_path)
    variables = {"DJANGO_SETTINGS_MODULE": "fencewatch.dashboard.settings", "FENCEWATCH_JOB_MODULES": ""}

    def step(*arguments: str) -> Any:
        name = f"old {len(hosts.started)}"
        assert hosts.start(name, "account_steps", *arguments, **variables).wait(300) == 0, hosts.log(name)
        return json.loads(hosts.log(name).splitlines()[-1])

    add_job_type()
    make_item(State.UNKNOWN, NORTH)
    item, ben = f"GET /work/{digest_of(NORTH)}/", add_person("ben")
    add_administrator("ada", None, NORTH)
    add_membership(user_id=ben.pk, tenant_id=NORTH, role="operator", until=LATER)
    assert step("send", *step("sign-in", "ada", PASSWORD), item) == [404]
    session = step("sign-in", "ben", PASSWORD)
    assert step("send", *session, item) == [200]
    let_end(database.superuser, ben)
    assert step("send", *session, item) == [404]
