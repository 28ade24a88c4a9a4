"""Under random rules, legal holds, renames and ages, the keeper deletes exactly what the page and the command announce."""

import io
import itertools
import random
import re
from collections import Counter
from math import inf

import pytest
from django.core.management import CommandError, call_command
from django.utils.html import strip_tags

from fencewatch.workitems.db.statements import execute
from fencewatch.workitems.features.retention import erasures, tasks
from tests.factories.items import add_job_type, guard_off
from tests.factories.people import signed_in
from tests.features.retention.deciding import decide
from tests.features.retention.rounds import run_round

TYPES = ("test.job", "test.other", "test.third")
STATES = {"succeeded": "succeeded", "failed_terminal": "failed", "unknown": "unresolved"}
KINDS = {"work": "finished work", "payload": "payloads of finished work", "history": "history of finished work"}
DAYS = (10, 50, 200, 1000, 3650, inf)
ITEM = """
WITH item AS (
    INSERT INTO work_item (tenant_id, operation_id, payload_hash, payload_ref, state, closed, job_type, updated_at,
                           op_digest, tenant_digest, digest_key_version)
    SELECT tenant_id, %(name)s, '1', %(name)s, %(state)s, %(state)s = 'unknown', %(type)s,
           now() - %(age)s * interval '24 hours', sha256(%(name)s::text::bytea), tenant_digest, 1
      FROM tenant WHERE tenant_id = %(tenant)s RETURNING *),
key AS (INSERT INTO item_key (op_digest, tenant_digest, tenant_id, operation_id)
        SELECT op_digest, tenant_digest, tenant_id, operation_id FROM item ON CONFLICT DO NOTHING),
body AS (INSERT INTO payload (tenant_id, payload_ref, body, stored_at)
         SELECT tenant_id, payload_ref, '', updated_at - interval '2 days' FROM item),
event AS (INSERT INTO work_event (item_id, tenant_digest, verb, state_after, fence, attempts, worker, job_type, part)
          SELECT item_id, tenant_digest, 'complete', state, 0, 0, operation_id, job_type, 0 FROM item)
SELECT tenant_digest, op_digest FROM item
"""
LEFT = """
SELECT 'work', operation_id FROM work_item UNION SELECT 'payload', payload_ref FROM payload
 UNION SELECT 'history', worker FROM work_event WHERE verb = 'complete'
"""
TIMES = {
    "work_item": "updated_at",
    "tombstone": "ended_at",
    "former_period": "ends_at",
    "legal_hold": "ends_at",
    "retention_round": "payloads_gone_to",
}


class World:
    """The installation, and beside it what the manual says of it."""

    def __init__(self, seed, olga, tenants, superuser):
        self.draw, self.olga, self.superuser, self.client = random.Random(seed), olga, superuser, signed_in(olga)
        self.today, self.rules, self.holds, self.items, self.former = 0, {}, {}, {}, []
        self.names = {name: {name} for name in TYPES}
        with guard_off(superuser):
            for number in range(150):
                item = {
                    "name": f"op-{number}",
                    "tenant": self.draw.choice(tenants),
                    "type": self.draw.choice(TYPES),
                    "state": self.draw.choice(list(STATES)),
                    "age": self.draw.choice((10, 50, 90, 200, 365, 1000, 3650)) - self.draw.randrange(10) - 0.5,
                }
                self.items[item["name"]] = item | {"digests": superuser.execute(ITEM, item).fetchone()}
        self.left = set(itertools.product(KINDS, self.items))

    def by_manual(self):
        def chosen(kind, name, state):
            for names, of_state in itertools.product((self.names[name], {""}), (state, "")):
                if found := [self.rules[key] for one in names if (key := (kind, one, of_state)) in self.rules]:
                    return max(found)
            return 0

        periods = {}
        for name, state in itertools.product(TYPES, STATES):
            work, payload, history = (chosen(kind, name, state.replace("unknown", "failed_terminal")) for kind in KINDS)
            item = max(work or (90 if state == "succeeded" else 365), payload)
            history = history if history and state == "succeeded" else max(history or 365, item)
            periods |= {
                (kind, name, state): days for kind, days in zip(KINDS, (item, payload or item, history), strict=True)
            }
        return periods

    def on_page(self):
        body, periods = self.client.get("/data/").text, {}
        for row in re.findall(r"(?s)<tr.*?</tr>", body):
            name, *cells = (strip_tags(cell).strip() for cell in re.findall(r"(?s)<t[dh]\b.*?</t[dh]>", row))
            if name in TYPES:
                for kind, cell in zip(KINDS, (f"{cells[0]}, failed {cells[1]}", *cells[2:4]), strict=True):
                    days = None
                    for state, word in STATES.items():
                        if said := re.search(rf"{word} (?:for ever|([\d,]+) days)", f"succeeded {cell}"):
                            days = int(said[1].replace(",", "")) if said[1] else inf
                        periods[kind, name, state] = days
        assert ("Periods that become shorter" in body) or periods == self.by_manual()
        return periods

    def change_rule(self):
        """Set or drop a rule, and return what the command says."""
        draw = self.draw
        kind, name, state = draw.choice([*KINDS, "work"]), draw.choice(["", *TYPES]), draw.choice(["", "", *STATES][:4])
        days = draw.choice(DAYS)
        if is_drop := bool(self.rules) and draw.random() < 0.25:
            kind, name, state = draw.choice(sorted(self.rules))
        words = ["drop", kind] if is_drop else ["set", kind, f"--days={'forever' if days == inf else days}"]
        words += [f"--job-type={name}", "--reason=policy", *[f"--state={state}"] * bool(state)]
        try:
            call_command("retention", *words, stdout=(said := io.StringIO()))
        except CommandError as error:
            if "would have no effect" not in str(error):
                raise
            return ""
        for one in self.names.get(name, {""}):
            self.rules[kind, one, state] = days
            if is_drop:
                del self.rules[kind, one, state]
        return said.getvalue()

    def rename(self):
        new, old = self.draw.sample(TYPES, 2)
        execute("SELECT fencewatch.remember_job(%s, ARRAY[%s], '{}')", [new, old], using="owner")
        family = self.names[new] | self.names[old]
        self.names |= dict.fromkeys(family, family)

    def hold(self):
        present = sorted(name for kind, name in self.left if kind == "work")
        lifted = [subject for subject, end in self.holds.items() if self.today < end < inf]
        if present:
            tenant, item = self.items[self.draw.choice(present)]["digests"]
            subject = self.draw.choice([(tenant, item), (tenant, item), (tenant, None), *lifted])
            decide(self.olga, erasures.place_hold, *subject)
            self.holds[subject] = inf

    def lift(self):
        found = self.superuser.execute(
            "SELECT hold_id, tenant_digest, op_digest FROM legal_hold WHERE ends_at IS NULL ORDER BY 1"
        )
        for number, *subject in found.fetchmany(1):
            decide(self.olga, erasures.lift_hold, number)
            self.holds[tuple(subject)] = self.today + 3

    def keeper_runs(self, *, after_days):
        """Check what the keeper leaves, and return what it has deleted."""
        self.today += after_days
        with guard_off(self.superuser):
            for table, column in TIMES.items():
                self.superuser.execute(f"UPDATE {table} SET {column} = {column} - interval '{24 * after_days} hours'")
        shown = self.on_page()
        recent = [self.by_manual(), *(periods for day, periods in self.former if day + 3 > self.today)]
        assert shown == {of: max(periods[of] for periods in recent) for of in recent[0]}
        tasks.forget()
        run_round(self.superuser, times=2)
        tasks.forget()
        before, self.left = self.left, set(self.superuser.execute(LEFT))
        assert self.left == {datum for datum in before if self.stays(*datum, shown)}
        return before - self.left

    def stays(self, kind, name, periods):
        item = self.items[name]
        is_held = any(self.holds.get(one, 0) > self.today for one in (item["digests"], (item["digests"][0], None)))
        return is_held or item["age"] + self.today < periods[self.class_of(kind, name)]

    def class_of(self, kind, name):
        return kind, self.items[name]["type"], self.items[name]["state"]


@pytest.mark.parametrize("seed", [0, 1, 2, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(3, 40))])
def test_what_remains_is_what_was_announced(seed, olga, tenants, superuser):
    for name in TYPES[1:]:
        add_job_type(name)
    world = World(seed, olga, tenants, superuser)
    for _ in range(10):
        world.former.append((world.today, world.by_manual()))
        world.draw.choice([*[world.change_rule] * 5, world.rename, world.hold, world.hold, world.lift, world.lift])()
        world.keeper_runs(after_days=world.draw.choice((0, 0, 1, 2)))
    world.keeper_runs(after_days=3)
    for _ in range(4):  # with nothing else under way, the command's numbers are exact
        before = world.by_manual()
        said = world.change_rule()
        announced = Counter()
        for kind, title in KINDS.items():
            announced[kind] = sum(
                map(int, re.findall(rf"(?m)^  {title}.*\n    (?:Up to )?(\d+) will be deleted then", said))
            )
        shortened = {of for of, days in world.by_manual().items() if days < before[of]}
        gone = world.keeper_runs(after_days=3)
        assert Counter(kind for kind, name in gone if world.class_of(kind, name) in shortened) == announced, said
