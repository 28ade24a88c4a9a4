"""The keeper with a file, on rows of a worker with plain statements."""

import hashlib
import io
import re
import signal
from pathlib import Path
from uuid import uuid4

import pytest
from django.core.management import CommandError, call_command
from django.urls import reverse

from fencewatch.dashboard.services import actions
from fencewatch.dashboard.services.caller import Caller
from fencewatch.workitems.features.foreign import job_types, lookup_file, payloads, runner
from fencewatch.workitems.features.foreign.toml_file import BadFile
from fencewatch.workitems.features.readiness.board import board
from fencewatch.workitems.features.readiness.inventory import inventory
from fencewatch.workitems.jobs.registration.job_type_table import difference
from tests.factories.actions import act, age_items, seen
from tests.factories.items import add_job_type, guard_off, row
from tests.factories.late_outcomes import doubles
from tests.factories.lookups import NOT_FOUND, is_made_up
from tests.factories.people import add_person, signed_in
from tests.factories.plain_worker import CLAIM, COMPLETE, claimed_by, quarantined_by, swept
from tests.factories.second_person import request_verb
from tests.fixtures.processes import wait_until

BODY = b'{"cents": 5}'
KNOWN = 'known_success = { tenant_id = "tenant-north", operation_id = "op-0", at = 2020-03-01 }'
FILE = """
[job_types.refund.reconcile]
url = "${SYSTEM}/{tenant_id}/{operation_id}"
not_found = "did not happen"
not_found_text = "{}"
KNOWN
[job_types.refund.payloads]
url = "${SYSTEM}/files/{payload_ref}"
""".replace("KNOWN", KNOWN)
SLOW = """
[job_types.slow]
operation_prefix = "slow-"
reconcile.url = "${OTHER_SYSTEM}/{tenant_id}/{operation_id}"
"""
PAGE = (Path(__file__).parents[3] / "docs/migrate/job-types-file.md").read_text()


@pytest.fixture
def system(system):
    """It passes a trial on the known success `op-0`. What a test sets with `answers` is its reply to all else."""

    def answer(path, _):
        if path.endswith("op-0"):
            return 200, {"id": "re_0", "job": "op-0", "status": "paid"}
        return NOT_FOUND if is_made_up(path) else system.reply

    system.answer_to = answer
    return system


@pytest.fixture
def tenant(tenants):
    return tenants[0]


@pytest.fixture
def ada(tenant):
    return add_person("ada", tenant)


@pytest.fixture
def keeper(read, database, monkeypatch):
    """Declares a file, and returns a runner that the test drives step by step."""
    monkeypatch.setattr(runner, "POLL_SECONDS", 0.01)

    def keeper(text):
        job_types.declare(declared := read(text))
        runner.assign()
        return runner.Runner(declared)

    return keeper


def until(keeper, happened):
    wait_until(lambda: keeper.step() or happened(), what="the keeper's result")


def verdicts(superuser):
    return [
        one for (one,) in superuser.execute("SELECT verdict FROM reconcile_run WHERE verdict <> '' ORDER BY run_id")
    ]


def checks(superuser):
    return superuser.execute("SELECT ended_as, reason FROM payload_check WHERE ended_as <> '' ORDER BY 1").fetchall()


def with_hash(superuser, digest):
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET payload_hash = %s", [digest])


@pytest.mark.parametrize(
    ("target", "verdict", "because"),
    [
        ("", "did_not_happen", "second_person_needed"),
        ('target = "checks the fence"', "did_not_happen", None),
        ('target = "drops repeats"\nremembers_keys = "24h"', "did_not_happen", None),
        ('target = "drops repeats"\nremembers_keys = "1s"', "did_not_happen", "second_person_needed"),
        ('target = "checks the fence"\nsettle_time = "1h"', "cannot_tell", "no_fresh_answer"),
    ],
)
def test_did_not_happen_is_evidence_for_a_redrive_after_the_settle_time(
    keeper, system, foreign, superuser, tenant, ada, target, verdict, because
):
    digest = swept(foreign, superuser, tenant)
    until(keeper(f"[job_types.refund]\n{target}\n{FILE}"), lambda: verdicts(superuser))
    assert (verdicts(superuser), row(tenant)["state"]) == ([verdict], "unknown")
    assert act(ada, "redrive", digest, seen(tenant)).because == because


@pytest.mark.parametrize(
    ("status", "headline"),
    [(401, "The lookup failed: HTTP 401"), (404, "No certain answer: not found, but the reply lacks")],
)
def test_the_page_says_why_a_look_up_cannot_tell(
    keeper, system, foreign, superuser, tenant, ada, caplog, status, headline
):
    digest = swept(foreign, superuser, tenant)
    system.answers(status, b"<html>")
    until(keeper(FILE), lambda: verdicts(superuser))
    assert headline in signed_in(ada).get(reverse("item", args=[digest.hex()])).text
    assert ("a lookup of refund failed: HTTP 401" in caplog.text) == (status == 401)


def test_a_slow_system_holds_up_no_other(keeper, system, other_system, foreign, superuser, tenant, ada):
    for number in range(runner.CONCURRENCY + 2):
        swept(foreign, superuser, tenant, f"slow-{number}")
    other_system.is_open.clear()
    running = keeper(FILE + SLOW)
    until(running, lambda: len(other_system.paths) == runner.CONCURRENCY)
    digest = swept(foreign, superuser, tenant)
    system.answers(200, {"status": "paid"})
    assert act(ada, "reconcile", digest, seen(tenant)).outcome == "applied"
    until(running, lambda: verdicts(superuser))
    assert (verdicts(superuser), row(tenant)["state"]) == (["happened"], "succeeded")
    assert len(other_system.paths) == runner.CONCURRENCY


def test_a_rate_limit_pauses_the_schedule_but_no_person(keeper, system, foreign, superuser, tenant, ada, monkeypatch):
    monkeypatch.setattr("django.conf.settings.RECONCILE_EVERY_SECONDS", 0)
    system.answers(429, headers={"Retry-After": "600"})
    digest = swept(foreign, superuser, tenant)
    until(running := keeper(FILE), lambda: verdicts(superuser))
    swept(foreign, superuser, tenant, "op-2")
    act(ada, "reconcile", digest, seen(tenant))
    until(running, lambda: len(verdicts(superuser)) > 1)
    assert superuser.execute("SELECT operation_id FROM reconcile_run").fetchall() == [("op-1",)] * 2


def test_a_keeper_with_an_older_file_gives_no_verdict(keeper, system, foreign, superuser, tenant, ada, caplog):
    digest = swept(foreign, superuser, tenant)
    system.answers(200, {"status": "paid"})
    system.is_open.clear()
    until(older := keeper(FILE), lambda: system.paths)
    keeper(FILE.replace("{tenant_id}", "v2/{tenant_id}"))
    system.is_open.set()
    until(older, lambda: verdicts(superuser))
    assert verdicts(superuser) == ["cannot_tell"]
    assert act(ada, "reconcile", digest, seen(tenant)).outcome == "applied"
    older.step()
    assert superuser.execute("SELECT owner FROM reconcile_run WHERE ended_at IS NULL").fetchall() == [(None,)]
    assert caplog.text.count("another file has changed or removed refund") == 1


def test_the_page_says_why_a_store_did_not_answer_and_a_clean_check_allows_the_approval(
    keeper, system, foreign, superuser, tenant
):
    digest, pia = quarantined_by(foreign, tenant), add_person("pia", tenant, role="approver")
    with_hash(superuser, hashlib.sha256(BODY).hexdigest().encode())
    system.answers(503)
    until(running := keeper(FILE), lambda: checks(superuser))
    assert checks(superuser) == [("expired", "payload_missing")]
    assert (
        "The payload was not read: HTTP 503. That may pass"
        in signed_in(pia).get(reverse("item", args=[digest.hex()])).text
    )
    assert act(pia, "approve", digest, seen(tenant)).outcome == "refused"
    system.answers(200, BODY)
    assert act(pia, "check", digest, seen(tenant)).outcome == "applied"
    until(running, lambda: len(checks(superuser)) == 2)
    assert act(pia, "approve", digest, seen(tenant)).because == "second_person_needed"


@pytest.mark.parametrize(
    ("success", "verdict"),
    [
        ("op-0", "did_not_happen"),
        ("slow-0", "cannot_tell"),
        ("of another tenant", "cannot_tell"),
        ("op-1", "cannot_tell"),
    ],
)
def test_a_lookup_by_a_column_is_tested_on_a_success_of_its_job_type_and_tenant(
    keeper, system, other_system, foreign, superuser, tenants, success, verdict
):
    foreign.execute(COMPLETE, claimed_by(foreign, tenants[success.startswith("of")], f"{success}."))
    age_items(superuser, seconds=86_400)
    swept(foreign, superuser, tenants[0])
    with guard_off(superuser):  # with op-1, both rows have one key
        superuser.execute("UPDATE work_item SET payload_ref = json_build_object('key', rtrim(operation_id, '.'))")
    system.answer_to = lambda path, _: (
        (404, b"") if is_made_up(path) or (path.endswith("op-1") and success != "op-1") else (200, {"status": "paid"})
    )
    text = FILE.replace("{operation_id}", "{payload_ref.key}").partition("not_found_text")[0]
    text += 'match = "url"\nunique = ["payload_ref.key"]\nsame_for_all_attempts = ["payload_ref.key"]\n'
    until(keeper(text + SLOW), lambda: verdicts(superuser))
    assert (verdicts(superuser), system.paths[0].endswith("/op-1")) == ([verdict], True)


@pytest.mark.parametrize("is_rejected", [False, True])
@pytest.mark.parametrize(("reply", "state"), [((404, {}), "queued"), ((200, {"status": "paid"}), "succeeded")])
def test_an_approval_keeps_its_payload_check_through_the_last_lookup(
    keeper, system, foreign, superuser, tenant, monkeypatch, reply, state, is_rejected
):
    digest = quarantined_by(foreign, tenant)
    pia, pit = (add_person(name, tenant, role="approver") for name in ("pia", "pit"))
    with_hash(superuser, hashlib.sha256(BODY).digest())
    usual = system.answer_to
    system.answer_to = lambda path, body: (200, BODY) if "files" in path else usual(path, body)
    running = keeper(FILE)
    if is_rejected:
        assert act(pia, "reject", digest, seen(tenant)).state_now == "unknown"
    age_items(superuser, seconds=600)
    if is_rejected:
        until(running, lambda: verdicts(superuser))
        assert act(pia, "approve", digest, seen(tenant)).because == "no_fresh_check"
        assert act(pia, "check", digest, seen(tenant)).outcome == "applied"
    until(running, lambda: checks(superuser))
    request = request_verb(pia, "approve", tenant)
    system.answers(*reply)
    monkeypatch.setattr(actions, "_pause", running.step)
    answer = actions.decide_request(Caller(user_id=pit.pk), request, "agree", reason="read it", token=uuid4())
    assert answer.state_now == row(tenant)["state"] == state


@pytest.mark.parametrize("end", ["succeeded", "failed_terminal"])
@pytest.mark.parametrize("is_taken_over", [True, False])
def test_a_row_that_a_worker_takes_over_is_counted_and_a_plain_retry_is_not(
    keeper, system, foreign, superuser, tenant, is_taken_over, end
):
    system.answers(200, [{"id": f"re_{number}", "job": "op-1", "status": "paid"} for number in (1, 2)])
    running = keeper(FILE.replace("not_found =", 'match.job = "{operation_id}"\nnot_found ='))
    key = claimed_by(foreign, tenant)
    with guard_off(superuser):
        change = (
            "lease_expires_at = now()"
            if is_taken_over
            else "state = 'queued', lease_expires_at = NULL, lease_owner = NULL"
        )
        superuser.execute(f"UPDATE work_item SET {change}")
    key["fence"] = foreign.execute(CLAIM, key).fetchone()[2]
    assert foreign.execute(COMPLETE.replace("'succeeded'", f"'{end}'"), key).rowcount == 1
    until(running, lambda: not superuser.execute("SELECT FROM reconcile_run WHERE ended_at IS NULL").rowcount)
    assert doubles(superuser) == ([(2, True)] if is_taken_over else [])


def test_a_name_that_code_has_is_refused_before_any_change(read, superuser):
    add_job_type("mail")
    with pytest.raises(BadFile, match=r"line 3: .* has the name of a job type in Python code"):
        job_types.declare(read('[job_types.refund]\noperation_prefix = "r"\n[job_types.mail]'))
    assert job_types.fingerprints() == {}


def test_code_and_readiness_take_no_notice_of_job_types_from_a_file(keeper, system, other_system, tenant):
    keeper(FILE + SLOW)
    keeper(FILE)
    assert (difference({}).gone, board()) == ([], ())
    assert [one.facts.name for one in inventory()] == ["legacy", "refund"]
    assert "refund" in signed_in(add_person("root", None)).get("/job-types/").text


def test_the_examples_of_the_page_run(keeper, system, shop, foreign, superuser, tenant, monkeypatch):
    monkeypatch.setenv("PAY_TOKEN", "hunter-two")
    shop.execute("CREATE TABLE refund_request AS SELECT %s tenant, 'r' reference, %s body", [tenant, BODY.decode()])
    shop.execute("CREATE TABLE booking AS SELECT %s AS tenant, 'seat-1' AS id, 'booked' AS stage", [tenant])
    shop.execute("INSERT INTO booking VALUES (%s, 'seat-op-0', 'booked')", [tenant])
    for operation in ("refund-op-0", "seat-op-0"):
        foreign.execute(COMPLETE, claimed_by(foreign, tenant, operation))
    for operation in ("refund-1", "seat-1"):
        swept(foreign, superuser, tenant, operation)
    for operation in ("refund-2", "seat-2"):
        quarantined_by(foreign, tenant, operation)
    with guard_off(superuser):
        change = (
            "UPDATE work_item SET payload_hash = sha512(%s), payload_ref = 'bookings/1' WHERE operation_id ~ 'seat'"
        )
        superuser.execute("UPDATE work_item SET payload_hash = sha256(%s)", [body := b'{"status": "paid"}'])
        superuser.execute(change, [body])
    shop.execute("UPDATE refund_request SET body = %s", [body.decode()])
    system.answers(200, body)
    for done, example in enumerate(re.findall(r"```toml\n(.*?)```", PAGE, re.DOTALL), start=1):
        running = keeper(re.sub(r"https://\w+\.example", system.url, example))
        until(running, lambda done=done: len(checks(superuser)) == len(verdicts(superuser)) == done)
    assert verdicts(superuser) == ["happened"] * 2
    assert set(checks(superuser)) == {("checked", "schema_invalid"), ("checked", None)}


def test_the_page_names_every_key():
    keys = {*job_types._KEYS, *lookup_file._KEYS, *payloads._KEYS, *payloads.HASHES}
    assert {key for key in keys if f"`{key}`" not in PAGE} == set()


def test_check_only_reads_the_file(file, system):
    file.write_text(FILE)
    call_command("keeper", "--job-types", str(file), "--check", stdout=(said := io.StringIO()))
    assert said.getvalue().splitlines() == [
        'refund: all other rows; target: unprotected; "not found" means: did not happen; payloads: sha256',
        f"{file} is valid.",
    ]
    file.write_text(FILE + "hash = 5")
    with pytest.raises(CommandError, match="line 9: hash must be"):
        call_command("keeper", "--job-types", str(file), "--check")


@pytest.mark.parametrize("by_setting", [False, pytest.param(True, marks=pytest.mark.long)])
def test_the_keeper_runs_in_a_folder_of_setup_and_gives_away_no_secret(
    start_process, database, file, system, foreign, superuser, tenant, by_setting
):
    urls = {name: value for name, value in database.environment.items() if re.fullmatch("FENCEWATCH_.*_URL", name)}
    settings = file.with_name("fencewatch.env")
    settings.touch(0o600)
    written = urls | ({"FENCEWATCH_JOB_TYPES": file} if by_setting else {})
    settings.write_text("".join(f"{name}={value}\n" for name, value in written.items()))
    file.write_text(FILE.replace("not_found ", 'headers = { Authorization = "${TOKEN}" }\nnot_found '))
    swept(foreign, superuser, tenant)
    system.answers(404, {}, {"Content-Location": f"/{tenant}/op-1"})
    process, log = start_process(
        *("-m", "fencewatch", "keeper", *([] if by_setting else ["--job-types", str(file)])),
        **dict.fromkeys(urls),
        FENCEWATCH_ENV_FILE=str(settings),
        FENCEWATCH_LOG_LEVEL="DEBUG",
        TOKEN="hunter-two",
        SYSTEM=system.url,
    )
    wait_until(lambda: verdicts(superuser), what="a verdict", process=process)
    process.send_signal(signal.SIGTERM)
    assert process.wait() == 0
    assert (verdicts(superuser), system.headers[0]["Authorization"]) == (["did_not_happen"], "hunter-two")
    assert f"Job types from {file}: refund." in log.read_text()
    stored = superuser.execute("SELECT (SELECT json_agg(t) FROM job_type t), json_agg(r.evidence) FROM reconcile_run r")
    everything = log.read_text() + str(stored.fetchone())
    assert [private for private in ("hunter-two", tenant, "op-1") if private in everything] == []


@pytest.mark.long
def test_a_service_without_the_owner_runs_only_what_was_declared(start_process, file, system, superuser):
    def keeper(*words, **variables):
        return start_process("-m", "fencewatch", "keeper", *words, SYSTEM=system.url, **variables)

    file.write_text(FILE)
    process, log = keeper("--job-types", str(file), FENCEWATCH_OWNER_DATABASE_URL=None)
    assert (process.wait(), "--declare" in log.read_text(), job_types.fingerprints()) == (1, True, {})
    assert keeper("--job-types", str(file), "--declare")[0].wait() == 0
    process, log = keeper(FENCEWATCH_LOG_LEVEL="INFO")
    wait_until(lambda: "is the leader" in log.read_text(), what="the keeper without a file", process=process)
    process, log = keeper("--job-types", str(file), FENCEWATCH_OWNER_DATABASE_URL=None)
    wait_until(lambda: "Job types from" in log.read_text(), what="the keeper with the file", process=process)
