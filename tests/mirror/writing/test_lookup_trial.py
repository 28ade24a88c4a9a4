"""The keeper believes only a lookup that has told a real success from a made-up job. It runs on an attached table."""

import json
import random
import uuid

import pytest

from fencewatch.workitems.features.foreign import job_types, runner
from tests.factories.lookups import DOUBT, NO, NOT_FOUND, YES
from tests.mirror.refunds import RECIPE, Keeper, add

TABLES = """
DROP TABLE work_item;
CREATE TABLE jobs (id int PRIMARY KEY, kind text, status text, key uuid, args jsonb, created_at timestamptz);
CREATE TABLE payment (account text, id int, key uuid, args jsonb)
"""
PROFILE = """
table = "jobs"
key = ["id"]
[read]
state = "status"
claimable = "status = 'queued'"
lease_expires_at = "created_at"
updated_at = "created_at"
job_type = "kind"
[write]
requeue = "status = 'queued'"
succeed = "status = 'succeeded'"
"""
COMMON = (
    'happened = ["paid"]\nnot_found = "did not happen"\ndid_not_happen = ["failed"]\nunique_across_tenants = true\n'
)
# Each way to name a job: its condition in SQL, which rejects a value of another form, and its placeholder in a URL.
NAMES = {
    "id": ("id = :operation_id", "operation_id"),
    "key": ("key = :key", "key"),
    "args": ("(args ->> 'order')::int = (CAST(:args AS jsonb) ->> 'order')::int", "args.order"),
}
# In these queries, IS_IT is the condition on the job. FAILS raises an error unless the job is in the table.
FAILS = "1 / (SELECT count(*) FROM jobs WHERE IS_IT) = 1"
IGNORES = "(SELECT count(*) FROM jobs WHERE IS_IT) >= 0"
QUERIES = {
    "right": "SELECT 'paid' FROM payment WHERE account = 'live' AND IS_IT",
    "always_paid": f"SELECT 'paid' WHERE {IGNORES}",
    "always_failed": f"SELECT 'failed' WHERE {IGNORES}",
    "always_absent": f"SELECT 'paid' WHERE NOT {IGNORES}",
    "ignores_the_key": f"SELECT 'paid' FROM payment WHERE account = 'live' AND {IGNORES} LIMIT 1",
    "wrong_account": "SELECT 'paid' FROM payment WHERE account = 'sandbox' AND IS_IT",
    "paid_or_error": f"SELECT 'paid' WHERE {FAILS}",
    "right_or_error": f"SELECT (SELECT 'paid' FROM payment WHERE account = 'live' AND IS_IT UNION ALL SELECT 'failed' LIMIT 1) WHERE {FAILS}",
}
# A job is paid in the live account. For an unpaid one, a test has left a record with its id in the sandbox. A lookup
# with one answer for all gets only the job about which that is false, and any other lookup gets both.
ACCOUNTS = {
    **dict.fromkeys(("always_paid", "ignores_the_key", "paid_or_error"), ("sandbox",)),
    **dict.fromkeys(("always_failed", "always_absent"), ("live",)),
}


@pytest.fixture(autouse=True)
def quick_keeper(monkeypatch):
    monkeypatch.setattr(runner, "POLL_SECONDS", 0.01)
    monkeypatch.setattr("django.conf.settings.RECONCILE_EVERY_SECONDS", 0)


def add_job(team, kind, status, *, number, key=None, order=0, paid_in=None):
    """Add a job, and its payment in the account `paid_in`. A succeeded job is older than the others."""
    values = [number, key, json.dumps({"order": order, "currency": "eur"})]
    team.superuser.execute(
        "INSERT INTO jobs (id, key, args, kind, status, created_at) VALUES (%s, %s, %s, %s, %s, now() - %s::interval)",
        [*values, kind, status, "2h" if status == "succeeded" else "1h"],
    )
    if paid_in:
        team.superuser.execute("INSERT INTO payment VALUES (%s, %s, %s, %s)", [paid_in, *values])


def section(kind, fault, name, *, is_sql):
    condition, placeholder = NAMES[name]
    if is_sql:
        source = f'database = "${{SHOP}}"\nmatch = "query"\nquery = "{QUERIES[fault].replace("IS_IT", condition)}"'
    else:
        source = f'url = "${{SYSTEM}}/{fault}/{{{placeholder}}}"\nmatch = "url"\nnot_found_text = "{{}}"'
    column = name if is_sql else placeholder
    declared = "" if name == "id" else f'unique = ["{column}"]\nsame_for_all_attempts = ["{column}"]\n'
    return f"[job_types.{kind}.reconcile]\n{COMMON}{declared}{source}\n"


def verdicts(attached):
    return dict(attached.ours.execute("SELECT operation_id::int, verdict FROM reconcile_run").fetchall())


@pytest.mark.parametrize("seed", [1, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(2, 8))])
def test_no_wrong_lookup_gives_a_verdict_and_a_right_one_settles_every_job(team, attach, system, monkeypatch, seed):
    chance, accounts, expected, text = random.Random(seed), {}, {}, ""
    numbers = iter(chance.sample(range(1, 100_000), 400))

    def job(kind, status, account):
        number, order, key = next(numbers), next(numbers), uuid.UUID(int=chance.getrandbits(128))
        add_job(team, kind, status, number=number, key=key, order=order, paid_in=account)
        accounts.update(dict.fromkeys(map(str, (number, order, key)), account))
        return number

    def answer(path, _):
        _, fault, name = path.split("/")
        paid, failed = ((200, {"id": "pay_1", "status": status}) for status in ("paid", "failed"))
        if fault.endswith("or_error") and name not in accounts:
            return error
        if fault in ("right", "right_or_error", "wrong_account"):
            return paid if accounts.get(name) == ("sandbox" if fault == "wrong_account" else "live") else NOT_FOUND
        return {"always_failed": failed, "always_absent": NOT_FOUND}.get(fault, paid)

    team.run(TABLES)
    monkeypatch.setenv("SHOP", team.url)
    error = chance.choice([(400, b"bad id"), (500, b"oops"), (200, {"error": "busy"})])
    system.answer_to = answer
    for fault in QUERIES:
        for is_sql in (True, False):
            for name in NAMES if (fault, is_sql) == ("right", True) else [chance.choice(list(NAMES))]:
                kind = f"{fault}_{name}_{'sql' if is_sql else 'http'}"
                text += section(kind, fault, name, is_sql=is_sql)
                for _ in range(chance.randint(1, 2)):
                    job(kind, "succeeded", "live")
                for account in ACCOUNTS.get(fault, ("live", "sandbox")):
                    truth = YES if account == "live" else NO
                    expected[job(kind, "unknown", account)] = kind, truth if fault == "right" else DOUBT

    versions = "SELECT id, xmin::text FROM jobs"
    before = set(team.run(versions).fetchall())
    keeper = Keeper(attached := attach(profile=PROFILE), text)
    attached.ours.execute("UPDATE job_type SET backoff_seconds = 600")  # each job is asked about once
    keeper.ask()
    found = verdicts(attached)
    assert {number: (kind, found.get(number)) for number, (kind, _) in expected.items()} == expected
    written = {number for number, _ in set(team.run(versions).fetchall()) - before}
    assert written == {number for number, (_, verdict) in expected.items() if verdict == YES}


@pytest.mark.parametrize(
    ("condition", "verdicts_wanted"),
    [
        ("customer = :customer AND month = :month", {2: YES, 3: NO}),
        ("customer = :customer AND CAST(:month AS text) <> ''", {2: DOUBT, 3: DOUBT}),
        ("customer = :customer OR month = :month", {2: DOUBT, 3: DOUBT}),
    ],
    ids=["right", "ignores the month", "takes either"],
)
def test_a_lookup_must_heed_each_column_of_its_key(team, attach, monkeypatch, condition, verdicts_wanted):
    team.run(f"""{TABLES};
        ALTER TABLE jobs ADD customer text DEFAULT 'cus_ada12345', ADD month text;
        ALTER TABLE payment ADD customer text DEFAULT 'cus_ada12345', ADD month text""")
    monkeypatch.setenv("SHOP", team.url)
    for number, status, account in ((1, "succeeded", "live"), (2, "unknown", "live"), (3, "unknown", None)):
        add_job(team, "invoice", status, number=number, paid_in=account)
    team.run("UPDATE jobs SET month = '2026-0' || id; UPDATE payment SET month = '2026-0' || id")
    query = f"SELECT 'paid' FROM payment WHERE to_date(:month, 'YYYY-MM') IS NOT NULL AND ({condition}) LIMIT 1"
    text = (
        f'[job_types.invoice.reconcile]\n{COMMON}database = "${{SHOP}}"\nmatch = "query"\nquery = "{query}"\n'
        'unique = ["customer", "month"]\nsame_for_all_attempts = ["customer", "month"]'
    )
    Keeper(attached := attach(profile=PROFILE), text).ask()
    assert verdicts(attached) == verdicts_wanted


def test_the_first_refund_of_a_charge_does_not_settle_a_second_after_its_row_was_pruned(team, attach, monkeypatch):
    team.run(TABLES)
    monkeypatch.setenv("SHOP", team.url)
    add_job(team, "refund", "succeeded", number=1, order=10, paid_in="live")
    add_job(team, "refund", "succeeded", number=2, order=20, paid_in="live")
    add_job(team, "refund", "unknown", number=3, order=20)
    team.run("DELETE FROM jobs WHERE id = 2")
    text = section("refund", "right", "args", is_sql=True).replace('unique = ["args"]', "")
    Keeper(attached := attach(profile=PROFILE), text).ask()
    assert (verdicts(attached), team.run("SELECT status FROM jobs WHERE id = 3").fetchone()) == (
        {3: DOUBT},
        ("unknown",),
    )
    assert 'write unique = ["args"]' in attached.text(attached.page("3"))


def test_an_empty_sandbox_allows_no_rerun_after_the_successes_were_pruned(team, attach, system):
    system.answers(200, {"object": "list", "data": [], "has_more": False})
    add(team, "unknown", "ch_1")
    Keeper(attached := attach()).ask()
    assert attached.ours.execute("SELECT verdict FROM reconcile_run").fetchall() == [(DOUBT,)]
    assert (attached.form("ch_1", "redrive"), "known_success = {" in attached.text(attached.page("ch_1"))) == (
        None,
        True,
    )


def test_an_answer_from_before_an_upgrade_of_the_rules_is_asked_for_again(team, attach, provider, monkeypatch):
    add(team, "unknown", "ch_1")
    with monkeypatch.context() as earlier_release:
        earlier_release.setattr(job_types, "_LOOKUP_RULES", 1)
        Keeper(attached := attach(), RECIPE).ask()
    assert attached.form("ch_1", "redrive")
    team.run("DELETE FROM work_item WHERE state = 'succeeded'")
    upgraded = Keeper(attached, RECIPE)
    assert attached.form("ch_1", "redrive") is None
    upgraded.ask()
    assert attached.ours.execute("SELECT verdict FROM reconcile_run ORDER BY run_id").fetchall() == [(NO,), (DOUBT,)]
