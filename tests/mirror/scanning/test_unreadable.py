"""A row that cannot be read is counted and can be found, and all other rows go on."""

import re

import psycopg
import pytest

from fencewatch.workitems.mirror.profiles.mistakes import BadProfile, check_profile
from fencewatch.workitems.mirror.scanning import reader, unreadable
from fencewatch.workitems.mirror.table import connection, row_errors
from tests.mirror.attached import Attached
from tests.mirror.retention import keeper_works
from tests.mirror.shop import SHOP, add, counts, left_out
from tests.mirror.team import Team

EMAILS = ("unknown", "email", "connection refused")
CUT_EMOJI = r'{"shop": "north", "text": "Thanks \ud83d"}'
NO_TENANT = ("unreadable", "(no tenant)", "email")
# It stands in for a payload that takes too long to read.
SLOW = (
    "CREATE FUNCTION slow(json) RETURNS text RETURN CASE WHEN $1::text LIKE '%huge%' THEN pg_sleep(5)::text ELSE '' END"
)


def failures(attached: Attached, monkeypatch: pytest.MonkeyPatch) -> list[psycopg.Error]:
    """Return a list that collects the errors of the scans' statements from now on."""
    found: list[psycopg.Error] = []
    read = attached.source.read

    def noting(*given):
        try:
            return read(*given)
        except psycopg.Error as error:
            found.append(error)
            raise

    monkeypatch.setattr(attached.source, "read", noting)
    return found


@pytest.mark.parametrize(
    "first",
    [
        "",
        "CREATE INDEX ON jobs (id) WHERE status <> 'done'",
        "ALTER TABLE jobs RENAME TO stored; CREATE VIEW jobs AS SELECT * FROM stored",
    ],
    ids=["page by page", "along the index", "a view"],
)
def test_a_row_without_a_readable_tenant_is_set_aside_until_it_changes(team: Team, attach, monkeypatch, first) -> None:
    monkeypatch.setattr(reader, "FIRST", 1)
    monkeypatch.setattr(reader, "MANY", 10)
    SHOP.create(team)
    team.run(first)
    add(team, "failed", 60)
    (bad,) = add(team, "failed", payload=CUT_EMOJI)
    add(team, "failed", 60)
    attached = attach(profile=SHOP.profile, may_update=False)
    errors = failures(attached, monkeypatch)
    for _ in range(2):
        attached.scan()
    assert (attached.said, errors, counts(attached), left_out(attached)) == ([], [], {EMAILS: 120}, {NO_TENANT: 1})
    assert "1 row cannot be read: email" in attached.text()
    assert attached.page(bad) in attached.ada.get("/unlisted/").text
    assert attached.page(bad) in attached.ada.post("/work/find/", {"q": bad}, follow=True).text
    assert "Its row cannot be read: a value causes the error InvalidTextRepresentation" in attached.text(
        attached.page(bad)
    )
    nora = attached.person("nora", "north")
    assert ("cannot be read" in attached.text("/unlisted/", nora), nora.get(attached.page(bad)).status_code) == (
        False,
        404,
    )

    team.run(f"""UPDATE jobs SET payload = '{{"shop": "north"}}' WHERE id = {bad}""")
    if "VIEW" in first:
        monkeypatch.setattr(unreadable.time, "monotonic", lambda now=unreadable.time.monotonic: now() + 3600)
    attached.scan()
    assert (counts(attached), left_out(attached), attached.alarms()) == ({EMAILS: 121}, {}, {})
    assert "cannot be read" not in attached.text()


@pytest.mark.parametrize("key", ["payload", "tenant_id"])
def test_a_row_that_takes_too_long_withholds_all_clear_for_those_who_may_see_it(
    team: Team, attach, monkeypatch, key: str
) -> None:
    monkeypatch.setitem(connection.SETTINGS, "statement_timeout", "500ms")
    profile = re.sub(f'(?m)^{key} = "(.*)"', rf'{key} = "(\1) || slow(payload)"', SHOP.profile)
    attached = SHOP.attached(
        team, attach, f"{SLOW}; ALTER TABLE jobs ALTER payload SET STORAGE EXTERNAL", profile=profile
    )
    add(team, "waits", 30, attempts=0)
    add(team, "waits", attempts=0, payload=f'{{"shop": "north", "huge": "{"x" * row_errors.LARGE_BYTES}"}}')
    errors = failures(attached, monkeypatch)
    for _ in range(2):
        attached.scan()
    assert (attached.said, list(attached.items().values()).count("queued")) == ([], 30)
    assert len(errors) == (2 if key == "payload" else 3), "the group, the row alone, and its tenant"
    assert "reading it takes too long" in attached.text("/unlisted/")
    attached.ours.execute("SELECT fencewatch.admit_mirrored_tenants('{south}')")
    readers = {"ada": attached.ada, "nora": attached.person("nora", "north"), "sue": attached.person("sue", "south")}
    is_clear = {name: "All clear" in attached.text("/", client) for name, client in readers.items()}
    assert is_clear == {"ada": False, "nora": key == "tenant_id", "sue": True}


def test_an_item_whose_row_becomes_unreadable_keeps_its_decision_and_takes_no_action(team: Team, attach) -> None:
    attached = SHOP.attached(team, attach, scans=False)
    closed, waiting, _ = add(team, "failed", 3)
    attached.scan()
    attached.let_settle()
    attached.act(closed, "verdict", verdict="cannot_tell")
    team.run(f"UPDATE jobs SET payload = '{CUT_EMOJI}' WHERE id IN ({closed}, {waiting})")
    attached.scan()
    assert (left_out(attached), attached.alarms()) == ({("unreadable", "north", "email"): 2}, {})
    assert attached.form(waiting, "verdict") is None
    assert "This page shows the item as it was last read" in attached.text(attached.page(waiting))
    team.run("""UPDATE jobs SET payload = '{"shop": "north"}'""")
    attached.scan()
    assert (counts(attached), left_out(attached), attached.alarms()) == ({EMAILS: 2}, {}, {})


def test_a_row_on_which_unfinished_fails_is_set_aside_too(team: Team, attach) -> None:
    profile = SHOP.profile.replace("status <> 'done'", "status <> 'done' AND 10 / attempts > 0")
    SHOP.create(team)
    add(team, "failed", 2)
    add(team, "failed", attempts=0)
    attached = attach(profile=profile)
    attached.scan()
    assert (counts(attached), left_out(attached)) == ({EMAILS: 2}, {("unreadable", "north", "email"): 1})
    team.run("DELETE FROM jobs WHERE attempts = 0")
    for _ in range(2):
        attached.scan()
    assert (left_out(attached), attached.alarms()) == ({}, {})


def test_tenants_can_be_added_to_a_profile_although_a_listed_row_is_unreadable(team: Team, attach) -> None:
    SHOP.create(team)
    add(team, "failed", 2)
    (bad,) = add(team, "failed", payload=CUT_EMOJI)
    attached = attach(profile=SHOP.profile.replace("""tenant_id = "payload ->> 'shop'\"""", ""))
    attached.map(profile=SHOP.profile)
    attached.scan()
    tenants = dict(attached.ours.execute("SELECT operation_id, tenant_id FROM work_item").fetchall())
    assert (tenants.pop(bad), list(tenants.values()), left_out(attached)) == (
        "(no tenant)",
        ["north"] * 2,
        {NO_TENANT: 1},
    )


def test_a_profile_that_fails_on_every_row_is_refused_unless_it_is_the_stored_one(team: Team, attach) -> None:
    attached = SHOP.attached(team, attach)
    add(team, "failed", payload=CUT_EMOJI)
    profile = attached.table.profile
    with pytest.raises(BadProfile, match=r"read\.tenant_id: a row's value causes"):
        check_profile(attached.source, profile, acts=True)
    assert check_profile(attached.source, profile, acts=True, accepted=profile.read).profile == profile


def with_suffix_from_another_table(team: Team, attach) -> Attached:
    """Attach by a profile that fails on every row while the table `naming` has two rows."""
    profile = SHOP.profile.replace('job_type = "type"', 'job_type = "type || (SELECT suffix FROM naming)"')
    attached = SHOP.attached(team, attach, "CREATE TABLE naming AS SELECT '' AS suffix", profile=profile)
    team.run("INSERT INTO naming VALUES ('x')")
    return attached


@pytest.mark.parametrize("most", [10_000, 10])
def test_scans_recover_when_another_table_no_longer_makes_every_row_fail(team: Team, attach, monkeypatch, most) -> None:
    monkeypatch.setattr(unreadable, "MOST_FAILING", most)
    attached = with_suffix_from_another_table(team, attach)
    add(team, "failed", unreadable.MANY_FAILING)
    for _ in range(2):
        attached.scan()
    assert ("The table cannot be read" if most == 10 else "20 rows cannot be read") in attached.text()
    team.run("DELETE FROM naming WHERE suffix = 'x'")
    attached.scan()
    assert (counts(attached), left_out(attached)) == ({EMAILS: unreadable.MANY_FAILING}, {})


def test_a_few_readable_rows_are_listed_among_many_unreadable_ones(team: Team, attach) -> None:
    attached = SHOP.attached(team, attach)
    add(team, "done", 3000, payload=CUT_EMOJI)
    add(team, "waits", 30, payload=CUT_EMOJI)
    add(team, "failed")
    attached.scan()
    assert (attached.said, counts(attached), left_out(attached)) == ([], {EMAILS: 1}, {NO_TENANT: 30})


def test_unreadable_rows_with_the_same_operation_id_each_have_an_item(team: Team, attach) -> None:
    attached = SHOP.attached(team, attach, profile=SHOP.reading("operation_id = \"'order-1'\""))
    _, second = add(team, "failed", 2, payload=CUT_EMOJI)
    attached.scan()
    (third,) = add(team, "failed", payload=CUT_EMOJI)
    attached.scan()
    names = {"order-1", f"order-1 (key {second})", f"order-1 (key {third})"}
    assert (attached.said, set(attached.items()), left_out(attached)) == ([], names, {NO_TENANT: 3})
    assert all(attached.page(name) in attached.ada.get("/unlisted/").text for name in names)


def test_an_unreadable_row_no_longer_counts_once_it_has_succeeded(team: Team, attach) -> None:
    attached = SHOP.attached(team, attach)
    (job,) = add(team, "waits", payload=CUT_EMOJI)
    attached.scan()
    assert "Reveal its id, and correct or delete the row" in attached.text(attached.page(job))
    team.run("UPDATE jobs SET status = 'done'")
    attached.scan()
    assert (left_out(attached), "All clear" in attached.text()) == ({}, True)
    assert "Its row is no longer seen" in attached.text(attached.page(job))


def test_retention_keeps_the_item_of_an_unreadable_row(team: Team, attach) -> None:
    attached = SHOP.attached(team, attach)
    (job,) = add(team, "failed", payload=CUT_EMOJI)
    attached.scan()
    keeper_works(attached, days=500)
    assert attached.page(job) in attached.ada.get("/unlisted/").text


def test_an_action_on_a_row_that_has_just_become_unreadable_says_so(team: Team, attach) -> None:
    attached = SHOP.attached(team, attach)
    (job,) = add(team, "failed")
    attached.scan()
    attached.let_settle()
    form = attached.form(job, "verdict")
    team.run(f"UPDATE jobs SET payload = '{CUT_EMOJI}'")
    assert (
        "Its row cannot be read. Correct the row"
        in attached.send(form, verdict="happened", evidence="it is on the statement").text
    )
