"""The options of periodic jobs: which are refused, and what they do to a job type's fingerprint."""

import re
from datetime import date, timedelta
from typing import Any, Literal
from zoneinfo import ZoneInfo

import pytest
from django.test import override_settings

from fencewatch.workitems.errors import BadJobType
from fencewatch.workitems.jobs import JobType, Target
from tests.factories.deploys import release
from tests.factories.jobs import define
from tests.factories.periodic import NAME, nothing

DAILY: dict[str, Any] = {"cron": "0 6 * * *"}


def definition(**options: Any) -> JobType:
    return release(nothing, NAME, **options)[NAME]


@pytest.mark.parametrize(
    ("options", "said"),
    [
        *(({"cron": cron}, "wrong number of fields") for cron in ("", "@reboot", "0 6 * *", "0 0 6 * * * 2027")),
        ({"cron": "0 0 30 2 *"}, "bad day-of-month"),
        ({"cron": "*/0 * * * *"}, "bad minute"),
        ({"cron": "0 0 * * ²L"}, "cron must be a cron expression"),
        ({"cron": timedelta(hours=1)}, "cron must be a cron expression"),
        ({"cron": "0," * 100 + "0 * * * *"}, "at most 200 characters"),
        ({"cron": "*/30 2 25-31 3 */7", "timezone": "Europe/Berlin"}, "never fires in Europe/Berlin"),  # always skipped
        *((DAILY | {"timezone": zone}, "is unknown") for zone in ("", "Europe", "../UTC", "localtime", "a\0", 1)),
        (DAILY | {"cron_arguments": [30]}, "must be a dict of arguments by name"),
        (DAILY | {"cron_arguments": {"weeks": 1}}, "unexpected keyword argument 'weeks'"),
        (DAILY | {"cron_arguments": {"days": object()}}, "the argument days of billing.close_year (object)"),
        (DAILY | {"cron_arguments": {"days": "30"}}, "give days a value of type str, but it is annotated as int. "),
        *((DAILY | {"cron_tenants": tenants}, "cron_tenants must be") for tenants in ("acme", [], [""], [7], True)),
        (DAILY | {"hold_twins": timedelta(hours=1)}, "hold_twins would hold the runs"),
        *(({option: "all"}, f"{option} is for periodic") for option in ("timezone", "cron_arguments", "cron_tenants")),
    ],
)
def test_a_bad_option_is_refused(options: dict[str, Any], said: str) -> None:
    with pytest.raises(BadJobType, match=f"^{NAME}: .*{re.escape(said)}"):
        definition(**options)


@pytest.mark.usefixtures("own_job_types")
@pytest.mark.parametrize(("arguments", "rule"), [(None, "required"), ({"amount": 0}, "minimum")])
def test_the_arguments_must_fit_the_schema(arguments: Any, rule: str) -> None:
    with pytest.raises(BadJobType, match=f"cron_arguments do not fit the schema: the rule `{rule}`"):
        define(Target.E, **DAILY, cron_arguments=arguments)


@pytest.mark.parametrize(
    ("annotation", "right", "wrong"),
    [
        (int, 3, True),
        (float, 3, "3"),
        ("int | None", None, 1.5),
        (list[str], ("a",), "a"),
        (date, "2027-03-01", "March"),
        (date, date(2027, 3, 1), 20270301),
        *((unchecked, "a", ...) for unchecked in (Any, Literal["a"] | int, "NotImported")),
    ],
)
def test_an_argument_must_have_its_annotated_type(annotation: Any, right: Any, wrong: Any) -> None:
    def report(work: Any, value: Any) -> None:
        pass

    report.__annotations__["value"] = annotation
    assert release(report, NAME, **DAILY, cron_arguments={"value": right})[NAME].schedule is not None
    if wrong is not ...:
        with pytest.raises(BadJobType, match="cron_arguments give value a value of type"):
            release(report, NAME, **DAILY, cron_arguments={"value": wrong})


def test_the_fingerprint_follows_the_meaning_of_the_options() -> None:
    changes: list[dict[str, Any]] = [
        {},
        {"cron": None},
        {"cron": "0 7 * * *"},
        {"timezone": "Asia/Tokyo"},
        {"cron_arguments": {"days": 2}},
        *({"cron_tenants": tenants} for tenants in ("all", ["a"], ["b"])),
    ]
    assert len({definition(**DAILY | change).fingerprint for change in changes}) == len(changes)
    assert "schedule" not in definition().row
    spelt = definition(cron=" 0  6 * * *", timezone=ZoneInfo("Asia/Tokyo"), cron_tenants=["b", "a"])
    with override_settings(TIME_ZONE="Asia/Tokyo"):
        assert definition(**DAILY, cron_tenants=("a", "b")).fingerprint == spelt.fingerprint
