"""A table that an earlier release has adopted."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psycopg
import pytest

from tests.factories.old_database import INSERT
from tests.factories.plain_shop import Shop, addresses, running_server, shop_on
from tests.upgrades.releases import SCHEMAS, code_of

pytestmark = pytest.mark.programs
RULES = "SELECT kind, state, keep_days FROM fencewatch.retention_rule WHERE kind IN ('work', 'payload') ORDER BY 1, 2"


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


@pytest.mark.long
@pytest.mark.parametrize(
    ("rule", "rules"),
    [
        ((), [("payload", "", None), ("work", "", None)]),
        (
            ("work", "--state", "succeeded", "--days", "90", "--owner", "ann"),
            [("payload", "", None), ("work", "", None), ("work", "succeeded", 90)],
        ),
        (
            ("work", "--days", "30"),
            [("payload", "", None), ("work", "", 30), ("work", "failed_terminal", 365), ("work", "succeeded", 90)],
        ),
    ],
    ids=["no rule", "a rule for a state", "a general rule"],
)
def test_a_table_that_an_earlier_release_adopted_keeps_its_rows_and_comes_back(
    shop: Shop,
    rule: tuple[str, ...],
    rules: list[Any],
) -> None:
    variables, earlier = addresses(shop), code_of(SCHEMAS[3])
    shop.superuser.execute("ALTER DATABASE shop OWNER TO postgres; GRANT CREATE ON SCHEMA public TO app")
    before = shop.dump("--table", "public.*")
    for script in (("roles",), ("adopt", "--script", "--worker", "app")):
        shop.superuser.execute(shop.run(*script, code=earlier, **variables).encode())
    shop.run("adopt", "--worker", "app", code=earlier, **variables)
    if rule:
        shop.run("retention", "set", *rule, "--reason", "ours", code=earlier, **variables)
    shop.superuser.execute(
        "INSERT INTO fencewatch.retention_count VALUES (false, 'legacy', 'succeeded', 1, '2000-01-01', 1, 0, '2000-04-01')"
    )

    assert "run `fencewatch migrate`" in shop.run("adopt", "--undo", status=1, **variables)
    shop.run("migrate", **variables)
    assert shop.ask(RULES) == rules
    assert shop.ask("SELECT fencewatch.retention_overdue()") == [(0,)]
    assert shop.as_app("DELETE FROM work_item WHERE operation_id = 'op-0' RETURNING state") == [("succeeded",)]
    said = shop.run("adopt", "--undo", "--admin-url", shop.url(), **variables)
    assert "This is assumed" in said
    assert "Its owner was app" in said
    assert shop.dump("--table", "public.*") == before
    shop.as_app(INSERT, "new", "afterwards")
