"""Users who compare the next steps of item, list and cause, and take them by the pages' own forms."""

import html
import re
from collections import Counter
from urllib.parse import urlencode

import pytest

from fencewatch.workitems.queries.work.next_step import WAITS
from fencewatch.workitems.verbs import ITEM_VERBS
from tests.factories.actions import WHY, form_values
from tests.factories.page_forms import text

SEEDS = (1, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(2, 13)))
VERDICTS = ("happened", "did_not_happen", "did_not_happen", "did_not_happen", "cannot_tell")
FORM = r'<form method="post" action="([^"]*)"(.*?)</form>'
FIELD = r'<input type="(?:hidden|checkbox)" name="(\w+)" value="([^"]*)"'
_UNRESOLVED = """
SELECT w.state, w.state IN ('queued', 'claimed', 'unknown', 'quarantined', 'failed_terminal') AND NOT w.closed
       OR EXISTS (SELECT FROM double_effect d WHERE d.op_digest = w.op_digest AND d.closed_at IS NULL)
       OR EXISTS (SELECT FROM mirrored_row m WHERE m.item_id = w.item_id AND m.alarm IS NOT NULL)
       OR EXISTS (SELECT FROM second_person_request r
                   WHERE r.item_id = w.item_id AND r.ended_at IS NULL AND (r.state, r.fence) = (w.state, w.fence))
  FROM work_item w WHERE w.op_digest = %s
"""


class Operators:
    """Two users who may do everything. Each item has a job type of its own, so that its cause has no other item."""

    def __init__(self, ada, ben, superuser, chance):
        self.ada, self.ben, self.superuser, self.chance = ada, ben, superuser, chance
        self.seen, self.taken, self.in_causes = Counter(), Counter(), 0

    def look_and_act(self, items):
        """Compare the pages of these digests by job type, then take most steps, and now and then another action."""
        listed = self.ada.get("/work/?since=2001-01-01").text
        causes = re.findall(r'href="(/causes/\?[^"#]*)"', self.ada.get("/").text)
        pages = {}
        for job_type, digest in items.items():
            page = pages[digest] = self.ada.get(f"/work/{digest}/").text
            steps = re.findall(r'data-step="(\w+)"', page)
            ((state, is_unresolved),) = self.superuser.execute(_UNRESOLVED, [bytes.fromhex(digest)])
            assert len(steps) == is_unresolved, (job_type, state, steps)
            self.seen.update(steps)
            assert page.count("next-action") == sum(step not in WAITS for step in steps), (job_type, steps)
            if state != "gone":  # which no list has
                (row,) = re.findall(rf'<tr id="w-{digest[:20]}"[^>]*>', listed)
                assert re.findall(r'data-step="(\w+)"', row) == steps, job_type
            for url in {one for one in map(html.unescape, causes) if f"{urlencode({'type': job_type})}&" in f"{one}&"}:
                cause = self.ada.get(url).text
                if digest in cause and "for its only item" in cause:  # and not its replacement
                    assert set(re.findall(r'data-step="(\w+)"', cause)) == set(steps), url
                    self.in_causes += 1
        for digest, page in pages.items():
            self.act(digest, page)

    def act(self, digest, page):
        step, luck = next(iter(re.findall(r'data-step="(\w+)"', page)), ""), self.chance.random()
        others = [verb for verb in ITEM_VERBS if f'id="act-{verb}"' in page and verb not in (step, "reveal", "replace")]
        if step == "second_approver" and luck < 0.8:
            (card,) = re.findall(r'href="/requests/#r-([^"]*)"', page)
            agree = f'id="r-{card}".*?action="([^"]*/agree/)"(.*?)</form>'
            self.send(self.ben, re.search(agree, self.ben.get("/requests/").text, re.DOTALL))
        elif step == "acknowledge":
            alarms = self.ada.get(f"/alarms/?item={digest}").text
            self.take(step, re.search(FORM, alarms[alarms.index("<main") :], re.DOTALL), "acknowledge")
        elif step and step not in WAITS and luck < 0.85:
            self.take(step, re.search(f'id="act-{step}".*?{FORM}', page, re.DOTALL), step)
        elif others and luck > 0.85:
            verb = self.chance.choice(others)
            self.send(self.ada, re.search(f'id="act-{verb}".*?{FORM}', page, re.DOTALL), verb)

    def take(self, step, form, verb):
        answer = self.send(self.ada, form, verb)
        assert answer.status_code == 303, (step, text(answer).partition("What is known")[0][-700:])
        self.taken[step] += 1

    def send(self, client, form, verb="agree"):
        given = {**form_values(verb), "reason": WHY, "verdict": self.chance.choice(VERDICTS)}
        return client.post(html.unescape(form[1]), given | dict(re.findall(FIELD, form[2])))
