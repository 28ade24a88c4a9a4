"""A notice is sent once, and again when there is more work or after a day. A failed channel does not stop the others."""

import re
import threading
from collections.abc import Iterator
from contextlib import ExitStack
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
from django.db import connections
from django.test import override_settings

from fencewatch.demo import servers
from fencewatch.workitems import protocol
from fencewatch.workitems.features.alerting.notifications import tasks
from fencewatch.workitems.features.alerting.notifications.channels import Channel, Message, Sent
from fencewatch.workitems.features.alerting.notifications.notifier import notify
from fencewatch.workitems.identifiers import show
from fencewatch.workitems.states import State
from tests.factories.actions import seen
from tests.factories.batches import preview, start
from tests.factories.database_dump import rows
from tests.factories.items import add_job_type, claim_one, enqueue, guard_off, make_item, quarantine
from tests.factories.jobs import expire_key_records
from tests.factories.many_items import fill
from tests.factories.notice_receivers import SECRET, Webhook, send_until, webhook
from tests.factories.people import add_person
from tests.factories.second_person import send_request
from tests.fixtures.cluster import Cluster, Database


@pytest.fixture
def hook() -> Iterator[Webhook]:
    with webhook() as seen:
        yield seen


@pytest.fixture
def north(tenants: tuple[str, str]) -> str:
    add_job_type()
    return tenants[0]


def channel(*urls: str, name: str = "oncall", **more: Any) -> Channel:
    return Channel(
        **{"name": name, "urls": urls, "states": ("unknown", "quarantined", "failed_terminal", "stalled"), **more}
    )


def pass_time(superuser: Any, **length: int) -> None:
    """Move all stored times of the notices into the past."""
    ago = "make_interval(" + ", ".join(f"{unit} => {number}" for unit, number in length.items()) + ")"
    superuser.execute(f"UPDATE notice SET sent_at = sent_at - {ago}")
    superuser.execute(
        f"UPDATE notice_channel SET sent_at = sent_at - {ago}, tried_at = tried_at - {ago}, leased_until = leased_until - {ago}"
    )


def channels_now(superuser: Any) -> dict[str, tuple[bool, str | None]]:
    """The error of each channel, if it has one."""
    found = superuser.execute("SELECT channel, failing_since IS NOT NULL, failure FROM notice_channel").fetchall()
    return {name: (fails, failure) for name, fails, failure in found}


# ---------------------------------------------------------------------------------------------------------------------
# When
# ---------------------------------------------------------------------------------------------------------------------
def test_new_work_is_told_once_and_the_same_work_is_not_told_again(hook: Webhook, north: str, superuser: Any) -> None:
    one = channel(hook.url)
    assert notify([one]) == 0
    make_item(State.UNKNOWN, north)
    assert notify([one]) == 1
    assert [notify([one]) for _ in range(2)] == [0, 0]
    pass_time(superuser, hours=23)
    assert notify([one]) == 0
    assert len(hook.got) == 1
    assert hook.got[0]["title"] == "Fencewatch: 1 unknown"


def test_more_work_is_told_once_it_was_quiet_for_long_enough(hook: Webhook, north: str, superuser: Any) -> None:
    one = channel(hook.url, quiet_minutes=5)
    make_item(State.UNKNOWN, north)
    notify([one])
    make_item(State.UNKNOWN, north, "op-2")
    pass_time(superuser, mins=4)
    assert notify([one]) == 0
    pass_time(superuser, mins=2)
    assert notify([one]) == 1
    assert hook.got[1]["title"] == "Fencewatch: 2 unknown"
    assert notify([one]) == 0


def test_work_that_waits_on_is_told_again_after_a_day_and_says_so(hook: Webhook, north: str, superuser: Any) -> None:
    one = channel(hook.url, remind_hours=24)
    make_item(State.QUARANTINED, north)
    notify([one])
    pass_time(superuser, hours=25)
    assert notify([one]) == 1
    assert hook.got[1]["title"] == "Fencewatch reminder: 1 quarantined"
    assert hook.got[1]["message"].startswith("Reminder: quarantined, test.job: 1 waiting")
    assert notify([one]) == 0


def test_failures_are_an_ending_told_once_and_never_reminded_of(hook: Webhook, north: str, superuser: Any) -> None:
    one = channel(hook.url)
    make_item(State.FAILED_TERMINAL, north)
    make_item(State.FAILED_TERMINAL, north, "old")
    with guard_off(superuser):
        superuser.execute(
            "UPDATE work_item SET updated_at = updated_at - interval '25 hours' WHERE operation_id = 'old'"
        )
    assert notify([one]) == 1
    assert re.search(r"failed, test\.job: 1 in the last day, the first \d+ s ago", hook.texts[0])
    assert "billing (service owner)" in hook.texts[0]
    pass_time(superuser, hours=25)
    assert notify([one]) == 0


def test_what_came_back_after_it_was_gone_is_news_at_once(hook: Webhook, north: str, superuser: Any) -> None:
    one = channel(hook.url, quiet_minutes=5)
    make_item(State.UNKNOWN, north)
    notify([one])
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET state = 'succeeded'")
    assert notify([one]) == 0
    make_item(State.UNKNOWN, north, "op-2")
    assert notify([one]) == 0  # what comes and goes all the time is told no oftener than anything else
    pass_time(superuser, mins=6)
    assert notify([one]) == 1
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET state = 'succeeded'")
    pass_time(superuser, mins=6)
    assert notify([one]) == 0
    assert superuser.execute("SELECT count(*) FROM notice").fetchone() == (0,)
    make_item(State.UNKNOWN, north, "op-3")
    assert notify([one]) == 1


def test_a_row_that_was_committed_late_below_the_mark_is_news(hook: Webhook, north: str, superuser: Any) -> None:
    one = channel(hook.url)
    make_item(State.UNKNOWN, north)
    make_item(State.UNKNOWN, north, "late")
    notify([one])
    with guard_off(superuser):  # as if the second had been committed only now, with the time that it was written at
        superuser.execute(
            "UPDATE work_item SET updated_at = updated_at - interval '1 minute' WHERE operation_id = 'late'"
        )
    superuser.execute("UPDATE notice SET waiting = 1")
    pass_time(superuser, mins=6)
    assert notify([one]) == 1


def test_stalled_work_is_told_after_a_minute_and_going_from_lying_to_lapsed_is_no_news(
    hook: Webhook, north: str, superuser: Any
) -> None:
    one = channel(hook.url, states=("stalled",))
    enqueue(north)
    claim_one()
    superuser.execute("UPDATE work_item SET lease_expires_at = clock_timestamp() - interval '30 seconds'")
    assert notify([one]) == 0
    with guard_off(superuser):
        superuser.execute(
            "UPDATE work_item SET lease_expires_at = clock_timestamp() + interval '1 hour',"
            " claimed_at = clock_timestamp() - interval '10 minutes', progress_at = NULL"
        )
    assert notify([one]) == 1
    assert "stalled, test.job: 1 waiting, the oldest for 8 min" in hook.texts[0]
    pass_time(superuser, mins=6)
    superuser.execute("UPDATE work_item SET lease_expires_at = clock_timestamp() - interval '2 minutes'")
    assert notify([one]) == 0


# ---------------------------------------------------------------------------------------------------------------------
# Who and what
# ---------------------------------------------------------------------------------------------------------------------
def test_a_channel_hears_of_its_states_job_types_and_tenants_in_one_message(
    hook: Webhook, tenants: tuple[str, str], superuser: Any
) -> None:
    for name in ("billing.charge", "billing.refund", "mail.send"):
        add_job_type(name)
        for tenant in tenants:
            make_item(State.UNKNOWN, tenant, f"{name}-1", job_type=name)
            make_item(State.QUARANTINED, tenant, f"{name}-2", job_type=name)
    (digest,) = superuser.execute("SELECT tenant_digest FROM tenant WHERE tenant_id = %s", [tenants[1]]).fetchone()
    with webhook() as other:
        all_of_it = channel(hook.url, name="all", states=("unknown", "quarantined"), job_types=("billing.*",))
        of_south = channel(other.url, name="south", states=("unknown",), tenants=(bytes(digest),))
        assert notify([all_of_it, of_south]) == 2
        assert len(hook.got) == len(other.got) == 1
        assert hook.got[0]["title"] == "Fencewatch: 4 unknown, 4 quarantined"
        assert "mail.send" not in hook.texts[0]
        assert hook.texts[0].count("2 waiting") == 4
        assert other.got[0]["title"] == "Fencewatch: 3 unknown"
        assert "mail.send: 1 waiting" in other.texts[0]


def test_a_line_names_the_oldest_by_digest_the_owner_and_the_list(hook: Webhook, north: str, superuser: Any) -> None:
    for number in range(5):
        make_item(State.UNKNOWN, north, f"op-{number}")
    found = superuser.execute("SELECT op_digest FROM work_item ORDER BY updated_at LIMIT 3").fetchall()
    with override_settings(URL="https://ops.example", FORCE_SCRIPT_NAME="/fence"):
        notify([channel(hook.url)])
    text = hook.got[0]["message"]
    assert "Oldest: " + ", ".join(show(bytes(digest)) for (digest,) in found) + "." in text
    assert "Next: On-call, with payments." in text
    assert "https://ops.example/fence/work/?state=unknown&type=test.job&order=oldest" in text
    assert "What to do: https://ops.example/fence/runbooks/many-unknown/?type=test.job" in text


def test_a_line_names_the_runbook_that_the_job_type_has_of_its_own(hook: Webhook, north: str) -> None:
    add_job_type(runbook="https://wiki.example/payouts")
    make_item(State.UNKNOWN, north)
    with override_settings(URL="https://ops.example"):
        notify([channel(hook.url)])
    assert "\nWhat to do: https://wiki.example/payouts" in hook.got[0]["message"]
    assert "/runbooks/" not in hook.got[0]["message"]


def test_a_line_says_what_went_wrong_and_how_often(hook: Webhook, tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type("payout.send")
    codes = ["ambiguous:ReadTimeout"] * 3 + ["cannot_tell"] * 2 + ["ambiguous:http_503"]
    for number, code in enumerate(codes):
        enqueue(tenants[0], f"op-{number}", job_type="payout.send")
        protocol.park(claim_one(job_type="payout.send"), outcome_code=code)
    quarantine(tenants[1], "op-1", job_type="payout.send")
    notify([channel(hook.url)])
    unknown, quarantined = hook.got[0]["message"].splitlines()
    assert re.sub(r"\d+ s:", "N s:", unknown).startswith(
        "unknown, payout.send: 6 waiting, the oldest for N s: the call timed out (3), no answer about it (2). Oldest: op_"
    )
    assert re.search(r"the oldest for \d+ s: /amount has the wrong type \(1\)\. Oldest: op_", quarantined)
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET fault = E'/<!channel> [now](http://evil.example)*x* type'")
    pass_time(superuser, hours=25)
    notify([channel(hook.url)])
    assert "/?channel? ?now?(http:?evil.example)?x? has the wrong type (1)" in hook.got[1]["message"]
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET outcome_code = 'ambiguous: no mailbox for jane@example.com'")
    pass_time(superuser, hours=25)
    notify([channel(hook.url)])
    assert (" other error (6)" in hook.got[2]["message"], "jane" in str(hook.got[2])) == (True, False)


def test_the_link_leads_to_the_work_that_the_line_counts(
    hook: Webhook, tenants: tuple[str, str], superuser: Any
) -> None:
    from tests.factories.people import add_person, digest_of, signed_in

    add_job_type()
    for state in (State.UNKNOWN, State.QUARANTINED, State.FAILED_TERMINAL):
        make_item(state, tenants[0], state)
    client = signed_in(add_person("noor", tenants[0]))
    with override_settings(URL="http://testserver"):
        notify([channel(hook.url)])
    links = [line for line in hook.got[0]["message"].splitlines() if line.startswith("http")]
    assert len(links) == 3
    for link in links:
        state = link.partition("state=")[2].partition("&")[0]
        assert digest_of(tenants[0], state) in client.get(link.removeprefix("http://testserver")).content.decode()


def test_a_digest_of_many_job_types_is_cut_and_says_so(hook: Webhook, north: str) -> None:
    for number in range(25):
        make_item(State.UNKNOWN, north, f"op-{number}", job_type=add_job_type(f"many.job{number}"))
    notify([channel(hook.url)])
    lines = hook.got[0]["message"].splitlines()
    assert len(lines) == 21
    assert lines[-1] == "and 5 more job types and states"


def test_a_name_that_no_code_has_registered_cannot_speak_to_a_chat(hook: Webhook, north: str, superuser: Any) -> None:
    make_item(State.UNKNOWN, north)
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET job_type = E'<!channel> *act* \\n[now](http://evil.example)'")
    notify([channel(hook.url)])
    line = hook.got[0]["message"].splitlines()[0]
    assert "unknown, ?channel?act?now?http:?evil.example?: 1 waiting" in line
    assert "this job type is not registered" in line


def test_no_identifier_and_no_address_is_anywhere_but_where_it_belongs(
    hook: Webhook, tenants: tuple[str, str], superuser: Any, caplog: pytest.LogCaptureFixture
) -> None:
    add_job_type()
    make_item(State.UNKNOWN, tenants[0], "canary-operation")
    with webhook(status=500) as broken:
        notify([channel(hook.url), channel(broken.url, name="broken")])
    assert len(hook.got) == 1
    assert SECRET in hook.paths[0]  # the control
    kept = rows(superuser)
    assert '"oncall"' in kept
    for place in (hook.texts[0], caplog.text):
        for raw in ("canary-operation", tenants[0], "North", SECRET):
            assert raw not in place
    assert SECRET not in kept
    assert "canary-operation" not in kept


# ---------------------------------------------------------------------------------------------------------------------
# What fails
# ---------------------------------------------------------------------------------------------------------------------
def test_two_notifiers_at_once_send_one_message(hook: Webhook, north: str) -> None:
    make_item(State.UNKNOWN, north)
    start = threading.Barrier(4)
    told: list[int] = []

    def run() -> None:
        connections["keeper"].ensure_connection()
        start.wait()
        told.append(notify([channel(hook.url)]))
        connections["keeper"].close()

    threads = [threading.Thread(target=run) for _ in range(4)]
    for one in threads:
        one.start()
    for one in threads:
        one.join()
    assert sorted(told) == [0, 0, 0, 1]
    assert len(hook.got) == 1


def test_a_channel_that_is_being_told_is_left_alone_and_no_transaction_is_open_meanwhile(
    north: str, superuser: Any
) -> None:
    make_item(State.UNKNOWN, north)
    seen: list[Any] = []

    def sending(messages: list[Message]) -> list[Sent]:
        seen.append(notify([channel("json://nobody")], sending=lambda _: pytest.fail("told by two")))
        seen.extend(
            superuser.execute(
                "SELECT state FROM pg_stat_activity WHERE usename = 'fencewatch_keeper' AND datname = current_database()"
            ).fetchall()
        )
        return [Sent(took=1, failures=()) for _ in messages]

    assert notify([channel("json://nobody")], sending=sending) == 1
    assert seen == [0, ("idle",)]


def test_a_notifier_that_died_is_followed_by_another_and_its_late_word_changes_nothing(
    hook: Webhook, north: str, superuser: Any
) -> None:
    make_item(State.UNKNOWN, north)
    one = channel(hook.url)

    def overtaken(messages: list[Message]) -> list[Sent]:
        pass_time(superuser, mins=3)
        assert notify([one]) == 1
        return [Sent(took=0, failures=("json: ConnectionError",))]

    notify([one], sending=overtaken)
    assert channels_now(superuser) == {"oncall": (False, None)}
    assert notify([one]) == 0


def test_broken_channels_are_recorded_and_the_others_get_theirs(
    hook: Webhook, north: str, superuser: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    make_item(State.UNKNOWN, north)
    with ExitStack() as stack:
        failing = stack.enter_context(webhook(status=500))
        hanging = stack.enter_context(webhook(hangs=True))
        nobody = f"json://127.0.0.1:{servers.free_port()}/{SECRET}"
        every = [
            channel(nobody, name="refused"),
            channel(failing.url, name="failing"),
            channel(hanging.url, name="hanging"),
            channel(hook.url, failing.url, name="half"),
            channel(hook.url, name="good"),
        ]
        assert notify(every, sending=lambda messages: send_until(messages, answers=5)) == 2
        assert channels_now(superuser) == {
            "refused": (True, "json: ConnectionError"),
            "failing": (True, "json: answered 500"),
            "hanging": (True, "json: no answer in 60 s"),
            "half": (True, "json: answered 500"),
            "good": (False, None),
        }
        pass_time(superuser, mins=2)
        tried = len(hook.got)
        notify([every[3], every[4]])
        assert len(hook.got) == tried  # who has the message is not sent it again because somebody else has not


def test_a_channel_that_recovered_is_told_what_it_missed_and_stops_showing(
    hook: Webhook, north: str, superuser: Any
) -> None:
    make_item(State.UNKNOWN, north)
    hook.status = 503
    one = channel(hook.url)
    assert notify([one]) == 0
    assert channels_now(superuser) == {"oncall": (True, "json: answered 503")}
    hook.status = 200
    pass_time(superuser, mins=2)
    assert notify([one]) == 1
    assert channels_now(superuser) == {"oncall": (False, None)}
    assert hook.got[0]["title"] == "Fencewatch: 1 unknown"


def test_the_pause_after_a_failure_doubles_up_to_an_hour(hook: Webhook, north: str, superuser: Any) -> None:
    make_item(State.UNKNOWN, north)
    hook.status = 500
    one = channel(hook.url)
    for failures, minutes in enumerate((1, 2, 4, 8, 16, 32, 60, 60), start=1):
        notify([one])
        assert len(hook.paths) == failures
        superuser.execute(
            "UPDATE notice_channel SET tried_at = tried_at - %s + interval '5 seconds'", [timedelta(minutes=minutes)]
        )
        notify([one])
        assert len(hook.paths) == failures, f"tried again within {minutes} minutes"
        superuser.execute("UPDATE notice_channel SET tried_at = tried_at - interval '10 seconds'")


def test_a_channel_that_left_the_file_shows_no_more_and_is_forgotten_after_an_hour(
    hook: Webhook, north: str, superuser: Any
) -> None:
    make_item(State.UNKNOWN, north)
    notify([channel(hook.url), channel(f"json://127.0.0.1:{servers.free_port()}/", name="gone")])
    assert channels_now(superuser) == {"oncall": (False, None), "gone": (True, "json: ConnectionError")}
    notify([channel(hook.url)])
    assert channels_now(superuser) == {"oncall": (False, None), "gone": (False, None)}
    superuser.execute("UPDATE notice_channel SET named_at = named_at - interval '2 hours'")
    notify([channel(hook.url)])
    assert set(channels_now(superuser)) == {"oncall"}


def test_two_notifiers_with_different_files_do_not_make_each_other_tell_everything_anew(
    hook: Webhook, north: str
) -> None:
    make_item(State.UNKNOWN, north)
    for _ in range(3):
        notify([channel(hook.url)])
        notify([channel(hook.url, name="newer")])
    assert len(hook.got) == 2


def test_the_task_tells_and_never_raises(
    hook: Webhook, north: str, superuser: Any, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    make_item(State.UNKNOWN, north)
    path = tmp_path / "notices.toml"
    path.write_text(f'[[channel]]\nname = "oncall"\nurls = ["{hook.url}"]\nstates = ["unknown"]\n')
    path.chmod(0o600)
    tasks.notify()
    assert hook.got == []  # no file is named
    with override_settings(NOTICES=str(path)):
        tasks.notify()
        assert len(hook.got) == 1
        path.write_text(path.read_text().replace("states", "state"))
        tasks.notify()
        assert channels_now(superuser) == {"oncall": (True, "BadNotices")}
        assert "FENCEWATCH_NOTICES: the file notices.toml is wrong in channel 1 (oncall)" in caplog.text
        path.write_text(path.read_text().replace("state", "states"))
        tasks.notify()
        assert channels_now(superuser) == {"oncall": (False, None)}
        superuser.execute("REVOKE EXECUTE ON FUNCTION fencewatch.keep_channels(text[]) FROM fencewatch_keeper")
        tasks.notify()
    assert "ended early" in caplog.text
    assert SECRET not in caplog.text


# ---------------------------------------------------------------------------------------------------------------------
# How much
# ---------------------------------------------------------------------------------------------------------------------
def flood(superuser: Any, north: str) -> None:
    """Add 12,000 unknown items of one cause."""
    with guard_off(superuser):
        superuser.execute(
            "INSERT INTO work_item (tenant_id, operation_id, payload_hash, payload_ref, state, fence, attempts, outcome_code, updated_at,"
            " job_type, op_digest, tenant_digest, digest_key_version)"
            " SELECT t.tenant_id, 'flood-' || n, '\\x01', 'ref', 'unknown', 1, 1, 'why', clock_timestamp() - interval '1 hour' + n * interval '1 ms',"
            "        'test.job', sha256(n::text::bytea), t.tenant_digest, 1"
            "   FROM generate_series(1, 12000) n, tenant t WHERE t.tenant_id = %s",
            [north],
        )


def test_beyond_ten_thousand_the_count_is_capped_and_news_are_still_seen(
    hook: Webhook, north: str, superuser: Any
) -> None:
    flood(superuser, north)
    one = channel(hook.url)
    assert notify([one]) == 1
    assert "test.job: 10,000+ waiting, the oldest for 1 h" in hook.texts[0]
    add_job_type("other.job")
    make_item(State.UNKNOWN, north, job_type="other.job")
    assert notify([one]) == 1
    assert "other.job: 1+ waiting" in hook.texts[1]
    assert "test.job:" not in hook.texts[1]
    with guard_off(superuser):  # the sample slides on, and its counts with it
        superuser.execute("UPDATE work_item SET state = 'succeeded' WHERE operation_id ~ '^flood-[1-9]..$'")
    pass_time(superuser, mins=6)
    assert notify([one]) == 0


def test_looking_reads_ranges_of_indexes_and_never_the_table(
    north: str, superuser: Any, cluster: Cluster, database: Database
) -> None:
    fill(superuser, rows=60_000)
    flood(superuser, north)  # the statistics do not know of it
    (digest,) = superuser.execute("SELECT tenant_digest FROM tenant WHERE tenant_id = %s", [north]).fetchone()
    plans: list[str] = []
    with cluster.connect(database=database.name) as session:
        session.add_notice_handler(lambda said: plans.append(said.message_primary or ""))
        session.execute("LOAD 'auto_explain'")
        session.execute("SET auto_explain.log_min_duration = 0; SET auto_explain.log_nested_statements = on")
        session.execute(
            "SET client_min_messages = log; SET plan_cache_mode = force_generic_plan"
        )  # as the keeper's sessions
        for tenants in (None, [digest]):
            seen = session.execute(
                "SELECT * FROM fencewatch.waiting_work('{unknown,quarantined,failed_terminal,stalled,first_run,second_person}', %s::bytea[])",
                [tenants],
            ).fetchall()
            assert len(seen) == 4
    read = re.findall(r"(\w[\w ]* Scan\b[\w ]*) on work_item\b", "\n".join(plans))
    assert set(read) == {
        "Index Scan using work_item_attention",
        "Index Scan Backward using work_item_attention",
        "Index Scan using work_item_attention_of_tenant",
        "Index Scan Backward using work_item_attention_of_tenant",
        "Index Scan Backward using work_item_cause",
        "Index Scan Backward using work_item_cause_of_tenant",
        "Index Only Scan using work_item_in_flight",
        "Index Scan using work_item_in_flight",
        "Index Only Scan using work_item_first_run",  # whose rows all wait for an approval
    }


def test_what_waits_for_a_persons_yes_is_told(hook: Webhook, tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type("agent.mail", target="D", max_attempts=1, ceiling=1, approve_first_run=True)
    add_job_type("test.job", second_person=["revoke"])
    enqueue(tenants[0], "mail", job_type="agent.mail")
    enqueue(tenants[0])
    claim = claim_one()
    ada = add_person("ada", tenants[0])
    assert send_request(ada, "revoke", claim.op_digest, seen(tenants[0])).outcome == "applied"
    one = channel(hook.url, states=("first_run", "second_person"))
    assert notify([one]) == 1
    (told,) = hook.texts
    assert "for a second approver, test.job: 1 waiting" in told
    assert "waiting for approval, agent.mail: 1 waiting" in told
    assert "Next: checkout (producer team)" in told
    assert notify([one]) == 0
    protocol.complete(claim, outcome_code="done")  # what was asked for stands no more
    pass_time(superuser, hours=25)
    assert notify([one]) == 1
    assert "for a second approver" not in hook.texts[1]


def test_a_batch_that_ended_or_stopped_is_told_once(hook: Webhook, tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type(settle_seconds=0)
    ada = add_person("ada", tenants[0])
    batch = preview(ada, "redrive", [make_item(State.UNKNOWN, tenants[0]).op_digest])
    one = channel(hook.url, states=("batch",))
    start(ada, batch)
    ended = "UPDATE batch SET stage = %s, ended_as = %s, ended_at = %s, stopped_at = %s, started_at = started_at - %s"
    now = superuser.execute("SELECT clock_timestamp()").fetchone()[0]
    superuser.execute(ended, ["stopped", None, None, now, timedelta(0)])
    assert [notify([one]) for _ in (1, 2)] == [1, 0]
    assert "A batch stopped: Run again, 1 item (test.job). 0 done. Next: read the cause" in hook.texts[0]
    superuser.execute("DELETE FROM notice")
    superuser.execute(ended, ["ended", "finished", now, None, timedelta(0)])
    assert notify([one]) == 0, "its person still looks at the page"
    superuser.execute(ended, ["ended", "finished", now, None, timedelta(minutes=5)])
    assert [notify([one]) for _ in (1, 2)] == [1, 0]
    assert "A batch ended: Run again, 1 item" in hook.texts[1]


# ---------------------------------------------------------------------------------------------------------------------
# Key records
# ---------------------------------------------------------------------------------------------------------------------
def test_a_key_record_is_told_of_weeks_before_it_runs_out_then_weekly_and_on_its_last_day(
    hook: Webhook, north: str, superuser: Any
) -> None:
    one = channel(hook.url, states=("key_record",), job_types=("test.*",))
    told, before = [], 29
    for days_left in (29, 28, 27, 22, 21, 14, 13, 7, 1, 0, -1, -6, -7):
        expire_key_records(superuser, days_ago=-days_left)
        # the record did not move: days went by
        superuser.execute("UPDATE notice SET newest = newest - make_interval(days => %s)", [before - days_left])
        pass_time(superuser, days=before - days_left)
        if notify([one]):
            told.append(days_left)
        before = days_left
    assert told == [28, 21, 14, 7, 0, -7]
    assert hook.got[0]["title"] == "Fencewatch: 1 with an old key record"
    assert re.search(r"key record, test\.job: expires on \d{4}-\d\d-\d\d\. After that, no worker", hook.texts[0])
    assert "expired on" in hook.texts[4]
    assert "Next: billing must check the provider's promise" in hook.texts[4]
