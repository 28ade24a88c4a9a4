"""The work list of an attached table."""

import re

from tests.features.mirror.team import Team


def targets(page: str) -> list[str]:
    return re.findall(r'<option value="([^"]+)"', page.partition('id="id_target"')[2].partition("</select>")[0])


def test_it_offers_only_the_filters_that_the_table_has_and_old_links_work(team: Team, attach) -> None:
    team.add("unknown")
    team.run("ALTER TABLE work_item DROP attempts, DROP max_attempts")
    client = attach().ada
    page = client.get("/work/").text
    assert targets(page) == list("ABCDE")
    assert {"type", "worker", "event", "attempts"} & set(re.findall(r'id="id_(\w+)"', page)) == {"type", "worker"}
    assert not re.search("(?i)celery|pending|paus|priorit", page.partition("<main")[2].partition("</main>")[0])
    old = client.get("/work/?target=F&attempts=1").text
    assert ("Nothing matches" in old, "F" in targets(old), 'id="id_attempts"' in old) == (True, True, True)
