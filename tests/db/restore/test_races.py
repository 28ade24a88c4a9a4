"""Findings that race against `fencewatch restored`. A finding about one epoch never suspends another."""

import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest

from fencewatch.workitems.db.restore import marks, status
from fencewatch.workitems.db.statements import fetch_value
from fencewatch.workitems.features.restores import epochs
from tests.factories.restores import restore, suspend
from tests.fixtures.threads import in_thread, start_until_it_waits

CHECK_IN = "SELECT suspension FROM fencewatch.check_in(%s::jsonb, 'host')"
START_EPOCH = "SELECT start_epoch(1, %s, '0', NULL)"


@pytest.fixture(autouse=True)
def mark_file(database, tmp_path, monkeypatch):
    monkeypatch.setenv("FENCEWATCH_MARK_FILE", str(tmp_path / "fencewatch.mark"))


def go_back(superuser):
    """Return a mark that the database is behind, in the form in which a process sends it."""
    ((mark,),) = superuser.execute("SELECT jsonb_build_array(mark)::text FROM check_in('[]', gen_random_uuid()::text)")
    superuser.execute("UPDATE server_run SET serial = serial - 1 WHERE timeline = timeline()")
    return mark


def check_in(mark):
    return fetch_value(CHECK_IN, [mark], using="worker")


def suspension():
    return status.read(using="keeper").suspension


def suspensions(superuser):
    return superuser.execute("SELECT FROM audit_entry WHERE verb = 'suspend'").rowcount


@pytest.mark.parametrize("lock", ["LOCK epoch IN EXCLUSIVE MODE", "SELECT FROM epoch FOR UPDATE"])
@pytest.mark.parametrize("was_suspended", [False, True])
def test_a_check_in_that_a_restore_overtakes_suspends_nothing(superuser, lock, was_suspended):
    mark = go_back(superuser)
    if was_suspended:
        suspend(superuser)
    with superuser.transaction():
        superuser.execute(lock)
        overtaken = start_until_it_waits(lambda: check_in(mark), superuser)
        superuser.execute(START_EPOCH, ["lossy"])
    assert (overtaken.result(), suspension(), suspensions(superuser)) == (None, None, int(was_suspended))
    assert superuser.execute("SELECT epoch FROM server_run WHERE timeline = timeline()").fetchall() == [(2,)]


def test_an_overtaken_check_in_suspends_a_new_epoch_that_its_mark_contradicts(superuser):
    mark = go_back(superuser)
    with superuser.transaction():
        superuser.execute("LOCK epoch IN EXCLUSIVE MODE")
        overtaken = start_until_it_waits(lambda: check_in(mark), superuser)
        superuser.execute(START_EPOCH, ["proved"])
    assert (overtaken.result(), suspension()) == ("went_back", "went_back")


@pytest.mark.parametrize("was_suspended", [False, True])
def test_a_suspension_by_hand_during_a_restore_holds_for_the_new_epoch(superuser, was_suspended):
    if was_suspended:
        suspend(superuser)
    with superuser.transaction():
        superuser.execute(START_EPOCH, ["lossy"])
        by_hand = start_until_it_waits(epochs.suspend, superuser)
    by_hand.result()
    assert suspension() == "by_hand"


@pytest.mark.parametrize("restores", [60, pytest.param(1_000, marks=pytest.mark.long)])
def test_no_restore_ends_suspended_while_a_session_checks_in_without_a_pause(superuser, restores):
    def keep_checking_in(mark, ends):
        while not ends.is_set():
            check_in(mark)

    left = []
    with ThreadPoolExecutor(1) as thread:
        for _ in range(restores):
            mark, ends = go_back(superuser), threading.Event()
            assert check_in(mark) == "went_back"
            session = thread.submit(in_thread, partial(keep_checking_in, mark, ends))
            marks.forget()
            restore()
            ends.set()
            session.result()
            left.append(suspension())
            if left[-1]:
                restore()
    assert left == [None] * restores
