"""A general rule for finished work lengthens the defaults of the two states, and never shortens them."""

import pytest
from django.core.management import call_command

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems.features.retention.kept import kept
from fencewatch.workitems.states import State
from tests.factories.items import add_job_type, guard_off, make_item
from tests.factories.people import add_person
from tests.features.retention.rounds import age, found, pay, run_round

AGES = (20, 60, 150, 300, 500, 4000)


@pytest.fixture(autouse=True)
def job_type(tenants):
    add_job_type()


def set_work(options: str) -> None:
    call_command("retention", "set", "work", *options.split(), "--reason=tax law")


@pytest.mark.parametrize(
    ("commands", "succeeded", "failed"),
    [
        (["--days=3650"], 3650, 3650),
        (["--days=forever"], None, None),
        (["--days=200"], 200, 365),
        (["--days=30"], 90, 365),
        (["--days=3650", "--days=30"], 90, 365),
        (["--state=succeeded --days=3650"], 3650, 365),
        (["--state=succeeded --days=30", "--days=3650"], 30, 3650),
        (["--state=succeeded --days=90", "--days=3650"], 90, 3650),
        (["--days=3650", "--state=succeeded --days=90"], 90, 3650),
        (["--days=3650", "--job-type=test.job --days=30"], 30, 30),
        (["--job-type=test.other --days=3650"], 90, 365),
    ],
)
def test_finished_work_is_kept_as_long_as_was_set_and_as_the_page_says(tenants, superuser, commands, succeeded, failed):
    periods = {State.SUCCEEDED: succeeded, State.FAILED_TERMINAL: failed}
    for options in commands:
        set_work(options)
    for state in periods:
        for days in AGES:
            make_item(state, tenants[0], f"{state} {days}")
    with guard_off(superuser):
        superuser.execute(
            "UPDATE work_item SET updated_at = now() - split_part(operation_id, ' ', 2)::int * interval '1 day'"
        )
    run_round(superuser, times=2)
    assert {name for _, name in found(superuser, "items()", "operation_id")} == {
        f"{state} {days}" for state, period in periods.items() for days in AGES if period is None or days < period
    }
    with operator_context(add_person("olga", None).pk):
        (shown,) = (one for one in kept().job_types if one.name == "test.job")
    assert (shown.succeeded, shown.failed) == (succeeded, failed)


def test_a_general_rule_saves_an_item_whose_removal_has_begun(tenants, superuser):
    age(superuser, [pay(tenants[0], "op-1")], days=500)
    run_round(superuser)
    set_work("--days=3650")
    run_round(superuser, times=2)
    assert found(superuser, "items()", "operation_id") == {(tenants[0], "op-1")}


def test_the_command_names_only_the_rules_of_states_that_still_apply(capsys):
    set_work("--days=3650")
    assert capsys.readouterr().out == "done\n"
    set_work("--days=200")
    said = capsys.readouterr().out
    call_command("retention", "list")
    for text in (said, capsys.readouterr().out):
        assert ("failed_terminal" in text, "succeeded" in text) == (True, False)
