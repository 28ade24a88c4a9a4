"""The page `docs/migrate/adoption.md`, followed word by word by a team whose Node.js workers are frozen and killed."""

import signal
import zipfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import psycopg
import pytest
from playwright.sync_api import Page, expect

from fencewatch.demo import servers
from tests.factories.guide_reader import WAIT_MS, Person, passwords_in, run_again, save_file, serve, shows, typed
from tests.factories.node_team import Program, Team, killed, node_team, parked
from tests.features.adoption import guide
from tests.fixtures.stripe_mock import StripeMock

BY_HAND = "UPDATE work_item SET state = 'queued', max_attempts = attempts + 1 WHERE operation_id = %s"
# All about the work table but its rows.
DEFINITION = """
SELECT relkind, relowner::regrole::text, coalesce(relacl, acldefault('r', relowner))::text, relrowsecurity,
       ARRAY(SELECT concat_ws(' ', column_name, data_type, is_nullable, column_default) FROM information_schema.columns
             WHERE (table_schema, table_name) = ('public', 'work_item') ORDER BY ordinal_position),
       ARRAY(SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE conrelid = c.oid ORDER BY 1),
       ARRAY(SELECT pg_get_indexdef(indexrelid) FROM pg_index WHERE indrelid = c.oid ORDER BY 1),
       ARRAY(SELECT tgname FROM pg_trigger WHERE tgrelid = c.oid)
FROM pg_class c WHERE oid = 'public.work_item'::regclass
"""
NAMES = "SELECT nspname FROM pg_namespace UNION ALL SELECT rolname FROM pg_roles ORDER BY 1"


@pytest.fixture
def team(tmp_path: Path, stripe_mock: StripeMock) -> Iterator[Team]:
    with node_team(tmp_path, stripe=stripe_mock) as made:
        yield made


def read(team: Team, query: str) -> list[Any]:
    return team.admin.execute(query.encode()).fetchall()


def test_at_most_three_commands_lead_to_the_first_redrive() -> None:
    """Looking and the dry run change nothing, so they can be left out. The long test needs no other command."""
    before = guide.COMMANDS[: guide.COMMANDS.index(guide.WEB) + 1]
    assert len([command for command in before if command not in (guide.WATCH, guide.DRY_RUN)]) <= 3
    assert len(before[before.index(guide.DRY_RUN) :]) <= 3
    assert f"{guide.ADOPT} --dry-run" == guide.DRY_RUN


def test_without_fencewatch_a_row_that_is_put_back_by_hand_pays_twice(team: Team) -> None:
    """Neither worker nor mock drops a repeat, so one effect in the other tests is Fencewatch's doing."""
    team.node()
    charge = killed(team, "paid")

    team.app.execute(BY_HAND, [charge])

    team.wait_for(charge, "succeeded")
    assert team.effects(charge) == 2


@pytest.mark.long
@pytest.mark.browser
def test_the_guide_leads_to_one_effect_for_each_operation(team: Team, new_page: Callable[..., Page]) -> None:
    worker = team.node()
    definition, names = read(team, DEFINITION), read(team, NAMES)
    finished = team.refund()
    paid, unpaid = killed(team, "paid"), killed(team, "calling")
    strange = team.refund(currency="chf", until="quarantined")

    # 1. Look.
    watch, url = serve(guide.WATCH, team)
    visitor = Person(page=new_page(), url=url, guide=guide.TEXT)
    visitor.sign_in(*passwords_in(watch.wait_for("with the password")).popitem())
    for state, count in (("unknown", 2), ("quarantined", 1)):
        visitor.page.goto(f"{url}/work/?state={state}")
        expect(visitor.page.locator("#work a[data-row]")).to_have_count(count, timeout=WAIT_MS)
    visitor.page.locator("#work a[data-row]").click()
    shows(visitor.page.locator("main"), "fencewatch attach")
    assert strange not in visitor.page.content()
    visitor.page.close()
    servers.end(watch.process)

    # 2. Adopt.
    team.start(typed(guide.DRY_RUN, team)).finish()
    assert (read(team, DEFINITION), read(team, NAMES)) == (definition, names)
    assert not (team.folder / "fencewatch.env").exists()
    passwords = passwords_in(team.start(typed(guide.ADOPT, team)).finish())
    assert team.enqueue(finished) == "replay succeeded"
    deleted = team.refund(tenant="new")
    team.app.execute("DELETE FROM work_item WHERE tenant_id = 'new'")
    assert team.enqueue(deleted, tenant="new") == "deleted"
    with pytest.raises(psycopg.DatabaseError):
        team.app.execute(BY_HAND, [paid])

    # 3. Act.
    web, url = serve(guide.WEB, team)
    ada, ben = (Person(page=new_page(), url=url, guide=guide.TEXT) for _ in passwords)
    ada.sign_in("ada", passwords["ada"])
    ben.sign_in("ben", passwords["ben"])
    act_by_hand(team, worker, ada, ben, paid=paid, unpaid=unpaid, strange=strange)
    save_file(guide.WITH_LOOKUP, team, more=guide.PAYLOAD_CHECK)
    keeper = team.start(typed(guide.KEEPER, team))
    keeper.wait_for("Job types from job-types.toml: refund")
    act_with_the_file(team, ada, ben)

    # The way back.
    for person in (ada, ben):
        person.page.close()
    for program in (keeper, web):
        servers.end(program.process)
        assert "Traceback" not in program.said
    team.start(typed(guide.UNDO, team)).finish()
    assert read(team, DEFINITION) == definition
    with zipfile.ZipFile(next(team.folder.glob("fencewatch-undo-*.zip"))) as saved:
        assert b'"verb": "redrive"' in saved.read("entries.jsonl")
    assert team.enqueue(paid) == "replay succeeded"
    team.refund()

    assert worker.process.poll() is None
    assert set(worker.said.splitlines()) == {"completed", "quarantined"}
    assert [team.effects(charge) for charge in team.charges] == [1] * 12
    assert read(team, "SELECT state, count(*) FROM public.work_item GROUP BY state") == [("succeeded", 11)]


def act_by_hand(team: Team, worker: Program, ada: Person, ben: Person, *, paid: str, unpaid: str, strange: str) -> None:
    frozen_paid, late = team.freeze("paid")
    parked(team, frozen_paid)

    # A stalled item with attempts left is revoked before the other worker can take it over.
    worker.process.send_signal(signal.SIGSTOP)
    frozen_claimed, early = team.freeze("claimed")
    team.app.execute("UPDATE work_item SET max_attempts = 8 WHERE operation_id = %s", [frozen_claimed])
    team.let_pass(frozen_claimed, "1 hour")
    shows(ada.find(frozen_claimed), "Stalled")
    ada.choose("Take from worker")
    worker.process.send_signal(signal.SIGCONT)

    for charge in (paid, unpaid, frozen_paid, frozen_claimed):
        team.let_pass(charge, "1 hour")
        ada.find(charge)
        expect(ada.offer("Run again")).to_have_count(0)
        shows(ada.choose("Reveal"), charge)
        ada.find(charge)
        if team.effects(charge):
            ada.choose("Record verdict", option="It happened", evidence="Stripe lists a refund")
            assert team.state(charge) == "succeeded"
        else:
            ada.choose("Record verdict", option="It did not happen", evidence="Stripe lists no refund")
            run_again(team, charge, ada, ben)
    assert (late.wake(), early.wake()) == ("lost after the call", "lost before the call")

    team.app.execute("INSERT INTO currency VALUES ('chf')")
    ada.find(strange)
    expect(ada.offer("Approve")).to_contain_text("has not checked the payload")
    ada.choose("Approve")
    assert team.state(strange) == "quarantined"
    ben.agree()
    team.wait_for(strange, "succeeded")


def act_with_the_file(team: Team, ada: Person, ben: Person) -> None:
    strange = team.refund(currency="sek", until="quarantined")
    paid = killed(team, "paid")
    frozen_paid, late = team.freeze("paid")
    unpaid, frozen = team.freeze("calling")
    team.let_pass(frozen_paid, "61 seconds")
    parked(team, unpaid)

    for charge in (paid, frozen_paid):
        team.wait_for(charge, "succeeded")
    assert late.wake() == "lost after the call"

    frozen.kill()  # as the guide says: if it woke up, it would pay
    team.let_pass(paid, "1 hour")  # the lookup must find a success from before the job
    team.let_pass(unpaid, "6 minutes")
    ada.find(unpaid)
    shows(ada.choose("Reconcile").locator("#known"), "It did not happen")
    ada.page.reload()
    run_again(team, unpaid, ada, ben)

    team.app.execute("INSERT INTO currency VALUES ('sek')")
    team.let_pass(strange, "6 minutes")  # its last lookup counts only after the settle time
    shows(ada.find(strange).locator(".payload-check"), "Valid")
    ada.page.reload()
    ada.choose("Approve")
    assert team.state(strange) == "quarantined"
    ben.agree()
    team.wait_for(strange, "succeeded")
