"""A new profile for a table that is attached already."""

import pytest

from fencewatch.workitems.features.mirror import identities
from fencewatch.workitems.features.mirror.source import CannotWatch
from tests.features.mirror.queues import MAILS
from tests.features.mirror.team import Team

STORED = """
SELECT op_digest, state, row_key, alarm, fencewatch.mirror_names(),
       (SELECT count(*) FROM audit_entry WHERE verb = 'attach')
  FROM work_item JOIN mirrored_row USING (item_id) ORDER BY item_id
"""


@pytest.fixture(autouse=True)
def small_batches(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(identities, "ITEMS_AT_ONCE", 2)


def test_a_profile_may_change_only_if_it_reads_the_same_ids(team: Team, attach) -> None:
    attached = MAILS.attached(team, attach)
    team.run("ALTER TABLE mails ADD code uuid UNIQUE DEFAULT gen_random_uuid()")
    team.run("CREATE TABLE letters (LIKE mails INCLUDING ALL); INSERT INTO letters TABLE mails")
    before = attached.ours.execute(STORED).fetchall()
    for key, old, new in (
        ("table", '"mails"', '"letters"'),
        ("key", '["id"]', '["code"]'),
        ("read.operation_id", "[read]", '[read]\noperation_id = "id % 4"'),
        ("read.tenant_id", '"shop"', '"upper(shop)"'),
        ("read.tenant_id", 'tenant_id = "shop"', ""),
    ):
        with pytest.raises(CannotWatch, match=f"^the profile's {key}: .* nothing was changed"):
            attached.map(profile=MAILS.profile.replace(old, new))
        assert attached.ours.execute(STORED).fetchall() == before

    items = attached.items()
    team.run("ALTER TABLE mails RENAME id TO mail_id; ALTER TABLE mails RENAME TO post")
    renamed = MAILS.profile.replace('"mails"', '"post"').replace('"shop"', '"lower(shop)"')
    for profile in (
        renamed.replace('["id"]', '["mail_id"]'),
        renamed.replace('["id"]\n[read]', '["code"]\n[read]\noperation_id = "mail_id"'),
    ):
        attached.map(profile=profile)
        attached.scan()
        assert (attached.items(), attached.said) == (items, [])
    attached.act("3", "revoke")
