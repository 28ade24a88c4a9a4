"""The key rotation of docs/operate/people.md, after which no deleted operation may run again."""

import re
import shlex
from io import StringIO
from typing import Any

import pytest
from django.core.management import CommandError, call_command

from fencewatch.workitems.operations import rotation
from tests.factories.guide_reader import blocks
from tests.factories.items import enqueue
from tests.features.retention.erasing import keeper_works, preview, start
from tests.features.retention.rounds import age, found, pay, run_round
from tests.fixtures.processes import ROOT


def run(line: str) -> str:
    said = StringIO()
    call_command(*shlex.split(line, comments=True)[1:], stdout=said)
    return said.getvalue()


def follow_recipe(tenant: str) -> str:
    (recipe,) = (one for one in blocks((ROOT / "docs/operate/people.md").read_text(), "sh") if "rotate-key" in one)
    return "".join(run(line.replace("north", tenant)) for line in recipe.splitlines())


def test_the_recipe_finishes_each_year_and_removed_operations_stay_replays(
    olga: Any, north: bytes, tenants: tuple[str, str], superuser: Any
) -> None:
    tenant, operations = tenants[0], ("deleted", "erased", "kept")
    claims = [pay(tenant, operation) for operation in operations]
    age(superuser, [claims[0], pay(tenants[1], "deleted")], days=400)
    run_round(superuser, times=2)
    start(olga, preview(olga, north, ["erased"]))
    keeper_works(superuser)
    assert found(superuser, "work_item", "operation_id") == {(tenant, "kept")}

    for _ in range(2):
        said = follow_recipe(tenant)
        assert "the rotation is complete" in said
        assert "key version 1 stays as long as the tenant: 2 removed" in said
    assert [run(line) for line in re.findall("fencewatch tenant retire-key.*", said)] == ["key version 2 is deleted\n"]
    with pytest.raises(CommandError, match="key version 1 stays"):
        run(f"fencewatch tenant retire-key {tenant} 1 --reason yearly")
    assert [enqueue(tenant, one, payload_ref=one).outcome for one in operations] == ["replay"] * 3


@pytest.mark.usefixtures("olga")
def test_a_key_stays_while_an_open_transaction_has_enqueued_with_it(
    tenants: tuple[str, str], superuser: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(rotation, "PATIENCE_SECONDS", 0)
    retire = f"fencewatch tenant retire-key {tenants[0]} 1 --reason yearly"
    with superuser.transaction():
        superuser.execute("SELECT enqueue(%s, 'late', 'hash', 'ref', 'test.job')", [tenants[0]])
        rotation.rotate_tenant_key(tenant_id=tenants[0])
        with pytest.raises(CommandError, match=f"process {superuser.info.backend_pid}"):
            run(retire)
    with pytest.raises(CommandError, match="some items still use this key"):
        run(retire)
