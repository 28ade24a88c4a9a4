"""Job types that demand a recent sign-in before an action."""

import io
import json
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Any
from uuid import uuid4

import pytest
from django.core.management import call_command

from fencewatch.dashboard.management import caller
from fencewatch.dashboard.pages.common.rendering import SeeOther
from fencewatch.dashboard.people import sign_in, tokens
from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import execute, fetch_row, fetch_value
from fencewatch.workitems.errors import BadJobType
from fencewatch.workitems.features.foreign import job_types as declared
from fencewatch.workitems.jobs.registration.job_type_table import sync
from fencewatch.workitems.states import State, Target
from fencewatch.workitems.verbs import ITEM_VERBS
from tests.factories import batches
from tests.factories.actions import WHY, audit_entries
from tests.factories.id_exports import download
from tests.factories.items import JOB_TYPE, add_job_type, make_item, row
from tests.factories.jobs import define
from tests.factories.page_forms import press, start_batch, text
from tests.factories.people import PASSWORD, add_person, digest_of, signed_in
from tests.factories.second_factor import CODE, proved, set_clock, set_up

STALE = ("refused", "sign_in_not_recent")
STORED = "SELECT recent_sign_in_seconds FROM fencewatch.job_type WHERE name = %s"


@pytest.fixture
def ada(tenants: tuple[str, str]) -> Any:
    user = add_person("ada", tenants[0])
    add_job_type(recent_sign_in_seconds=300)
    make_item(State.QUEUED, tenants[0])
    return user


@pytest.fixture
def digest(ada: Any, tenants: tuple[str, str]) -> str:
    return digest_of(tenants[0])


def _act(
    fence: int, verb: str, digest: str | None, *, subject: str = "", token: Any = None, batch: Any = None, **given: Any
) -> Any:
    """Call the database's function as the pages' role may, and return the outcome and its code."""
    sql = "SELECT outcome, because FROM fencewatch.act(%s, %s, 'queued', %s, %s, %s, NULL, %s, NULL, %s, %s)"
    item = digest and bytes.fromhex(digest)
    values = [verb, item, fence, subject, json.dumps(given), WHY, token or uuid4(), batch]
    return tuple(fetch_row(sql, values, using=DASHBOARD))


@pytest.fixture
def act(ada: Any, tenants: tuple[str, str]) -> Any:
    return partial(_act, row(tenants[0])["fence"])


def signed_in_ago(user: Any, seconds: int | None) -> Any:
    at = None if seconds is None else datetime.now(UTC).timestamp() - seconds
    return operator_context(user.pk, writes=True, signed_in_at=at)


@pytest.mark.parametrize("seconds", [None, 302])
def test_every_action_on_an_item_is_refused_and_audited(
    seconds: int | None, act: Any, ada: Any, digest: str, tenants: tuple[str, str], superuser: Any
) -> None:
    superuser.execute("INSERT INTO verb_right SELECT 'operator', verb FROM verb_right ON CONFLICT DO NOTHING")
    with signed_in_ago(ada, seconds):
        for verb in {*ITEM_VERBS, "reveal", "request", "close_double"}:
            assert act(verb, digest, subject="abandon") == STALE, verb
        assert act("abandon", digest, batch=uuid4()) == STALE  # the batch runner's way in
        assert act("hold", None, subject=JOB_TYPE, hours="1")[1] != STALE[1]
    assert [entry[2:4] for entry in audit_entries(superuser, "reveal")] == [STALE]
    assert row(tenants[0])["state"] == "queued"


def test_a_refused_form_can_be_sent_again_and_an_applied_one_keeps_its_answer(act: Any, ada: Any, digest: str) -> None:
    token, answers = uuid4(), []
    for seconds in (302, 200, 302):
        with signed_in_ago(ada, seconds):
            answers.append(act("abandon", digest, token=token))
    assert answers == [STALE, ("applied", None), ("applied", None)]


def test_the_time_of_sign_in_cannot_be_altered_or_lent(
    act: Any, ada: Any, digest: str, tenants: tuple[str, str]
) -> None:
    read, write = (
        "SELECT current_setting('fencewatch.signed_in')",
        "SELECT set_config('fencewatch.signed_in', %s, true)",
    )
    with signed_in_ago(add_person("ben", tenants[0]), 0):
        bens = fetch_value(read, using=DASHBOARD)
    with signed_in_ago(ada, 900):
        at, signature = fetch_value(read, using=DASHBOARD).split("|")
        for forged in (bens, f"{int(at) + 900}|{signature}", "", "x|y", "9" * 30):
            execute(write, [forged], using=DASHBOARD)
            assert act("abandon", digest) == STALE


def test_agreeing_needs_it_and_declining_does_not(
    act: Any, ada: Any, digest: str, tenants: Any, superuser: Any
) -> None:
    add_job_type(second_person=["abandon"])
    ben = add_person("ben", tenants[0])

    def request() -> str:
        with signed_in_ago(ada, 0):
            assert act("request", digest, subject="abandon") == ("applied", None)
        return str(
            superuser.execute("SELECT request_id FROM second_person_request WHERE ended_at IS NULL").fetchone()[0]
        )

    first = request()
    assert "Confirm your sign-in" in signed_in(ben).get("/requests/").text
    with signed_in_ago(ben, None):
        assert [act(verb, None, request=first) for verb in ("agree", "decline")] == [STALE, ("applied", None)]
    second = request()
    with signed_in_ago(ben, 0):
        assert act("agree", None, request=second) == ("applied", None)


def test_a_batch_needs_it_to_start_and_then_runs_on(ada: Any, digest: str, superuser: Any) -> None:
    batch = batches.preview(ada, "abandon", [bytes.fromhex(digest)])
    for verb in ("start_batch", "agree_to_batch", "resume_batch"):
        assert batches.decide(ada, verb, batch).because == STALE[1]
    assert "Confirm your sign-in" in signed_in(ada).get(f"/batches/{batch}/").text
    assert start_batch(proved(ada), SeeOther(f"/batches/{batch}/")).status_code == 303
    batches.run(superuser=superuser)
    assert batches.results(superuser, batch) == [("done", "failed_terminal")]


def test_an_export_of_ids_needs_it(ada: Any) -> None:
    refused = download(proved(ada, minutes_ago=6), "/work/ids/")
    assert (refused.status_code, "needs a recent sign-in" in refused.text) == (403, True)
    assert download(proved(ada), "/work/ids/").status_code == 200


def test_the_page_says_it_first_and_confirming_performs_nothing(
    ada: Any, digest: str, tenants: tuple[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    set_clock(monkeypatch)
    app = set_up(ada)
    client = proved(ada, minutes_ago=6, client=app.client)
    assert "within the last 5 min" in text(client.get("/job-types/?type=test.job"))
    shown = client.get(f"/work/{digest}/").text
    assert shown.index(f'href="/sign-in/confirm/?next=/work/{digest}/%23why-abandon"') < shown.index('id="why-abandon"')
    refused = press(client, digest, "abandon")
    assert (refused.status_code, f'value="{WHY}"' in refused.text) == (403, True)
    client.post("/sign-in/confirm/", {"password": PASSWORD, "next": f"/work/{digest}/"})
    assert press(client, digest, "abandon").status_code == 403  # the code is still missing
    assert "Yours counts until" in client.post(CODE, {"code": app.code(1)}, follow=True).text
    assert row(tenants[0])["state"] == "queued"
    assert press(client, digest, "abandon").status_code == 303


def test_the_command_line_passes_with_password_and_code_but_not_with_a_token(
    ada: Any, digest: str, tenants: tuple[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    set_clock(monkeypatch)
    app, out = set_up(ada), io.StringIO()
    monkeypatch.setenv("FENCEWATCH_TOKEN", tokens.make(user=ada, label="", days=1))
    abandon = (
        "work",
        "abandon",
        digest,
        "--state",
        "queued",
        "--fence",
        str(row(tenants[0])["fence"]),
        "--reason",
        WHY,
    )
    with pytest.raises(SystemExit, match="4"):
        call_command(*abandon, stdout=out, stderr=out)
    assert "--sign-in" in out.getvalue()
    monkeypatch.setattr(caller, "ask_secret", lambda prompt: PASSWORD)
    monkeypatch.setattr(sign_in, "ask_secret", lambda prompt: app.code(1))
    call_command(*abandon, "--sign-in", "ada", stdout=out)
    assert row(tenants[0])["state"] == "failed_terminal"


@pytest.mark.usefixtures("database")
def test_only_a_sync_that_knows_the_option_removes_it() -> None:
    plain = define(Target.A)
    strict = replace(plain, recent_sign_in=timedelta(minutes=5))
    assert "recent_sign_in_seconds" not in plain.row
    assert strict.fingerprint != plain.fingerprint
    sync({plain.name: strict})
    earlier = json.dumps({**plain.row, "fingerprint": plain.fingerprint, "module": plain.handler.__module__})
    execute("SELECT fencewatch.register_job_type(%s, NULL, %s, true, false)", [earlier, [plain.name]], using="owner")
    assert fetch_value(STORED, [plain.name], using="owner") == 300
    sync({plain.name: plain})
    assert fetch_value(STORED, [plain.name], using="owner") is None


@pytest.mark.usefixtures("database")
def test_the_file_of_job_types_has_the_option(tmp_path: Path) -> None:
    def read(more: str) -> Any:
        (tmp_path / "types.toml").write_text(f'[job_types.refund]\ntarget = "unprotected"\n{more}')
        return declared.read(tmp_path / "types.toml")

    declared.declare(read('recent_sign_in = "5m"'))
    execute("SELECT fencewatch.declare_job_types(%s)", [json.dumps([read("")[0].row])], using="owner")  # as earlier
    assert fetch_value(STORED, ["refund"], using="owner") == 300
    assert [declared.declare(read("")), declared.declare(read(""))] == [["refund"], []]
    assert fetch_value(STORED, ["refund"], using="owner") is None


@pytest.mark.parametrize("value", [300, True, timedelta(0), timedelta(seconds=59), timedelta(hours=9)])
def test_a_bad_value_is_refused(value: object) -> None:
    with pytest.raises(BadJobType, match="recent_sign_in must be a timedelta"):
        define(Target.A, recent_sign_in=value)
