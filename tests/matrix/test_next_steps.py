"""In seeded random states of both kinds of table, item, list and cause show one next step, and the database takes it."""

import html
import random
import re
from collections import Counter
from urllib.parse import urlencode

import pytest

from fencewatch.workitems import protocol
from fencewatch.workitems.db.tenancy import add_membership
from fencewatch.workitems.queries.work.next_step import WAITS
from fencewatch.workitems.states import QuarantineReason
from fencewatch.workitems.verbs import ITEM_VERBS
from tests.factories import reconciles
from tests.factories.actions import WHY, age_answers, age_items, answer_check, form_values
from tests.factories.items import add_job_type, enqueue, guard_off
from tests.factories.page_forms import text
from tests.factories.pauses import pause
from tests.factories.people import add_person, digest_of, signed_in
from tests.features.mirror.conftest import attach, source_at, team, their_database  # noqa: F401
from tests.features.mirror.queues import MAILS

SEEDS = (1, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(2, 13)))
VERDICTS = ("happened", "did_not_happen", "did_not_happen", "did_not_happen", "cannot_tell")
FORM = r'<form method="post" action="([^"]*)"(.*?)</form>'
FIELD = r'<input type="(?:hidden|checkbox)" name="(\w+)" value="([^"]*)"'
_UNRESOLVED = """
SELECT w.state, w.state IN ('queued', 'claimed', 'unknown', 'quarantined', 'failed_terminal') AND NOT w.closed
       OR EXISTS (SELECT FROM double_effect d WHERE d.op_digest = w.op_digest AND d.closed_at IS NULL)
       OR EXISTS (SELECT FROM mirrored_row m WHERE m.item_id = w.item_id AND m.alarm IS NOT NULL)
       OR EXISTS (SELECT FROM second_person_request r WHERE r.item_id = w.item_id AND r.ended_at IS NULL)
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
            assert len(steps) == is_unresolved, (job_type, steps)
            self.seen.update(steps)
            assert page.count("next-action") == sum(step not in WAITS for step in steps), (job_type, steps)
            if state != "gone":  # which no list has
                (row,) = re.findall(rf'<tr id="w-{digest[:20]}"[^>]*>', listed)
                assert re.findall(r'data-step="(\w+)"', row) == steps, job_type
            for url in {one for one in map(html.unescape, causes) if f"{urlencode({'type': job_type})}&" in f"{one}&"}:
                assert set(re.findall(r'data-step="(\w+)"', self.ada.get(url).text)) == set(steps), url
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
        assert answer.status_code == 303, (step, text(answer))
        self.taken[step] += 1

    def send(self, client, form, verb="agree"):
        given = {**form_values(verb), "reason": WHY, "verdict": self.chance.choice(VERDICTS)}
        return client.post(html.unescape(form[1]), given | dict(re.findall(FIELD, form[2])))


def a_job_type(name, chance):
    target = chance.choice("ABCCDDE")
    attempts = 1 if target == "D" else chance.choice((1, 2))
    return add_job_type(
        name,
        target=target,
        max_attempts=attempts,
        ceiling=attempts + chance.choice((0, 3, 3)),
        settle_seconds=chance.choice((0, 0, 600)),
        redrive_failed=chance.random() < 0.5,
        second_person=chance.choice(([], [], ["redrive", "approve"])) if target != "D" else ["redrive"],
    )


def work(job_type, lost, chance):
    """Do what workers, reconcilers and checkers may do next. `lost` has the claims of frozen workers."""
    if (run := reconciles.take(job_type=job_type)) is not None:
        verdict = chance.choice(VERDICTS)
        reconciles.land(run, verdict, "paid" if verdict == "happened" else None)
    if job_type in lost and chance.random() < 0.3:
        protocol.note_rejected(
            lost.pop(job_type), tried=chance.choice(("complete", "fail", "park")), outcome_code="late"
        )
    for claim in protocol.claim(job_type=job_type, worker="host/1/aaaa", alone=True):
        ends = chance.choice(("freeze", "freeze", "park", "park", "quarantine", "release", "fail", "complete"))
        if ends == "quarantine":
            protocol.quarantine(claim, reason=QuarantineReason.UNPARSEABLE)
        elif ends == "release":
            protocol.release(claim)
        else:
            protocol.begin(claim)
            if ends == "freeze":
                lost[job_type] = claim
            else:
                getattr(protocol, ends)(claim, outcome_code="code")


@pytest.mark.parametrize("seed", SEEDS)
def test_our_own_table(seed, tenants, superuser):
    chance, tenant, lost = random.Random(seed), tenants[0], {}
    ada, ben = (add_person(name, tenant) for name in ("ada", "ben"))
    for person in (ada, ben):
        add_membership(user_id=person.pk, tenant_id=tenant, role="approver")
    operators, items = Operators(signed_in(ada), signed_in(ben), superuser, chance), {}
    for number in range(14):
        enqueue(tenant, f"op-{number}", job_type=a_job_type(f"job.n{number}", chance))
        items[f"job.n{number}"] = digest_of(tenant, f"op-{number}")
    for _ in range(5):
        for job_type in items:
            if chance.random() < 0.85:
                work(job_type, lost, chance)
        checks = "SELECT job_type FROM payload_check WHERE ended_at IS NULL AND expires_at > now()"
        for (job_type,) in superuser.execute(checks).fetchall():
            answer_check(job_type=job_type, reason=chance.choice((None, None, "unparseable")))
        with guard_off(superuser):
            superuser.execute(
                "UPDATE work_item SET lease_expires_at = now() - interval '9 min' WHERE state = 'claimed'"
            )
            due = chance.choice(("-1 s", "-1 s", "1 hour"))  # and not a backoff that ends between two pages
            superuser.execute("UPDATE work_item SET available_at = now() + %s::interval WHERE state = 'queued'", [due])
        if chance.random() < 0.4:
            protocol.sweep()
        if chance.random() < 0.4:
            age_items(superuser, seconds=3600)
            age_answers(superuser, seconds=chance.choice((0, 3600)))
        pause(ada, tenant, chance.choice(list(items)))
        operators.look_and_act(items)
    print(operators.seen, operators.taken, operators.in_causes)
    assert len(operators.taken) >= 4, operators.taken
    assert len(operators.seen) > len(operators.taken)
    assert operators.in_causes >= 10


CHANGES = (
    "status = 'queued', locked_at = NULL",
    "status = 'running', attempts = attempts + 1, locked_by = 'w', locked_at = now()",
    *["status = 'running', attempts = attempts + 1, locked_by = 'w', locked_at = now() - interval '3 hours'"] * 2,
    *["status = 'failed', attempts = attempts + 1, locked_at = NULL, last_error = 'Timeout'"] * 3,
    "status = 'failed', attempts = attempts + 1, locked_at = NULL, last_error = 'Invalid address'",
    "status = 'done'",
)
TARGETS = ("checks the fence", "safe to repeat", "unprotected", None)


@pytest.mark.parametrize("seed", SEEDS)
def test_an_attached_table(seed, team, attach):  # noqa: F811
    chance = random.Random(seed)
    lacks = ("", "", "requeue", "park")[seed % 4]
    profile = re.sub(rf"^{lacks} = .*\n", "", MAILS.reading('fence = "attempts"'), flags=re.MULTILINE)
    rows = "TRUNCATE mails; INSERT INTO mails (id, type, status) SELECT n, 'n' || n, 'queued' FROM generate_series(1, 12) n"
    attached = MAILS.attached(team, attach, rows, profile=profile)
    targets = {f"n{number}": chance.choice(TARGETS) for number in range(1, 13)}
    attached.declare("".join(f'[job_types.{name}]\ntarget = "{to}"\n' for name, to in targets.items() if to))
    operators = Operators(attached.ada, attached.ben, attached.ours, chance)
    for turn in range(5):
        for number in range(1, 13):
            if turn and chance.random() < 0.03:
                team.run(f"DELETE FROM mails WHERE id = {number}")
            else:
                whose = "true" if chance.random() < 0.1 else "status = 'queued'"
                team.run(f"UPDATE mails SET {chance.choice(CHANGES)} WHERE id = {number} AND {whose}")
        attached.scan()
        if chance.random() < 0.7:
            attached.let_settle()
        operators.look_and_act({f"n{number}": attached.digest(number).hex() for number in sorted(attached.items())})
    print(operators.seen, operators.taken, operators.in_causes)
    assert len(operators.taken) >= 3, operators.taken
    assert len(operators.seen) > len(operators.taken)
    assert operators.in_causes >= 10
