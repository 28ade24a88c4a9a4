"""The work list of an attached table."""

import re

from fencewatch.workitems.mirror.scanning.limits import LIMITS
from tests.factories.work_list import counts_on
from tests.mirror.team import Team


def targets(page: str) -> list[str]:
    return re.findall(r'<option value="([^"]+)"', page.partition('id="id_target"')[2].partition("</select>")[0])


def test_the_work_list_offers_only_the_tables_filters_but_old_links_work(team: Team, attach) -> None:
    team.add("unknown")
    team.run("ALTER TABLE work_item DROP attempts, DROP max_attempts")
    client = attach().ada
    page = client.get("/work/").text
    assert targets(page) == [], "all its job types have the same target"
    assert {"type", "worker", "event", "attempts"} & set(re.findall(r'id="id_(\w+)"', page)) == {"type", "worker"}
    assert not re.search("(?i)celery|pending|paus|priorit", page[page.index('id="work"') : page.index("</main>")])
    old = client.get("/work/?target=F&attempts=1").text
    assert ("Nothing matches" in old, "F" in targets(old), 'id="id_attempts"' in old) == (True, True, True)


def test_a_count_says_that_the_table_has_more_rows_than_are_listed(team: Team, attach) -> None:
    for state in ("queued", "unknown"):
        team.add(state, 3)
    counts = counts_on(attach(limits=dict.fromkeys(LIMITS, 2)).ada.get("/work/").text)
    assert counts.items() >= {"queued": "2+", "unknown": "3", "claimed": "0"}.items()


def test_no_state_is_called_empty_before_the_first_scan(team: Team, attach) -> None:
    team.add("unknown")
    page = attach(scans=False).ada.get("/work/").text
    assert ('id="chip-unknown"' in page, counts_on(page)) == (True, {})
