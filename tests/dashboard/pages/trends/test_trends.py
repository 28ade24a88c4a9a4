"""The trends page: its charts, markers, table, links and empty states."""

import datetime
import html
import json
import re
from collections.abc import Callable
from typing import Any

import pytest

from fencewatch.workitems.queries.trends.trends import HOUR, MEASURES, PERIODS, Marker
from tests.factories.page_forms import text
from tests.factories.people import add_person, signed_in
from tests.factories.rollups import MINUTE, add_minute
from tests.factories.trends import rise

AT = datetime.datetime(2026, 3, 1, 0, 0, 20, tzinfo=datetime.UTC)


@pytest.fixture
def client(tenants: tuple[str, str]) -> Any:
    return signed_in(add_person("ada", tenants[0]))


@pytest.fixture
def record(monkeypatch: pytest.MonkeyPatch) -> Callable[..., None]:
    """Let the page read a rise that ends at `AT`."""

    def with_changes(**changes: Any) -> None:
        reads = "fencewatch.dashboard.pages.trends.views.trends"
        monkeypatch.setattr(reads, lambda _, period, **__: rise(period, AT, **changes))

    return with_changes


def drawn(page: Any) -> dict[str, Any]:
    found = re.findall(r'id="(\w+)" [^>]* data-chart="([^"]*)"', page.text)
    return {name: json.loads(html.unescape(data)) for name, data in found}


def links(page: Any, label: str) -> list[str]:
    return [html.unescape(url) for url in re.findall(rf'href="(/work/\?[^"]*)"[^>]*>{label}<', page.text)]


def test_each_measure_has_a_chart_with_its_gaps_and_limit(client: Any, record: Any) -> None:
    record()
    charts = drawn(client.get("/trends/?period=hour"))
    assert tuple(charts) == MEASURES
    assert charts["stalled"]["values"] == [0, 0, 0, None, *[0] * 46, *range(3, 31, 3)]
    limits = {name: chart["limit"] for name, chart in charts.items() if chart["limit"]}
    assert limits == {"unknown_age": 900, "quarantine_rate": 0.01, "takeover_rate": 0.05, "wait": 300}
    assert "uPlot" not in client.get("/work/").text


def test_a_user_sees_only_the_figures_of_their_tenants(client: Any, tenants: tuple[str, str], superuser: Any) -> None:
    (at,) = superuser.execute("SELECT now() - interval '10 minutes'").fetchone()
    add_minute(superuser, at, tenants[0], stalled=3)
    add_minute(superuser, at, tenants[1], "other.job", stalled=40)
    (south,) = superuser.execute("SELECT tenant_digest FROM tenant WHERE tenant_id = %s", [tenants[1]]).fetchone()

    everybody = signed_in(add_person("root", None))

    def peak(of: Any, query: str = "") -> float:
        values = drawn(of.get(f"/trends/?{query}")).get("stalled", {}).get("values", [])
        return max(filter(None, values), default=0)

    for query, own, all_tenants in (("", 3, 43), ("type=other.job", 0, 40), (f"tenant={south.hex()}", 0, 40)):
        assert (peak(client, query), peak(everybody, query)) == (own, all_tenants), query
    assert peak(signed_in(add_person("sam"))) == 0


@pytest.mark.parametrize("period", PERIODS)
def test_a_chart_is_headed_by_the_last_sample_and_not_by_a_peak(
    period: str, client: Any, tenants: Any, superuser: Any
) -> None:
    (at,) = superuser.execute("SELECT date_bin('15 min', now() - interval '20 min', 'epoch')").fetchone()
    add_minute(superuser, at, tenants[0], stalled=108, backlog=50, claims=30, takeovers=4, finished=30)
    add_minute(superuser, at + MINUTE, tenants[0], stalled=8, unknown_age=90, claims=10, finished=10)
    page = client.get(f"/trends/?period={period}")
    heads = re.findall(r"data-current>(.*?)<strong>([^<]*)", page.text)
    assert [value for _, value in heads] == ["8", "1 min", "–", "10 %", "20", "0", "–"]
    assert f"{at + 2 * MINUTE:%H:%M} UTC" in heads[0][0]
    assert "last hour" in heads[3][0]
    assert max(filter(None, drawn(page)["stalled"]["values"])) >= 108


def test_the_axis_and_the_table_follow_the_viewers_clocks(client: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    change = datetime.datetime(2026, 10, 25, 1, tzinfo=datetime.UTC)
    reads = "fencewatch.dashboard.pages.trends.views.trends"
    monkeypatch.setattr(reads, lambda _, period, **__: rise(period, change + 200 * MINUTE))
    client.post("/account/", {"time_zone": "Europe/Berlin"})
    axis = json.loads(html.unescape(re.findall('data-axis="([^"]*)"', client.get("/trends/").text)[0]))
    assert [tuple(zone.values()) for zone in axis["zones"]] == [
        (axis["since"], 7200, "CEST"),
        (change.timestamp(), 3600, "CET"),
    ]
    table = client.get("/trends/?show=table")
    assert links(table, "25 Oct 02:30 CEST") == ["/work/?since=2026-10-25T00:30Z&until=2026-10-25T00:45Z"]
    assert links(table, "25 Oct 02:30 CET") == ["/work/?since=2026-10-25T01:30Z&until=2026-10-25T01:45Z"]


def test_a_marker_leads_to_the_items_after_it(client: Any, record: Any) -> None:
    record()
    page = client.get("/trends/?period=hour&type=a%26b")
    assert (
        links(page, "Items of the hour after")[0] == "/work/?since=2026-02-28T23:50Z&until=2026-03-01T00:50Z&type=a%26b"
    )
    assert links(page, "Items until an hour after") == [
        "/work/?since=2026-02-28T23:10Z&until=2026-03-01T00:15Z&type=test.job"
    ]


def test_a_release_stays_text(client: Any, record: Any) -> None:
    record(markers=(Marker(kind="release", at=HOUR.starts(AT)[5], release='"><b>'),))
    for address in ("/trends/", "/trends/?show=table"):
        page = client.get(address).text
        assert "Release &quot;&gt;&lt;b&gt;" in page
        assert 'Release "' not in page
        assert '"><b><' not in page


def test_the_table_has_every_step_and_links_each_figure(client: Any, record: Any) -> None:
    record()
    page = client.get("/trends/?period=hour&show=table")
    assert page.text.count('<th scope="row"') == 60
    assert "28 Feb 23:03 UTC – – – – – – –" in text(page)
    assert links(page, "28 Feb 23:59 UTC") == ["/work/?since=2026-02-28T23:59Z&until=2026-03-01T00:00Z"]
    assert links(page, "10 min") == ["/work/?since=2026-02-28T23:49Z&until=2026-03-01T00:00Z&event=park"]
    lowest_first = client.get("/trends/?period=hour&show=table&sort=backlog").text
    assert re.findall(r"data-row>(28 Feb [^<]*)", lowest_first)[0] == "28 Feb 23:03 UTC"


@pytest.mark.parametrize(
    "query",
    ["period=year", "tenant=x", "type=%00", "type=a&type=b", "show=x", "sort=wait", "show=table&sort=x", "worker=x"],
)
def test_a_filter_that_cannot_be_applied_is_refused(query: str, client: Any) -> None:
    assert client.get(f"/trends/?{query}").status_code == 400


def test_a_page_without_current_figures_says_the_next_step(client: Any, record: Any) -> None:
    assert "Nothing is recorded yet Start fencewatch keeper" in text(client.get("/trends/"))
    record(recorded_until=AT - datetime.timedelta(minutes=9))
    assert re.search(
        "Nothing was recorded since 28 Feb 23:51 UTC .* Start fencewatch keeper", text(client.get("/trends/"))
    )
    foreign = client.get(f"/trends/?tenant={'0' * 64}")
    assert "no access to this tenant. Ask an administrator" in text(foreign)
    assert drawn(foreign) == {}
