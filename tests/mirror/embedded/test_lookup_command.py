"""`fencewatch attach` with lookups, on a table with serial ids. Effects are counted at the provider."""

import json
import re

import httpx
import pytest

from tests.factories.lookups import DOUBT, NO, NOT_FOUND, YES, Provider, is_made_up
from tests.fixtures.attach_folder import WHY, Folder, words
from tests.fixtures.processes import WAIT_SECONDS, wait_until
from tests.mirror.refunds import RECIPE

pytestmark = pytest.mark.programs

TABLE = """
DROP TABLE work_item;
CREATE TABLE jobs (id serial PRIMARY KEY, kind text, status text, key text, args jsonb, created_at timestamptz);
CREATE TABLE ledger (id, key) AS VALUES (6, 'ledger-0'), (7, 'ledger-1')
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
REFUNDS = (
    RECIPE.replace('operation_prefix = "ch_"', "").replace("={operation_id}", "={args.charge}").replace('"5m"', '"1s"')
) + '\nsame_for_all_attempts = ["args.charge"]'
EVERY_ATTEMPT = 'same_for_all_attempts = ["key"]\n'
BY_COLUMN = 'url = "${OTHER_SYSTEM}/r/{key}"\n'
ONE, LIST = BY_COLUMN + 'match = "url"\n' + EVERY_ATTEMPT, EVERY_ATTEMPT + 'url = "${OTHER_SYSTEM}/records?key={key}"\n'
MATCHED = LIST + 'match.key = "{key}"\nlist_field = "items"\n'
PAID, FAILED = ({"id": f"r_{status}", "key": "KEY", "status": status} for status in ("succeeded", "failed"))
OAUTH = 'oauth = { token_url = "${OTHER_SYSTEM}/token", client_id = "a", client_secret = "${SYSTEM}" }\n'
OTHERS = [PAID | {"id": f"r_{number}", "key": f"other{number}"} for number in range(12)]
PARTS = PAID | {"parts": [{"status": "succeeded"}, {"status": "failed"}]}
COPIES = [PAID | {"id": f"event_{to}", "recipient": to, "mail": "m1"} for to in "ab"]
# By job type: its lookup, the reply about its unknown row, the verdict, and a part of the item's page.
CASES = {
    "paid": (ONE, (200, PAID), YES, "It happened"),
    "constant": (ONE, (200, PAID), DOUBT, "also finds a made-up job"),
    "absent": (ONE, (404, {}), NO, "It did not happen"),
    "unmatched": (LIST, (200, [PAID]), DOUBT, "match = {"),
    "capture": (ONE + 'happened = ["succeeded"]', (200, PAID | {"status": "requires_capture"}), DOUBT, "not name the"),
    "proxy": (ONE, (404, b"404 page not found"), DOUBT, "a proxy's"),
    "wrongkey": (ONE + 'not_found_text = "missing"', (404, b"missing"), DOUBT, "does not find a known success"),
    "paged": (MATCHED, (200, {"items": [], "nextPageToken": "a"}), DOUBT, "more pages"),
    "index": (MATCHED, (200, {"items": [], "object": "search_result"}), DOUBT, "search index"),
    "forgotten": (ONE + 'remembers_records = "30m"', (404, {}), DOUBT, "may have forgotten"),
    "retried": (
        ONE + 'did_not_happen = ["failed"]',
        (200, FAILED | {"retry_if_possible": True}),
        DOUBT,
        "may try it again",
    ),
    "posted": (
        OAUTH + 'url = "${OTHER_SYSTEM}/r"\nmethod = "POST"\nbody.key = "{key}"\nmatch = "url"',
        (200, PAID),
        YES,
        "It happened",
    ),
    "wrapped": (LIST, (200, {"TotalCount": 1, "Messages": [PAID]}), DOUBT, "match = {"),
    "twelve": (MATCHED, (200, {"items": OTHERS}), DOUBT, "paging = { size = 100 }"),
    "short": (MATCHED + "paging.size = 13", (200, {"items": OTHERS}), NO, "It did not happen"),
    "attempts": (
        BY_COLUMN + 'match.metadata.ref = "{key}"\ndid_not_happen = ["failed"]',
        *((200, FAILED | {"metadata": {"ref": "KEY"}}), DOUBT, EVERY_ATTEMPT.strip()),
    ),
    "refund": (BY_COLUMN, (200, PAID), DOUBT, 'write match = "url"'),
    "reimburse": (BY_COLUMN, (200, PAID), DOUBT, 'write match = "url"'),
    "unmarked": (MATCHED + 'paging = "none"', (200, {"items": []}), DOUBT, "a known success from before this item"),
    "parts": (
        MATCHED + 'status_field = "parts.0.status"\ndid_not_happen = ["failed"]',
        *((200, {"items": [PARTS]}), DOUBT, "statuses that disagree"),
    ),
    "deleted": (
        MATCHED + 'paging = "none"\nnot_found_text = "items"',
        (200, {"items": []}),
        DOUBT,
        "known_success = {",
    ),
    "named": (
        MATCHED + 'paging = "none"\nknown_success = { key = "named-0", at = 2020-01-01 }',
        *((200, {"items": []}), NO, "It did not happen"),
    ),
    "copied": (
        MATCHED + 'effect_field = "mail"\npaging = "until an empty page"',
        (200, {"items": COPIES, "next": "/2"}),
        YES,
        "It happened",
    ),
    "unsent": (MATCHED + 'paging = "until an empty page"', (200, {"items": [], "next": "/2"}), NO, "It did not happen"),
    "redriven": (MATCHED + 'did_not_happen = ["failed"]', (200, {"items": [FAILED, PAID]}), YES, "It happened"),
    "twin": (ONE, (200, PAID), DOUBT, "another row has the same key"),
    "ledger": (
        'database = "${SHOP}"\nquery = "SELECT id FROM ledger WHERE key = :key"\nwithout_status = "happened"\nmatch = "query"',
        *(None, YES, "It happened"),
    ),
}


@pytest.fixture
def folder(tmp_path, team):
    team.run(f"{TABLE}; GRANT UPDATE ON jobs TO {team.role}")
    tmp_path.chmod(0o711)
    (made := Folder(tmp_path / "ops")).path.mkdir()
    (made.path / "profile.toml").write_text(PROFILE)
    yield made
    made.close()


def add(team, kind, status, key=""):
    """Insert a job and return its id. A succeeded job is made older than all other rows."""
    statement = (
        'INSERT INTO jobs VALUES (DEFAULT, %s, %s, %s, \'{"charge": "ch_1"}\', now() - %s::interval) RETURNING id::text'
    )
    return team.superuser.execute(statement, [kind, status, key, "2h" if status == "succeeded" else "1h"]).fetchone()[0]


def attach(folder, team, text):
    (folder.path / "job-types.toml").write_text(text)
    files = ("--profile", "profile.toml", "--job-types", "job-types.toml")
    return folder.attach("--url", team.url, "--user", "ada", "--user", "ben", *files, SHOP=team.url)


def verdicts(folder, operations):
    asked = "SELECT operation_id, verdict FROM reconcile_run WHERE verdict <> '' AND NOT evidence ? 'settle_time'"
    wait_until(lambda: dict(folder.ask(asked)).keys() >= set(operations), what="the lookups")
    found = dict(folder.ask(asked))
    return [found[one] for one in operations]


def test_each_reply_to_a_lookup_gets_the_verdict_that_it_proves(folder, team, system, other_system):
    def answer(path, body):
        if path == "/token":
            return 200, {"access_token": "t"}
        if is_made_up(path + body.decode()) and "constant" not in path:
            return (200, {"items": []}) if "records" in path else NOT_FOUND
        key, kind, number = re.search(r"(([a-z]+)-(\w+))", path + body.decode()).groups()
        success = {"items": [PAID]} if "list_field" in CASES[kind][0] else PAID | {"metadata": {"ref": "KEY"}}
        is_missed = kind == "wrongkey" or (kind, number) == ("unmarked", "0")
        status, reply = (200, success) if number in ("0", "2") and not is_missed else CASES[kind][1]
        return status, reply if isinstance(reply, bytes) else json.loads(json.dumps(reply).replace("KEY", key))

    other_system.answer_to = answer
    ids = [add(team, kind, "succeeded", f"{kind}-0") and add(team, kind, "unknown", f"{kind}-1") for kind in CASES]
    add(team, "twin", "succeeded", "twin-1")
    team.run("DELETE FROM jobs WHERE key IN ('deleted-0', 'named-0')")
    team.run("INSERT INTO jobs VALUES (DEFAULT, 'unmarked', 'succeeded', 'unmarked-2', NULL, now())")
    common = 'not_found = "did not happen"\nunique_across_tenants = true\nunique = ["key"]'
    sections = {kind: f"[job_types.{kind}.reconcile]\n{common}\n{case[0]}\n" for kind, case in CASES.items()}
    running = attach(folder, team, "".join(sections.values()))
    assert dict(zip(CASES, verdicts(folder, ids), strict=True)) == {kind: case[2] for kind, case in CASES.items()}
    ada, rows = running.user("ada"), dict(team.run("SELECT id::text, status FROM jobs").fetchall())
    for operation, (*_, verdict, said) in zip(ids, CASES.values(), strict=True):
        page = folder.page(operation)  # the page hides the answer while a scheduled lookup is running again
        wait_until(lambda said=said, page=page: said in ada.text(page), what=said)
        assert rows[operation] == ("succeeded" if verdict == YES else "unknown")
    assert re.search(r"The lookup of unmatched: .* match = \{", running.said)

    trial = ("keeper", "--check", "--try-lookups", "--job-types", "other.toml")
    (folder.path / "other.toml").write_text(sections["absent"] + sections["wrongkey"] + sections["constant"])
    said = folder.refusal(*trial)
    assert "absent concludes:\n  A succeeded row: happened (succeeded).\n  A made-up key: did not happen" in said
    assert "not shown to work: wrongkey, constant." in said
    assert folder.ask("SELECT FROM double_effect") == []
    (folder.path / "other.toml").write_text(sections["unmatched"] + sections["twelve"])
    said = folder.refusal(*trial)
    assert ('match = { "metadata.ref" = "{key}" }  # if' in said, "paging = { size = N }" in said) == (True, True)
    (folder.path / "other.toml").write_text(sections["absent"].replace("key", "kee"))
    assert "names kee, which is no column" in folder.refusal(*trial)


@pytest.mark.every_commit
def test_a_late_refund_stops_a_redrive_by_page_api_command_or_batch(folder, team, system):
    provider = Provider(system)
    provider.refund("ch_1", by=add(team, "refund", "succeeded"))
    provider.refund("ch_2", by="")  # a partial refund by the support desk
    by_page, by_api, by_command, plain, too_late, *in_batch = unknown = [
        add(team, "refund", "unknown") for _ in range(7)
    ]
    approved, rejected = (add(team, "refund", "quarantined") for _ in "12")
    team.run(f"""UPDATE jobs SET args = '{{"charge": "ch_2"}}' WHERE id = {plain}""")
    running = attach(folder, team, REFUNDS)
    of_ada, of_ben = ({"FENCEWATCH_TOKEN": folder.token(name, running.passwords[name])} for name in ("ada", "ben"))
    assert verdicts(folder, unknown) == [NO] * 7
    ada, ben = running.user("ada"), running.user("ben")

    def late_call_after_request(operation, verb="redrive"):
        assert ada.send(ada.form(folder.page(operation), verb)).status_code == 303
        provider.refund("ch_1", by=operation)
        return ben.form("/requests/", "agree")

    def work():
        with team.superuser.transaction():
            for (one,) in team.run("UPDATE jobs SET status = 'succeeded' WHERE status = 'queued' RETURNING id::text"):
                provider.refund("ch_2" if one == plain else "ch_1", by=one)

    ada.act(folder.page(rejected), "reject")
    assert "it had happened already" in words(ben.send(late_call_after_request(by_page)))
    assert "it had happened already" in words(ben.send(late_call_after_request(approved, "approve")))
    answer = httpx.post(
        f"{running.url}/api/v1/requests/{late_call_after_request(by_api)[1]['of']}/agree",
        json={"reason": WHY},
        headers={"Authorization": f"Bearer {of_ben['FENCEWATCH_TOKEN']}"},
        timeout=WAIT_SECONDS,
        trust_env=False,
    )
    assert (answer.status_code, answer.json()["code"]) == (409, "already_happened")
    request = late_call_after_request(by_command)[1]["of"]
    assert "says that it happened" in folder.run("work", "agree", request, "--reason", WHY, status=3, **of_ben)
    ada.act(folder.page(plain), "redrive", second=ben)
    ada.act(folder.page(too_late), "redrive", second=ben)
    provider.refund("ch_1", by=too_late)
    provider.refund("ch_1", by=in_batch[0])
    batch = json.loads(folder.run("batch", "new", "redrive", "--state", "unknown", "--json", **of_ada))["batch"]
    folder.run("batch", "start", batch, "--reason", WHY, **of_ada)
    folder.run("batch", "agree", batch, "--reason", WHY, **of_ben)
    wait_until(lambda: work() or "2 Done once" in ada.text(f"/batches/{batch}/"), what="the batch is counted")
    wait_until(lambda: "1 item of refund happened twice" in ada.text(), what="the double is reported")
    assert {one: provider.effects(one) for one in (*unknown, approved, rejected) if provider.effects(one) != 1} == {
        too_late: 2,
        rejected: 0,
    }
    assert "Traceback" not in running.said


@pytest.mark.every_commit
def test_the_command_fails_a_query_that_says_paid_for_any_job_or_fails_on_a_made_up_one(folder, team):
    charge = "CAST(:args AS jsonb) ->> 'charge'"
    queries = {
        "constant": f"SELECT 'paid' WHERE {charge} <> ''",
        "failing": "SELECT 'paid' WHERE 1 / (SELECT count(*) FROM jobs WHERE id = :operation_id) = 1",
        "right": "SELECT 'paid' FROM jobs WHERE status = 'succeeded' AND id = :operation_id",
    }
    for kind in queries:
        add(team, kind, "succeeded")
    team.run("UPDATE jobs SET args = jsonb_build_object('charge', 'ch_' || id)")
    common = 'database = "${SHOP}"\nmatch = "query"\nunique_across_tenants = true'
    attach(folder, team, "".join(f'[job_types.{k}.reconcile]\n{common}\nquery = "{q}"\n' for k, q in queries.items()))
    said = folder.run("keeper", "--check", "--try-lookups", status=1, SHOP=team.url)
    assert "not shown to work: constant, failing." in said
    assert ("A made-up args: happened" in said, "SQLSTATE 22012), when asked about a made-up job" in said) == (
        True,
        True,
    )


def test_an_unpaid_row_with_the_id_of_a_paid_one_stays_unknown_and_its_page_says_why(folder, team, system):
    (folder.path / "profile.toml").write_text(PROFILE.replace("[write]", 'operation_id = "key"\n[write]'))
    provider = Provider(system)
    for status, key in (("succeeded", "ch_1"), ("dead", "ch_1"), ("dead", "ch_2")):
        add(team, "refund", status, key)
    provider.refund("ch_1")
    provider.refund("ch_2")
    running = attach(folder, team, RECIPE.replace('operation_prefix = "ch_"', "").replace('"5m"', '"1s"'))
    assert verdicts(folder, ["ch_1", "ch_2"]) == [DOUBT, YES]
    ada, page = running.user("ada"), folder.page("ch_1")
    wait_until(lambda: "another row has or had the same id" in ada.text(page), what="the page says why")
    assert folder.ask("SELECT state FROM work_item WHERE operation_id = 'ch_1'") == [("unknown",)]
    assert team.run("SELECT status FROM jobs ORDER BY id").fetchall() == [("succeeded",), ("dead",), ("succeeded",)]
