"""The demo's generated audit log."""

import datetime
from pathlib import Path
from typing import Any

import pytest
from django.contrib.auth import get_user_model
from django.test import override_settings

from fencewatch.dashboard.people.access import operator_context
from fencewatch.demo import audit_history
from fencewatch.demo.company import PEOPLE, TENANTS
from fencewatch.workitems.db.tenancy import add_tenant
from fencewatch.workitems.features.audit import sign_offs
from fencewatch.workitems.features.audit.entries import audit_scope
from fencewatch.workitems.features.audit.kinds import KIND_OF, KINDS
from fencewatch.workitems.features.audit.periods import Period
from fencewatch.workitems.features.audit.rights_history import rights_during
from fencewatch.workitems.features.audit.signing_keys import make_key, write_key
from tests.factories.audit_log import run_command

DEFAULTS = "SELECT adrelid, adnum, pg_get_expr(adbin, adrelid) FROM pg_attrdef ORDER BY 1, 2"


@pytest.mark.parametrize("moment", ["2024-03-01T00:00Z", "2024-12-31T23:59Z"])
def test_the_history_verifies_and_last_month_is_ready_for_its_review(
    superuser: Any, tmp_path: Path, moment: str
) -> None:
    now, key = datetime.datetime.fromisoformat(moment), make_key("demo/audit")
    for tenant in TENANTS:
        add_tenant(tenant_id=tenant.tenant_id, label=tenant.label)
    users = {person.username: get_user_model().objects.create(username=person.username).pk for person in PEOPLE}
    write_key(tmp_path / "audit.key", key)
    (tmp_path / "audit.pub").write_text(key.public.line)
    (published := tmp_path / "published").mkdir()
    defaults = superuser.execute(DEFAULTS).fetchall()
    with override_settings(AUDIT_PUBLISH=str(published), AUDIT_KEY_FILE=str(tmp_path / "audit.key")):
        audit_history.generate(superuser, now=now)
        audit_history.generate(superuser)  # a restart adds nothing
    assert superuser.execute(DEFAULTS).fetchall() == defaults
    assert "unchanged" in run_command("verify", "--published", str(published), "--keys", str(tmp_path / "audit.pub"))

    rows = superuser.execute(
        f"SELECT e.at, {KIND_OF}, t.reason, l.seal_id <= (SELECT max(seal_id) FROM audit_publication)"
        " FROM audit_entry e LEFT JOIN audit_text t USING (entry_id) LEFT JOIN audit_leaf l USING (entry_id)"
        " ORDER BY entry_id"
    ).fetchall()
    times = [at for at, *_ in rows]
    assert [*times, now] == sorted([*times, now])
    assert all(reason.startswith("Generated: ") and is_published for _, _, reason, is_published in rows)
    oldest, overdue, last = (Period(Period.month_of(now).first - back) for back in (3, 2, 1))
    assert {kind for at, kind, *_ in rows if Period.month_of(at) == last} == {None, *KINDS} - {
        "undecidable"
    }  # of a mirror
    with operator_context(users["udo"]):
        calendar = sign_offs.Calendar(audit_scope(), now)
        assert [calendar.standing(month).status for month in (oldest, overdue)] == ["signed", "overdue"]
        assert sign_offs.draft(last).fault is None
        today = rights_during(now, now + datetime.timedelta(days=1))
        assert any(span.ended for span in rights_during(last.since, last.until).roles)
    assert (len(today.roles), today.inactive) == (sum(len(person.tenants) or 1 for person in PEOPLE), ())
