"""Other schedulers' spellings of cron expressions, and the warning about six fields."""

from datetime import UTC, datetime
from itertools import permutations

import pytest
from celery.schedules import crontab
from cronsim import CronSim

from fencewatch.workitems.errors import BadJobType
from fencewatch.workitems.features.periodic.periodic_jobs import Timer
from fencewatch.workitems.jobs import JobType
from fencewatch.workitems.jobs.registration.cron_spellings import translated
from tests.factories.deploys import release
from tests.factories.periodic import NAME, nothing


def definition(cron: str) -> JobType:
    return release(nothing, NAME, cron=cron)[NAME]


@pytest.mark.parametrize(
    ("written", "plain"),
    [
        ("@hourly", "0 * * * *"),
        *((written, "0 0 * * *") for written in ("@daily", "@midnight", " @DAILY ")),
        ("@weekly", "0 0 * * 0"),
        ("@monthly", "0 0 1 * *"),
        *((written, "0 0 1 1 *") for written in ("@yearly", "@annually")),
        ("0 22-2 * * SAT-SUN", "0 22-23,0-2 * * 6,0"),
        ("50-10/10 0 12,22-2/2 * * 7-2", "50,0,10 0 12,22,0,2 * * 0-2"),
        ("0 6 * April,sept-December monday#2,Thurs", "0 6 * APR,SEP-DEC MON#2,THU"),
        ("0 6 28-3 november-february friday-monday", "0 6 28-31,1-3 11-12,1-2 5-6,0-1"),
    ],
)
def test_a_spelling_is_the_same_job_type_as_its_plain_form(written: str, plain: str) -> None:
    assert definition(written).row["schedule"]["cron"] == plain
    assert definition(written).fingerprint == definition(plain).fingerprint


@pytest.mark.parametrize("cron", ["0 6 * may,Jul mon-fri", "00 6-6 LW * 0-7", "*/5 1-9/2 * L jan-MAR 5L,sun#1"])
def test_an_expression_that_cronsim_reads_is_stored_as_written(cron: str) -> None:
    assert definition(cron).row["schedule"]["cron"] == cron


@pytest.mark.parametrize(
    "cron",
    ["@every 5m", "0 24-2 * * *", "0 22-2/0 * * *", "0 6 3-0 * *", "0 6 * * 8-1", "0 6 * * monkey", "0 6 * monday *"],
)
def test_a_wrong_spelling_is_refused_as_it_was_written(cron: str) -> None:
    with pytest.raises(BadJobType) as refusal:
        definition(cron)
    assert f"{cron!r} is invalid" in str(refusal.value)


@pytest.mark.parametrize("step", ["", "/2", "/5"])
@pytest.mark.parametrize(
    ("place", "celerys", "cronsims", "values"),
    [
        (1, "hour", "hours", range(24)),
        (2, "day_of_month", "days", range(1, 32)),
        (3, "month_of_year", "months", ["january", "feb", "June", "9", "december"]),
        (4, "day_of_week", "weekdays", ["sunday", "mon", "tues", "3", "friday", "SAT"]),
    ],
)
def test_ranges_mean_what_they_mean_in_celery(
    place: int, celerys: str, cronsims: str, values: range, step: str
) -> None:
    for start, end in permutations(values, 2):
        fields = ["*"] * 5
        fields[place] = f"{start}-{end}{step}"
        ours = CronSim(translated(" ".join(fields)), datetime.now(UTC))
        assert getattr(ours, cronsims) == getattr(crontab(**{celerys: fields[place]}), celerys), fields


def test_a_worker_says_how_it_reads_six_fields(caplog: pytest.LogCaptureFixture) -> None:
    Timer(definition(cron) for cron in ("0 6 * * *", "* * * * * *", "0 6 * * * 0"))
    (record,) = caplog.records
    assert record.levelname == "WARNING"
    assert "second 0, minute 6, hour *, day of month *, month *, day of week 0" in record.message
    assert record.message.count("Sun ") == record.message.count(":06:00") == 3
