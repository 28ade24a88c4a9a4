"""Job types that a file declares safe to repeat are redriven by one operator, without a verdict. No others are."""

import pytest

from fencewatch.workitems.features.foreign import job_types
from fencewatch.workitems.features.foreign.toml_file import BadFile
from tests.mirror.queues import MAILS
from tests.mirror.team import Team

SAFE = '[job_types.receipt]\ntarget = "safe to repeat"\n'


def queued(team: Team) -> list[int]:
    return [row for (row,) in team.run("SELECT id FROM mails WHERE status = 'queued' AND id > 1 ORDER BY 1")]


def test_one_operator_redrives_dead_and_revoked_rows_only_of_a_safe_job_type(team: Team, attach) -> None:
    attached = MAILS.attached(team, attach, "INSERT INTO mails (id, type, status) VALUES (6, 'payout', 'failed')")
    attached.declare(SAFE)
    attached.act("3", "revoke")
    url, fields = attached.form("3", "redrive")
    assert ("/request/" in url, "worker_exited" in fields) == (False, False)
    attached.act("1", "abandon")
    assert (attached.items()["1"], attached.form("6", "abandon")) == ("failed_terminal", None)
    attached.start_batch("redrive", ["3", "4", "6"])
    attached.run_batches(4)
    assert queued(team) == [3, 4]
    entries = "SELECT subject -> 'safe_to_repeat', second_person FROM audit_entry WHERE verb = 'redrive'"
    assert attached.ours.execute(entries).fetchall() == [(True, None)] * 2


def test_a_redrive_needs_safe_to_repeat_and_obeys_its_ceiling_and_second_approver(team: Team, attach) -> None:
    attached = MAILS.attached(team, attach)
    attached.declare(SAFE)
    form = attached.form("4", "redrive")
    harmless_sounding = '[job_types.receipt]\nside_effect = "idempotent"\n'
    for file in (harmless_sounding, "[job_types]", f"{SAFE}attempts_ceiling = 4"):
        attached.declare(file)
        assert (attached.form("4", "redrive"), attached.send(form).status_code, queued(team)) == (None, 422, [])
    attached.declare(f'{SAFE}second_person = ["redrive"]')
    attached.send(attached.form("4", "redrive"))
    assert queued(team) == []
    attached.agree()
    assert queued(team) == [4]


def test_a_row_stops_being_safe_to_repeat_once_the_prefix_omits_it(team: Team, attach, tmp_path) -> None:
    team.add("unknown")
    attached = attach()
    attached.declare(f'{SAFE}operation_prefix = ""')
    form = attached.form("unknown-1", "redrive")
    (file := tmp_path / "narrower.toml").write_text(f'{SAFE}operation_prefix = "thumbnail-"')
    job_types.declare(job_types.read(file))
    assert (attached.send(form).status_code, attached.items()) == (422, {"unknown-1": "unknown"})


@pytest.mark.parametrize(
    ("more", "cause"),
    [("", "all other rows"), ('side_effect = "irreversible"', "contradicts"), ("reconcile = {}", "not be asked")],
)
def test_a_too_wide_or_contradictory_safe_to_repeat_is_refused(tmp_path, more: str, cause: str) -> None:
    (file := tmp_path / "job-types.toml").write_text(SAFE + more)
    with pytest.raises(BadFile, match=cause):
        job_types.read(file)
