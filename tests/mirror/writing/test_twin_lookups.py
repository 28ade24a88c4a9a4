"""A lookup proves nothing about a row whose id another row has or had: the record may be that other row's."""

import re
from datetime import UTC, datetime

import pytest

from fencewatch.workitems.features.foreign import runner
from fencewatch.workitems.mirror.writing import transaction as their_row
from tests.factories.lookups import DOUBT, NO, YES, Provider
from tests.mirror.refunds import RECIPE, Keeper

TABLE = """
DROP TABLE work_item;
CREATE TABLE refunds (id int PRIMARY KEY, charge text, state text, tenant_id text DEFAULT 'acme', note text,
                      lease_expires_at timestamptz, updated_at timestamptz DEFAULT now() - interval '1 hour');
CREATE INDEX ON refunds (charge);
INSERT INTO refunds VALUES (0, 'ch_0', 'succeeded')
"""
PROFILE = """
table = "refunds"
key = ["id"]
[read]
state = "state"
claimable = "state = 'queued'"
lease_expires_at = "lease_expires_at"
updated_at = "updated_at"
tenant_id = "tenant_id"
operation_id = "charge"
[write]
requeue = "state = 'queued'"
succeed = "state = 'succeeded'"
"""
BY_TENANT = RECIPE.replace("={operation_id}", "={operation_id}&account={tenant_id}")
WHY = "another row has or had the same id"


@pytest.fixture
def provider(system, team, monkeypatch):
    monkeypatch.setattr(runner, "POLL_SECONDS", 0.02)
    monkeypatch.setattr("django.conf.settings.RECONCILE_EVERY_SECONDS", 0)
    team.run(TABLE)
    (made := Provider(system)).refund("ch_0")
    return made


def verdicts(attached):
    return [verdict for (verdict,) in attached.ours.execute("SELECT verdict FROM reconcile_run ORDER BY run_id")]


def states(team):
    return [state for (state,) in team.run("SELECT state FROM refunds WHERE id > 0 ORDER BY id")]


def next_step(attached, operation):
    (step,) = re.findall(r'data-step="(\w+)"', attached.ada.get(attached.page(operation)).text)
    return step


def ask_again(attached, keeper, operation):
    attached.scan()
    attached.act(operation, "reconcile")
    keeper.ask()


def test_an_unpaid_row_stays_unknown_after_a_paid_row_with_its_id_is_deleted(team, attach, provider):
    team.run("INSERT INTO refunds VALUES (1, 'ch_1', 'succeeded'), (2, 'ch_1', 'dead')")
    provider.refund("ch_1")
    keeper = Keeper(attached := attach(profile=PROFILE))
    keeper.ask()
    assert (verdicts(attached), states(team)) == ([DOUBT], ["succeeded", "dead"])
    assert (WHY in attached.text(attached.page("ch_1")), next_step(attached, "ch_1")) == (True, "verdict")

    team.run("DELETE FROM refunds WHERE id = 1")
    ask_again(attached, keeper, "ch_1")
    assert (verdicts(attached), states(team)) == ([DOUBT, DOUBT], ["dead"])

    attached.act("ch_1", "verdict", verdict="happened", evidence="the statement has both refunds")
    assert states(team) == ["succeeded"]


def test_a_shared_id_is_remembered_although_the_provider_was_down(team, attach, provider):
    team.run("INSERT INTO refunds VALUES (1, 'ch_1', 'succeeded'), (2, 'ch_1', 'dead')")
    provider.refund("ch_1")
    provider.is_down = True
    keeper = Keeper(attached := attach(profile=PROFILE))
    keeper.ask()
    assert next_step(attached, "ch_1") == "verdict"
    team.run("DELETE FROM refunds WHERE id = 1")
    provider.is_down = False
    ask_again(attached, keeper, "ch_1")
    assert (verdicts(attached), states(team)) == ([DOUBT, DOUBT], ["dead"])


@pytest.mark.parametrize("is_paid", [True, False])
def test_of_two_dead_rows_with_one_id_neither_gets_a_verdict(team, attach, provider, is_paid):
    team.run("INSERT INTO refunds VALUES (1, 'ch_1', 'dead'), (2, 'ch_1', 'dead')")
    if is_paid:
        provider.refund("ch_1")
    keeper = Keeper(attached := attach(profile=PROFILE))
    keeper.ask()
    assert (verdicts(attached), states(team)) == ([DOUBT, DOUBT], ["dead", "dead"])


def test_a_row_with_the_same_id_that_pays_during_the_lookup_is_found(team, attach, provider):
    def pay_twin(charge, has_read):
        if (charge, has_read) == ("ch_1", False):
            team.run("INSERT INTO refunds VALUES (2, 'ch_1', 'succeeded')")
            provider.refund("ch_1")

    team.run("INSERT INTO refunds VALUES (1, 'ch_1', 'dead')")
    provider.around = pay_twin
    Keeper(attached := attach(profile=PROFILE)).ask()
    assert (verdicts(attached), states(team)) == ([DOUBT], ["dead", "succeeded"])


@pytest.mark.parametrize(("is_paid", "verdict"), [(True, YES), (False, NO)])
def test_the_same_id_in_another_tenant_does_not_count_as_shared(team, attach, provider, is_paid, verdict):
    team.run("INSERT INTO refunds VALUES (1, 'ch_1', 'succeeded', 'globex'), (2, 'ch_1', 'dead', 'acme')")
    if is_paid:
        provider.refund("ch_1")
    Keeper(attached := attach(profile=PROFILE), BY_TENANT).ask()
    assert verdicts(attached) == [verdict]


def test_a_slow_search_for_rows_with_the_same_id_asks_for_an_index(team, attach, provider, monkeypatch):
    team.run("INSERT INTO refunds VALUES (1, 'ch_1', 'dead'), (2, 'ch_2', 'succeeded')")
    provider.refund("ch_1")
    slow = "charge || CASE WHEN note = 'slow' THEN pg_sleep(60)::text ELSE '' END"
    keeper = Keeper(attached := attach(profile=PROFILE.replace('= "charge"', f'= "{slow}"')))
    team.run("UPDATE refunds SET note = 'slow' WHERE id = 2")
    monkeypatch.setitem(their_row._SETTINGS, "statement_timeout", "1s")
    keeper.ask()
    assert (verdicts(attached), states(team)) == ([DOUBT], ["dead", "succeeded"])
    assert "read.operation_id needs an index" in attached.text(attached.page("ch_1"))


def by_charge(attach, recipe=RECIPE):
    """A keeper whose lookup names the row 2 by a column that is not its operation id."""
    recipe = recipe.replace("{operation_id}", "{charge}").replace('operation_prefix = "ch_"', 'operation_prefix = "2"')
    known = f'known_success = {{ charge = "ch_0", tenant_id = "acme", at = {datetime.now(UTC).date()} }}'
    recipe += f'\nunique = ["charge"]\n{known}'
    return Keeper(attach(profile=PROFILE.replace('operation_id = "charge"', "")), recipe), recipe


def test_a_lookup_by_another_column_remembers_a_twin_also_after_its_file_is_edited(team, attach, provider):
    team.run("INSERT INTO refunds VALUES (1, 'ch_1', 'succeeded'), (2, 'ch_1', 'dead')")
    provider.refund("ch_1")
    keeper, recipe = by_charge(attach)
    keeper.ask()
    team.run("DELETE FROM refunds WHERE id = 1")
    edited = Keeper(attached := keeper.attached, recipe.replace('"5m"', '"4m"'))
    attached.scan()
    edited.ask()
    assert (verdicts(attached), states(team)) == ([DOUBT, DOUBT], ["dead"])
    assert next_step(attached, "2") == "verdict"


@pytest.mark.parametrize(("tenant", "verdict"), [("NULL", DOUBT), ("''", DOUBT), ("'globex'", YES)])
def test_a_lookup_by_another_column_takes_a_row_without_a_tenant_for_a_twin(team, attach, provider, tenant, verdict):
    team.run(f"INSERT INTO refunds VALUES (1, 'ch_1', 'succeeded', {tenant}), (2, 'ch_1', 'dead', 'acme')")
    provider.refund("ch_1")
    keeper, _ = by_charge(attach, BY_TENANT)
    keeper.ask()
    assert verdicts(keeper.attached) == [verdict]


def test_under_a_mapping_a_deleted_row_with_the_same_id_is_remembered(team, attach, provider):
    team.run("ALTER TABLE refunds ADD fence int DEFAULT 1")
    team.run("INSERT INTO refunds VALUES (1, 'ch_1', 'unknown'), (2, 'ch_1', 'succeeded')")
    provider.refund("ch_1")
    keeper = Keeper(attached := attach(table="refunds", columns=["operation_id=charge"]))
    team.run("DELETE FROM refunds WHERE id = 2")
    attached.scan()
    attached.let_settle()
    keeper.ask()
    assert (verdicts(attached), states(team)) == ([DOUBT], ["unknown"])
