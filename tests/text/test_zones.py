"""Times that are typed in a zone, above all when its clocks change."""

from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

import pytest

from fencewatch.workitems.text.times import UnclearTime, as_typed, pasted_time, with_zone
from fencewatch.workitems.text.zones import clock_changes, zone_named


@pytest.mark.parametrize(
    ("typed", "zone", "in_utc"),
    [
        ("2026-07-01 14:30", "", "2026-07-01 14:30"),
        ("2026-07-01 14:30", "Europe/Berlin", "2026-07-01 12:30"),
        ("1 Jul 2026 2:30 pm", "Asia/Kathmandu", "2026-07-01 08:45"),
        ("2026-07-01T14:30Z", "Europe/Berlin", "2026-07-01 14:30"),
        ("2026-07-01 14:30 UTC", "Europe/Berlin", "2026-07-01 14:30"),
        ("2026-07-01T14:30 05:00", "Europe/Berlin", "2026-07-01 09:30"),
        ("2026-10-25 02:30 cest", "Europe/Berlin", "2026-10-25 00:30"),
        ("2026-10-25 02:30 CET", "Europe/Berlin", "2026-10-25 01:30"),
        ("2026-03-08", "America/Havana", "2026-03-08 05:00"),  # its midnight is skipped
        ("2026-11-01", "America/Havana", "2026-11-01 04:00"),  # its midnight comes twice
    ],
)
def test_a_time_is_read_in_the_zone_unless_it_has_its_own(typed: str, zone: str, in_utc: str) -> None:
    assert f"{pasted_time(with_zone(typed, zone)):%Y-%m-%d %H:%M%z}" == f"{in_utc}+0000"


@pytest.mark.parametrize(
    ("typed", "why"),
    [
        ("2026-03-29 02:30", "does not exist.*2026-03-29 03:30"),
        ("2026-10-25 02:30", "occurs twice.*02:30 CEST .*02:30 CET "),
        ("2026-07-01 14:30 PST", "CEST, not PST"),
    ],
)
def test_a_time_that_is_not_one_instant_is_refused(typed: str, why: str) -> None:
    with pytest.raises(UnclearTime, match=why):
        pasted_time(with_zone(typed, "Europe/Berlin"))


@pytest.mark.parametrize("typed", ["2026-07-01[Mars/Olympus]", "2026-07-01[../UTC]", "0001-01-01[Asia/Tokyo]", "[UTC]"])
def test_an_unknown_zone_or_a_year_out_of_range_is_refused(typed: str) -> None:
    with pytest.raises(ValueError, match=r"zone|range|isoformat"):
        pasted_time(typed)


@pytest.mark.parametrize("name", ["Europe/Berlin", "Europe/Dublin", "Europe/Moscow", "Australia/Lord_Howe"])
def test_a_shown_time_reads_back_as_the_same_instant(name: str) -> None:
    zone = ZoneInfo(name)
    changes = clock_changes(datetime(2014, 1, 1, tzinfo=UTC), datetime(2015, 1, 1, tzinfo=UTC), zone)
    times = [change.astimezone(UTC) + timedelta(minutes=15 * step) for change in changes for step in range(-6, 7)]
    assert times
    assert [pasted_time(with_zone(as_typed(at, zone), name)) for at in times] == times


def test_only_names_of_the_zone_database_are_zones() -> None:
    assert str(zone_named("europe/berlin")) == "Europe/Berlin"
    assert [zone_named(name) for name in ("", "Europe", "localtime", "tzdata.zi", "\0")] == [None] * 5
