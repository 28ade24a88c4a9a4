"""A table that an earlier release has adopted."""

from collections.abc import Iterator
from pathlib import Path

import psycopg
import pytest

from tests.factories.plain_shop import Shop, addresses, running_server, shop_on
from tests.upgrades.releases import SCHEMAS, code_of

pytestmark = pytest.mark.programs


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[Shop]:
    with running_server() as server, shop_on(server, tmp_path) as made:
        yield made


@pytest.mark.long
@pytest.mark.parametrize("upgrade", ["migrate", "adopt"])
def test_a_table_that_an_earlier_release_adopted_gets_the_new_behaviour_by_the_upgrade(
    shop: Shop, upgrade: str
) -> None:
    earlier, variables = code_of(SCHEMAS[3]), addresses(shop)
    shop.superuser.execute("CREATE ROLE reader LOGIN PASSWORD 'secret'")
    shop.superuser.execute("ALTER DATABASE shop OWNER TO postgres")  # that release refuses a worker who owns it
    shop.as_app("ALTER TABLE work_item ADD note text; GRANT SELECT ON work_item TO reader")
    scripts = [
        shop.run(*words, code=earlier, **variables) for words in (["roles"], ["adopt", "--script", "--worker", "app"])
    ]
    shop.superuser.execute("".join(scripts).encode())
    shop.run("adopt", "--worker", "app", code=earlier, **variables)
    insert = (
        "INSERT INTO work_item (tenant_id, operation_id, payload_hash, payload_ref, max_attempts, note, updated_at)"
        " VALUES ('new', 'a', 'h', 'r', 8, 'kept', now()) RETURNING max_attempts, note"
    )
    with pytest.raises(psycopg.errors.InsufficientPrivilege):
        shop.as_app(insert)
    if upgrade == "migrate":
        shop.run("migrate", **variables)
    else:
        assert "Sign in as ann" in shop.adopt("--new-passwords", "--person", "ann")
        variables = {}
    assert shop.as_app(insert) == [(8, "kept")]
    with psycopg.connect(shop.url("reader")) as reader:
        assert reader.execute("SELECT count(*) FROM work_item").fetchone() == (41,)
    assert "no differences" in shop.run("drift", **variables)
