"""Profiles on the kinds of queues that teams write themselves, beside their workers' own statements."""

import pytest

from tests.factories.guide_reader import blocks
from tests.fixtures.processes import ROOT
from tests.mirror.attached import Attached
from tests.mirror.queues import CALLS, MAILS, POLLS, QUEUES, TRUTH, Queue
from tests.mirror.team import Team

OF_GUIDE = blocks((ROOT / "docs/start/own-table.md").read_text(), "toml")[0]
SHOWN = """
SELECT operation_id, CASE WHEN lease_expires_at < fencewatch.page_clock() THEN 'stalled'
                          WHEN (state, outcome_code) = ('unknown', 'gave_up') AND foreign_claimed THEN 'dead'
                          ELSE state END
  FROM work_item
"""


def shown(attached: Attached) -> dict[str, str]:
    attached.scan()
    assert attached.said == []
    return dict(attached.ours.execute(SHOWN).fetchall())


def truth(queue: Queue) -> dict[str, str]:
    return {queue.operation.format(row): TRUTH[row] for row in queue.rows if TRUTH[row]}


@pytest.mark.parametrize(
    "queue",
    [pytest.param(one, id=name) for name, one in QUEUES.items() if one is not CALLS],
)
def test_workers_skip_a_parked_row_and_claim_a_redriven_row_once(team: Team, attach, queue: Queue) -> None:
    attached = queue.attached(team, attach, profile=OF_GUIDE if queue is MAILS else queue.profile)
    assert shown(attached) == truth(queue)

    attached.act(queue.operation.format(3), "revoke")
    attached.act(queue.operation.format(1), "abandon")
    assert shown(attached)[queue.operation.format(3)] == "unknown"
    assert queue.claim(team, 1) is None
    attached.let_settle()
    for row in {3, 4, 6} & set(queue.rows):
        operation = queue.operation.format(row)
        attached.deny(operation)
        assert queue.claim(team, row) is None
        attached.scan()
        attached.act(operation, "redrive")
        claim = queue.claim(team, row)
        assert claim is not None
        assert queue.claim(team, row) is None
        assert queue.complete(team, claim)
        assert shown(attached)[operation] == ("queued" if queue is POLLS else "succeeded")
        assert attached.entries(operation)[-2:] == [("verdict", "applied"), ("redrive", "applied")]
    assert attached.ours.execute("SELECT count(alarm), fencewatch.suspension() FROM mirrored_row").fetchone() == (
        0,
        None,
    )


def test_a_profile_without_writes_offers_only_decisions_and_needs_only_select(team: Team, attach) -> None:
    attached = CALLS.attached(team, attach, may_update=False)
    assert shown(attached) == truth(CALLS)
    before = team.run("SELECT xmin::text, xmax::text, * FROM calls").fetchall()
    attached.let_settle()
    attached.deny("4")
    assert (attached.form("4", "redrive"), attached.form("1", "abandon")) == (None, None)
    menu = attached.ada.get("/work/?state=unknown").text
    assert ('value="verdict"' in menu, 'value="redrive"' in menu) == (True, False)
    attached.act("4", "verdict", verdict="happened", evidence="the next attempt has delivered it")
    assert shown(attached) == {"1": "queued", "4": "succeeded"}
    assert team.run("SELECT xmin::text, xmax::text, * FROM calls").fetchall() == before


def test_approving_a_row_that_its_error_quarantines_needs_a_second_approver(team: Team, attach) -> None:
    attached = MAILS.attached(team, attach)
    team.run(
        "INSERT INTO mails (id, status, last_error) VALUES (7, 'failed', 'Invalid address'), (8, 'failed', 'Invalid')"
    )
    assert shown(attached)["7"] == "quarantined"
    attached.rule_out("7")
    assert "/request/" in attached.form("7", "approve")[0]
    attached.act("7", "approve")
    assert [MAILS.claim(team, 7) is not None for _ in range(2)] == [True, False]

    attached.act("8", "reject")
    assert shown(attached)["8"] == "unknown", "it may have acted, although it counts no attempt"
