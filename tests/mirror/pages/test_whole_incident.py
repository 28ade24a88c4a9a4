"""For random tables, the overview's causes equal what SQL counts, and one tenant's rows change nothing for another."""

import datetime
import random
import re
from typing import Any

import pytest

from fencewatch.workitems.mirror.scanning import reader
from tests.factories.volatile import VOLATILE
from tests.fixtures.attach_folder import words
from tests.mirror.shop import REFUSED, SHOP, TIMEOUT, add, causes
from tests.mirror.team import Team

KINDS = {REFUSED: "connection refused", TIMEOUT: "timeout", "HTTP 502": "HTTP 502", None: "no error on record"}
TRUTH = """
SELECT state, type, CASE WHEN state <> 'stalled' THEN error END, count(*),
       min(CASE state WHEN 'stalled' THEN changed_at + interval '20 minutes' ELSE changed_at END)
  FROM jobs, LATERAL (SELECT CASE WHEN status = 'failed' AND changed_at > now() - interval '7 days' THEN 'unknown'
                                  WHEN status = 'waits' AND attempts > 0 THEN 'retrying'
                                  WHEN status = 'runs' AND changed_at < now() - interval '20 minutes' THEN 'stalled'
                             END) s (state)
 WHERE state IS NOT NULL AND payload::text LIKE %s AND payload::text NOT LIKE '%%ud83d%%'
 GROUP BY 1, 2, 3
"""
PAGES = ("/", "/unlisted/", "/alarms/", "/work/?retrying=yes", "/work/?dead=yes", "/work/?state=queued")


def fill(team: Team, shop: str, dice: random.Random) -> None:
    for _ in range(25):
        status = dice.choice(["failed", "failed", "waits", "waits", "runs", "done"])
        add(
            team,
            status,
            dice.randint(1, 30),
            of=dice.choice(["email", "charge", "webhook"]),
            shop=shop,
            attempts=dice.choice([0, 1, 2, 9]) if status == "waits" else 1,
            error=dice.choice(list(KINDS)),
            ago=dice.choice(["2 minutes", "40 minutes", "2 days", *(["9 days"] if status == "failed" else [])]),
            due_in=dice.choice(["1 hour", "-1 hour"]),
        )
    team.run(f"UPDATE jobs SET is_blocked = id % 3 = 0 WHERE payload::text LIKE '%{shop}%'")


def by_sql(team: Team, shop: str) -> dict[tuple[str, str, str], tuple[int, Any]]:
    return {
        (state, job_type, "" if state == "stalled" else KINDS[error]): (rows, pytest.approx(first.timestamp(), abs=0.5))
        for state, job_type, error, rows, first in team.superuser.execute(TRUTH, [f"%{shop}%"])
    }


def by_api(user: Any) -> dict[tuple[str, str, str], tuple[int, float]]:
    return {
        (state, job_type, "" if state == "stalled" else summary): (
            one["count"],
            datetime.datetime.fromisoformat(one["since"]).timestamp(),
        )
        for (state, job_type, summary), one in causes(user).items()
    }


@pytest.mark.parametrize("seed", [1, 2, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(3, 24))])
def test_each_cause_has_the_count_and_first_time_of_sql_whatever_another_tenant_has(
    team: Team, attach, monkeypatch, seed: int
) -> None:
    monkeypatch.setattr(reader, "MANY", 10 if seed % 2 else reader.MANY)
    dice = random.Random(seed)
    SHOP.create(team)
    fill(team, "north", dice)
    attached = attach(profile=SHOP.profile)
    attached.declare("\n".join(f"[job_types.{name}]" for name in ("email", "charge", "webhook")))
    nora = attached.person("nora", "north")

    def pages() -> list[str]:
        attached.scan()
        answers = [nora.get(path) for path in PAGES]
        for answer in answers:
            answer.content = VOLATILE.sub("", answer.text)
        return [re.sub(r"\d+ (s|min|h)\b", "", words(answer)) for answer in answers]

    alone = pages()
    assert by_api(attached.people["nora"]) == by_sql(team, "north")

    fill(team, "south", dice)
    add(team, "failed", payload=r'{"shop": "south", "text": "\ud83d"}')
    assert pages() == alone
    assert attached.ada
    attached.person("sue", "south")
    for name, shop in (("nora", "north"), ("sue", "south"), ("ada", "th")):
        assert by_api(attached.people[name]) == by_sql(team, shop), name
