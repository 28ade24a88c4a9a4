"""Second factors with three databases."""

import pytest
from django.test import Client

from fencewatch.dashboard.people import second_factor
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.cluster.sharding import metadata_sync
from tests.factories.people import PASSWORD, add_person
from tests.factories.second_factor import CODE, after_password, is_signed_in, set_clock, set_up
from tests.fixtures.several import Three

VERSION = "SELECT version FROM decided"


def test_a_code_is_used_up_on_main_and_none_is_accepted_without_it(
    three: Three, monkeypatch: pytest.MonkeyPatch
) -> None:
    set_clock(monkeypatch)
    ada, _ = add_person("ada", None), add_person("ben", None)
    app, main = set_up(ada), three.superusers["main"]
    with three.away("main"):
        client = after_password("ada")
        assert client.post(CODE, {"code": app.code(1)}).status_code == 503
        assert (is_signed_in(client), is_signed_in(app.client)) == (False, True)
        assert Client().post("/sign-in/", {"username": "ben", "password": PASSWORD})["Location"] == "/"
    version = main.execute(VERSION).fetchone()
    assert client.post(CODE, {"code": app.code(1)}).status_code == 302
    assert main.execute(VERSION).fetchone() == version  # a sign-in causes no sync
    with shards.on_shard("east"), pytest.raises(second_factor.Refused, match="already used"):
        second_factor.use_code(ada.pk, app.code(1))


def test_a_failover_of_main_loses_no_second_factor(three: Three, monkeypatch: pytest.MonkeyPatch) -> None:
    set_clock(monkeypatch)
    ada, main = add_person("ada", None), three.superusers["main"]
    before = main.execute(VERSION).fetchone()
    app = set_up(ada)
    assert second_factor.use_code(ada.pk, app.recovery_codes[0]) == 9
    main.execute("DELETE FROM second_factor")
    main.execute("UPDATE decided SET version = %s", before)
    assert metadata_sync.sync() == {}
    assert second_factor.use_code(ada.pk, app.recovery_codes[1]) == 8
