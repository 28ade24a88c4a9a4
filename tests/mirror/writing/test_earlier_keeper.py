"""During a rolling upgrade, the keeper of data format 5 runs a batch on an attached table, one item at a time."""

import subprocess
import sys

import pytest

from tests.factories import batches
from tests.fixtures.processes import wait_until
from tests.fixtures.releases import code_of
from tests.mirror.batch_runs import allow_slow_groups, changed, groups, results, started

pytestmark = pytest.mark.programs

FORMAT_5 = "035e50c7"
SESSIONS = "SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND backend_type = 'client backend'"
KEEPER = """
import importlib, os, django
django.setup()
theirs = importlib.import_module("fencewatch.workitems.features.mirror.their_row").Transaction
commit, commits = theirs.commit, iter(range(1, 99))

def commit_and_die(transaction):
    commit(transaction)
    if next(commits) == 8:
        os._exit(0)

theirs.commit = commit_and_die
importlib.import_module("fencewatch.workitems.maintenance.batch_task").carry_out(seconds=60)
"""


def test_todays_keeper_settles_the_intent_of_an_earlier_one_and_finishes_its_batch(
    team, attach, database, tmp_path, monkeypatch
):
    allow_slow_groups(team, monkeypatch)
    team.add("quarantined", 12)
    attached = attach()
    batch = started(attached, "reject", first=3)

    def open_intents():
        return attached.ours.execute("SELECT FROM intent").rowcount

    def sessions():
        return {*attached.ours.execute(SESSIONS), *team.run(SESSIONS)}

    before = sessions()
    environment = database.environment | {
        "FENCEWATCH_ATTACHED_DATABASE_URL": team.url,
        "PYTHONPATH": str(code_of(FORMAT_5) / "deploy/package"),
    }
    subprocess.run([sys.executable, "-P", "-c", KEEPER], env=environment, cwd=tmp_path, check=True)
    # A session of the dead keeper finishes its statement, and holds the batch's row until then.
    wait_until(lambda: sessions() <= before, what="the dead keeper's sessions have ended")
    assert (groups(attached), open_intents(), len(changed(team))) == ([1] * 7, 1, 8)
    wait_until(lambda: attached.recover() or not open_intents(), what="the intent is settled")
    attached.run_batches(3)  # the last items, back to the start, and an item that its second thread had left behind
    assert (batches.standing(attached.ours, batch), results(attached, batch)) == (("ended", "finished"), ["done"] * 12)
    assert [attached.entries(f"quarantined-{n}") for n in changed(team)] == [[("reject", "applied")]] * 12
