"""Workers repeat the checks, keep their results, and stop claims while one fails, if they are told to."""

import io
import json
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from django.core.management import CommandError, call_command
from django.db import connections
from django.test import override_settings

from fencewatch.workitems import protocol
from fencewatch.workitems.features.alerting.notifications.health import problems_to_notify
from fencewatch.workitems.features.readiness import checks, database_rules
from fencewatch.workitems.features.readiness.board import Standing, board
from fencewatch.workitems.features.readiness.controls import CHECKS
from fencewatch.workitems.features.readiness.result import Result, fails, holds, unclear
from fencewatch.workitems.features.readiness.tasks import prove
from fencewatch.workitems.jobs import Answer, Target, Work, cannot_tell, did_not_happen, happened
from tests.factories.items import add_job_type, enqueue
from tests.factories.jobs import define, define_and_sync

pytestmark = pytest.mark.usefixtures("own_job_types", "database")
NAME = "billing.refund"


class System:
    """Another system, whose answer the test chooses."""

    def __init__(self) -> None:
        self.answer, self.asked = did_not_happen(), 0

    def ask(self, _: Work) -> Answer:
        self.asked += 1
        return self.answer


@pytest.fixture
def system(monkeypatch: pytest.MonkeyPatch) -> System:
    """The system of a job type. The rules of the database have tests of their own."""
    for rule in ("tenant_in_key", "payload_bound", "claimed_once", "late_write_refused", "guard_in_place"):
        monkeypatch.setattr(database_rules, rule, lambda *_, **__: holds("It holds."))
    found = System()
    define_and_sync(Target.C, reconcile=found.ask)
    return found


def claims() -> int:
    return len(protocol.claim(job_type=NAME, worker="host/1/aaaa"))


def ask_for_checks() -> None:
    connections["owner"].cursor().execute("SELECT fencewatch.ask_for_checks(%s)", [NAME])


def standing() -> dict[str, Standing]:
    (found,) = board(job_type=NAME)
    return {one.code: one.standing for cell in found.cells for one in cell.evidence if one.kind == "check"}


def test_the_duty_checks_at_first_then_rarely_and_at_once_when_asked(system: System) -> None:
    prove()
    prove()
    assert system.asked == 1
    assert standing() == dict.fromkeys(CHECKS, Standing.HOLDS)
    ask_for_checks()
    prove()
    prove()
    assert system.asked == 2


def test_a_result_says_since_when_it_is_the_same(system: System, superuser: Any) -> None:
    query = "SELECT since, looked_at FROM control_check WHERE code = 'reconciler_answers'"
    for _ in range(2):
        ask_for_checks()
        prove()
    since, looked_at = superuser.execute(query).fetchone()
    assert since < looked_at
    system.answer = happened("paid")
    ask_for_checks()
    prove()
    since, looked_at = superuser.execute(query).fetchone()
    assert since == looked_at


@override_settings(STOP_ON_FAILED_CHECK=True)
def test_claims_stop_while_a_check_fails_and_go_on_by_themselves(
    system: System, superuser: Any, tenants: tuple[str, str]
) -> None:
    for operation in ("op-1", "op-2"):
        enqueue(tenants[0], operation, job_type=NAME)
    system.answer = happened("paid")
    prove()
    assert claims() == 1  # one odd answer stops nothing
    prove()  # at once for the second time
    assert claims() == 0
    held = superuser.execute("SELECT held_reason FROM job_type WHERE name = %s", [NAME]).fetchone()
    assert held[0].startswith("A check failed: The reconciler lies")

    system.answer = did_not_happen()
    ask_for_checks()
    prove()
    assert claims() == 1
    entries = superuser.execute(
        "SELECT e.verb, t.reason FROM audit_entry e JOIN audit_text t USING (entry_id)"
        " WHERE e.verb IN ('hold', 'release_hold') ORDER BY entry_id"
    ).fetchall()
    assert entries == [("hold", held[0]), ("release_hold", "No check fails any more.")]


@override_settings(STOP_ON_FAILED_CHECK=True)
def test_a_system_that_is_away_stops_nothing_and_a_hold_by_a_person_stays(system: System, superuser: Any) -> None:
    system.answer = cannot_tell()
    for _ in range(2):
        ask_for_checks()
        prove()
    held = "SELECT held_reason FROM job_type WHERE name = %s"
    assert superuser.execute(held, [NAME]).fetchone() == ("",)
    call_command("job_type", "hold", NAME, hours=1, reason="Maintenance", stdout=io.StringIO())
    for answer in (happened("paid"), happened("paid"), did_not_happen()):
        system.answer = answer
        ask_for_checks()
        prove()
        assert superuser.execute(held, [NAME]).fetchone() == ("Maintenance",)


@pytest.fixture
def stopped(system: System) -> System:
    """The system of a job type that is on hold, since the same check failed twice."""
    system.answer = happened("paid")
    with override_settings(STOP_ON_FAILED_CHECK=True):
        prove()
        prove()
    assert is_held()
    return system


def is_held() -> bool:
    with connections["owner"].cursor() as cursor:
        cursor.execute("SELECT starts_with(held_reason, 'A check') FROM fencewatch.job_type WHERE name = %s", [NAME])
        return bool(cursor.fetchone()[0])


@override_settings(STOP_ON_FAILED_CHECK=True)
def test_claims_do_not_go_on_because_the_system_is_away_for_a_moment(
    stopped: System, monkeypatch: pytest.MonkeyPatch
) -> None:
    answers: dict[str, Result] = {}
    monkeypatch.setattr(checks, "at_target", lambda *_, **__: answers)
    for result, then_held in ((unclear("Away."), True), (fails("It lies."), True), (holds("Mended."), False)):
        answers["reconciler_answers"] = result
        ask_for_checks()
        prove()
        assert is_held() is then_held


def keep(job_type: str, code: str, result: bool | None, *, stops: bool | None = True) -> None:
    """Write the result of one check of a job type, as a worker does."""
    with connections["worker"].cursor() as cursor:
        cursor.execute(
            "SELECT fencewatch.keep_checks(%s, %s, %s, '{It says so.}', %s)", [job_type, [code], [result], stops]
        )


def held(superuser: Any, job_type: str = NAME) -> str:
    """Why a job type is on hold, or an empty text."""
    (reason,) = superuser.execute(
        "SELECT CASE WHEN held_until > now() THEN held_reason ELSE '' END FROM job_type WHERE name = %s", [job_type]
    ).fetchone()
    return str(reason)


def test_a_check_stops_its_own_job_type_and_goes_on_without_waiting_for_others(superuser: Any, database: Any) -> None:
    for name in ("bad.job", "good.job"):
        add_job_type(name)
        keep(name, "target_refuses", name == "good.job")
        keep(name, "target_refuses", name == "good.job")
    keep("good.job", "another", True)
    assert (held(superuser, "good.job"), held(superuser, "bad.job")[:15]) == ("", "A check failed:")
    assert superuser.execute("SELECT job_type, code FROM control_check ORDER BY 1").fetchall() == [
        ("bad.job", "target_refuses"),
        ("good.job", "another"),
    ]
    keep("good.job", "another", None)  # it has just become unclear
    keep("bad.job", "target_refuses", True)
    assert held(superuser, "bad.job") == ""
    keep("no.job", "target_refuses", False)  # somebody has removed its job type
    assert superuser.execute("SELECT count(*) FROM control_check WHERE job_type = 'no.job'").fetchone() == (0,)


def test_a_hold_stays_as_long_as_the_check_fails_and_is_renewed_after_half_of_its_time(
    superuser: Any, database: Any
) -> None:
    def times_held() -> int:
        (count,) = superuser.execute("SELECT count(*) FROM audit_entry WHERE verb = 'hold'").fetchone()
        return int(count)

    add_job_type(NAME)
    for _ in range(4):
        keep(NAME, "target_refuses", False)
    assert (held(superuser)[:7], times_held()) == ("A check", 1)
    superuser.execute("UPDATE job_type SET held_until = held_until - interval '13 hours'")
    superuser.execute(
        "UPDATE control_check SET since = since - interval '14 hours', looked_at = looked_at - interval '13 hours'"
    )
    before = times_held()  # such a change makes an entry too
    keep(NAME, "target_refuses", False)
    assert (held(superuser)[:7], times_held()) == ("A check", before + 1)


@pytest.mark.parametrize(("code", "result"), [("target_refuses", False), ("another", None)])
def test_a_hold_ends_if_checks_do_not_stop_claims_any_more(
    superuser: Any, database: Any, code: str, result: bool | None
) -> None:
    add_job_type(NAME)
    for stops in (True, True, None):
        keep(NAME, "target_refuses", False, stops=stops)
    assert held(superuser) != ""
    keep(NAME, code, result, stops=False)
    assert held(superuser) == ""


def test_a_check_that_was_unclear_before_the_hold_does_not_prolong_it(superuser: Any, database: Any) -> None:
    add_job_type(NAME)
    with connections["worker"].cursor() as cursor:
        for passes, is_held in ((False, False), (False, True), (True, False)):
            cursor.execute("SELECT fencewatch.keep_checks(%s, '{a,b}', %s, '{A,B}', true)", [NAME, [passes, None]])
            assert (held(superuser) != "") is is_held


def test_a_hold_by_a_person_stays_whatever_its_reason_is(superuser: Any, database: Any) -> None:
    add_job_type(NAME)
    superuser.execute(
        "UPDATE job_type SET held_reason = 'A check failed: I saw it.', held_by = 7, held_until = now() + interval '1 h'"
    )
    keep(NAME, "target_refuses", True)
    assert held(superuser) == "A check failed: I saw it."


def test_a_round_of_checks_is_due_for_its_own_reasons(superuser: Any, database: Any) -> None:
    def due() -> set[str]:
        with connections["worker"].cursor() as cursor:
            cursor.execute("SELECT * FROM fencewatch.take_checks(%s)", [["a.job", "b.job"]])
            return {name for (name,) in cursor.fetchall()}

    for name in ("a.job", "b.job"):
        add_job_type(name)
    assert (due(), due()) == ({"a.job", "b.job"}, set())
    superuser.execute("UPDATE check_round SET began_at = began_at - interval '6 min' WHERE job_type = 'a.job'")
    assert (due(), due()) == ({"a.job"}, set())
    keep("b.job", "target_refuses", False)  # for the first time, so it is tried once more
    assert (due(), due()) == ({"b.job"}, set())
    keep("b.job", "target_refuses", False)
    assert due() == set()
    with connections["owner"].cursor() as cursor:
        cursor.execute("SELECT fencewatch.ask_for_checks(NULL)")
    assert due() == {"a.job", "b.job"}


def test_a_command_without_the_setting_ends_no_hold(stopped: System) -> None:
    with pytest.raises(SystemExit):
        call_command("readiness", stdout=io.StringIO())
    assert is_held()


@override_settings(STOP_ON_FAILED_CHECK=True)
def test_a_hold_that_a_person_makes_at_the_same_moment_stays(stopped: System, superuser: Any) -> None:
    def repeat() -> None:
        ask_for_checks()
        prove()
        connections.close_all()

    stopped.answer = did_not_happen()
    waits = "SELECT count(*) FROM pg_locks WHERE pg_backend_pid() = ANY (pg_blocking_pids(pid))"
    with ThreadPoolExecutor(1) as pool:
        with superuser.transaction():
            superuser.execute("UPDATE job_type SET held_reason = 'Incident', held_by = 7 WHERE name = %s", [NAME])
            worker = pool.submit(repeat)
            while not superuser.execute(waits).fetchone()[0]:
                assert not worker.done()
        worker.result(timeout=20)
    held = superuser.execute("SELECT held_reason, held_until > now() FROM job_type WHERE name = %s", [NAME]).fetchone()
    assert held == ("Incident", True)


def test_the_command_prints_the_board_and_exits_with_1_on_a_no_go(
    system: System, monkeypatch: pytest.MonkeyPatch
) -> None:
    system.answer = happened("paid")
    output = io.StringIO()
    with pytest.raises(SystemExit, match="1"):
        call_command("readiness", stdout=output)
    assert f"NO-GO  {NAME}" in output.getvalue()
    assert "The reconciler lies" in output.getvalue()
    assert "fencewatch drill" in output.getvalue()

    output = io.StringIO()
    with pytest.raises(SystemExit, match="1"):
        call_command("readiness", NAME, json=True, stdout=output)
    (found,) = json.loads(output.getvalue())
    assert (found["job_type"], found["go"], len(found["controls"])) == (NAME, False, 9)


def test_the_command_answers_only_about_the_code_that_it_has_checked(system: System) -> None:
    add_job_type("retired.job")
    output = io.StringIO()
    with pytest.raises(SystemExit):
        call_command("readiness", json=True, stdout=output)
    assert [found["job_type"] for found in json.loads(output.getvalue())] == [NAME]
    with pytest.raises(CommandError, match=f"The code has {NAME}"):
        call_command("readiness", "retired.job")

    define(Target.A, name="billing.new")
    with pytest.raises(CommandError, match=r"billing\.new is not in the job_type table.*sync_job_types"):
        call_command("readiness")
    add_job_type("billing.new", fingerprint="of other code")
    with pytest.raises(CommandError, match=r"billing\.new differs"):
        call_command("readiness")


def test_people_are_told_that_a_check_has_stopped_work(stopped: System) -> None:
    (told,) = (trouble for trouble in problems_to_notify([], using="keeper") if trouble.job_type)
    assert told.title == f"A failed check has stopped {NAME}"
