"""Eleven hosts fail in turn, under load. `make hosts` runs this; docs/scale/many-hosts.md has its table."""

import json
import os
import re
import time
from collections import Counter, defaultdict
from pathlib import Path

import pytest

from tests.hosts.accounts import Entry, Unexplained, account
from tests.hosts.faults import FAULTS, HEAD, Fault, Load, under_load
from tests.hosts.installation import BROKERS, PAGES, QUEUE, WORKERS, Site, installed_site, rabbitmqctl
from tests.hosts.network import ROOT, until
from tests.hosts.producers import target_of
from tests.hosts.targets import texts_in

pytestmark = [pytest.mark.endurance, pytest.mark.programs]

RATE = int(os.environ.get("FENCEWATCH_TEST_RATE") or 200)
AWAY_SECONDS = float(os.environ.get("FENCEWATCH_TEST_AWAY") or 10)
CHOSEN = os.environ.get("FENCEWATCH_TEST_FAULTS", "").split() or FAULTS
PAGE = ROOT / "docs/scale/many-hosts.md"
# After the identity and the effects that pages show, the columns are the fields of an Entry.
HISTORIES = """
    SELECT i.tenant_id, i.operation_id, coalesce(d.effects, 1), e.verb, e.fence, date_part('epoch', e.at),
           coalesce(e.worker, ''), coalesce(e.outcome_code, ''),
           coalesce(e.detail ->> 'verdict', e.detail ->> 'tried', ''),
           e.verb = 'redrive' AND EXISTS (
               SELECT FROM fencewatch.audit_entry a
                WHERE a.op_digest = i.op_digest AND a.verb = 'redrive' AND a.fence_after = e.fence
                  AND a.second_person <> a.actor)
      FROM fencewatch.work_item i
      JOIN fencewatch.work_event e USING (item_id)
      LEFT JOIN fencewatch.double_effect d USING (op_digest)
     WHERE i.job_type = 'shop.d' AND (e.detail ? 'no_news') IS NOT TRUE
     ORDER BY e.event_id
"""


def test_while_hosts_fail_nothing_happens_twice_nothing_is_lost_and_pages_answer(tmp_path: Path) -> None:
    chosen = [fault for fault in FAULTS if any(word in fault for word in CHOSEN)]
    assert chosen, f"Name a part of one of these faults: {' '.join(FAULTS)}"
    print(f"\nEach host has its logs in {tmp_path}/NAME/var/log.")
    with installed_site(tmp_path) as site:
        site.start_workers()
        site.start_pages()
        until(lambda: all(map(site.serves, (*WORKERS, *PAGES))), "workers and pages serve", pause=1)
        _await_quorum_queues(site)
        with under_load(site, rate=RATE) as load:
            began, faults, rows = time.monotonic(), [], [HEAD]
            load.until(lambda: len(load.producers.made) >= 5 * RATE, "the work is under way")
            load.await_all_made()
            print(HEAD)
            for fault in chosen:
                faults.append(load.suffer(fault, seconds=AWAY_SECONDS))
                rows.append(load.row(faults[-1]))
                print(rows[-1])
            load.producers.enough.set()
            load.await_all_made()
            seconds = time.monotonic() - began
            still_open = "SELECT 1 FROM fencewatch.work_item WHERE state IN ('queued', 'claimed', 'unknown')"
            load.until(lambda: not site.ask_all(still_open), "all that is unknown is decided")
        summary = _check_effects(load, seconds)
        print(summary)
        _check_pages(load, faults)
        _await_quorum_queues(site)
    if os.environ.get("FENCEWATCH_TEST_WRITE_TABLE"):
        table = "\n".join(rows)
        PAGE.write_text(
            re.sub(r"(?s)(faults: begin.*?-->).*?(<!--)", rf"\1\n\n{table}\n\n{summary}\n\n\2", PAGE.read_text())
        )


def _await_quorum_queues(site: Site) -> None:
    def queues() -> set[tuple[str, str, int]]:
        listed = rabbitmqctl(site.hosts[BROKERS[0]], "list_queues", "name", "type", "online", "--formatter=json")
        return {(queue["name"], queue["type"], len(queue["online"])) for queue in json.loads(listed)}

    until(lambda: queues() == {(QUEUE, "quorum", 3)}, "the queue is on all three nodes")


def _check_effects(load: Load, seconds: float) -> str:
    site, made, effects = load.site, set(load.producers.made), load.site.effects()
    items = site.ask_all("SELECT tenant_id, operation_id FROM fencewatch.work_item WHERE state = 'succeeded'")
    run_again = Counter(
        site.ask_all(
            "SELECT tenant_id, operation_id FROM fencewatch.work_item i JOIN fencewatch.work_event e USING (item_id)"
            " WHERE i.job_type = 'shop.d' AND e.verb = 'redrive' AND e.db_role = 'fencewatch_web'"
        )
    )
    assert {identity: times for identity, times in effects.items() if times > 1 and target_of(identity) != "d"} == {}
    extra = _account_for_texts(load)
    assert len(extra) == effects.total() - len(effects)
    assert made ^ set(effects) == set()
    assert (made ^ set(items), len(items)) == (set(), len(made))
    assert 0 < run_again.total() <= sum("/agree/" in visit.path for visit in load.people.visits)
    of_made, of_effects = Counter(map(target_of, made)), Counter(map(target_of, effects.elements()))
    return "\n".join(
        [
            f"{len(made):,} operations in {seconds:.0f} seconds, which is {len(made) / seconds:.0f} a second.",
            f"{len(load.producers.posted):,} came by https, the others by the broker.",
            f"People let {run_again.total()} operations of target D run again.\n",
            "| target | operations | effects |\n|---|--:|--:|",
            *(f"| {target.upper()} | {of_made[target]:,} | {of_effects[target]:,} |" for target in "abcd"),
            *(f"\n{sentence}" for sentence in extra),
        ]
    )


def _account_for_texts(load: Load) -> list[str]:
    """Returns the cause of each extra text."""
    histories, shown = defaultdict(list), {}
    for tenant, operation, effects, *entry in load.site.ask_all(HISTORIES):
        shown[tenant, operation] = effects
        histories[tenant, operation].append(Entry(**dict(zip(Entry.__dataclass_fields__, entry, strict=True))))
    sentences = []
    for identity, texts in texts_in(load.site.records.gateway).items():
        try:
            looks = load.people.looks[identity]
            sentences += account(texts, histories[identity], looks, shown_effects=shown[identity])
        except Unexplained as error:
            error.add_note("\n".join(map(str, [identity, *texts, *histories[identity]])))
            raise
    return sentences


def _check_pages(load: Load, faults: list[Fault]) -> None:
    failed = [
        f"{visit} during {[f'{fault.host}:{fault.how}' for fault in faults if fault.meets(visit)]}"
        for visit in load.people.visits
        if not visit.is_good and not any(fault.excuses(visit) for fault in faults)
    ]
    assert not failed, "\n".join(failed)
