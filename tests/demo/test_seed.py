"""The demo's users."""

import json
from pathlib import Path
from typing import Any

from fencewatch.demo import keys, seed
from fencewatch.demo.company import PEOPLE, TENANTS
from fencewatch.workitems.db.tenancy import add_tenant


def test_one_role_has_an_end_and_one_account_is_closed_also_after_a_restart(superuser: Any) -> None:
    for tenant in TENANTS:
        add_tenant(tenant_id=tenant.tenant_id, label=tenant.label)
    for _ in range(2):
        seed.add_guest_and_leaver()
    found = superuser.execute(
        "SELECT u.username, u.is_active, m.ends_at > now() FROM auth_user u JOIN membership m ON m.user_id = u.id"
        " ORDER BY 1"
    )
    assert found.fetchall() == [("gustav", True, True), ("gustav", True, True), ("lena", False, None)]


def test_a_user_whom_an_earlier_demo_lacked_gets_one_password(tmp_path: Path) -> None:
    before = keys.load(folder=tmp_path)
    stored = json.loads((tmp_path / "keys.json").read_text())
    del stored["people"]["alma"]
    (tmp_path / "keys.json").write_text(json.dumps(stored))
    after = keys.load(folder=tmp_path)
    assert set(after.people) == {person.username for person in PEOPLE}
    assert after.people["vera"] == before.people["vera"]
    assert keys.load(folder=tmp_path) == after
