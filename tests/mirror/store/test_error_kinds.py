"""An attached table's causes are grouped by error kind. An error's free text stays off pages and notifications."""

import csv
import io
import logging
import re
from importlib import import_module
from urllib.parse import urlencode

import pytest
from django.urls import reverse

from fencewatch.workitems.features.alerting.metrics.exposition import exposition
from fencewatch.workitems.features.alerting.notifications.notifier import waiting_work
from fencewatch.workitems.mirror.table.connection import SETTINGS
from fencewatch.workitems.mirror.writing import transaction
from tests.factories.api_client import api_of
from tests.fixtures.attach_folder import _form
from tests.mirror.attached import Attached
from tests.mirror.crawling import crawl
from tests.mirror.queues import MAILS
from tests.mirror.team import Team

FAILED = """
TRUNCATE mails;
INSERT INTO mails (id, status, last_error)
SELECT n, 'failed', (ARRAY['timed out', 'HTTP 502', 'Invalid address', NULL])[n % 4 + 1] || ' for marker' || n || '@x.org'
  FROM generate_series(1, 8) n
"""
CAUSES = {
    ("unknown", "timeout"): 2,
    ("unknown", "HTTP 502"): 2,
    ("unknown", None): 2,
    ("quarantined", "invalid input"): 2,
}


def get(attached: Attached, path: str) -> dict:
    assert attached.ada
    return api_of(attached.people["ada"]).get(path).json()


def causes(attached: Attached, member: str = "count") -> dict:
    return {(one["state"], one["error_kind"]): one[member] for one in get(attached, "causes")["causes"]}


@pytest.mark.parametrize("key", ["error", "outcome_code"])
def test_each_error_kind_is_a_cause_and_the_error_text_stays_hidden(team: Team, attach, caplog, key: str) -> None:
    caplog.set_level(logging.DEBUG, "fencewatch")
    attached = MAILS.attached(team, attach, FAILED, profile=MAILS.profile.replace("\nerror =", f"\n{key} ="))
    attached.let_settle()
    attached.deny("1")
    assert causes(attached) == CAUSES
    assert causes(attached, "may_have_acted") == CAUSES | {("unknown", "HTTP 502"): 1}
    for (_, kind), filters in causes(attached, "filters").items():
        assert [one["error_kind"] for one in get(attached, f"items?{urlencode(filters)}")["items"]] == [kind] * 2
        assert "2 items" in attached.text(f"/causes/?{urlencode(filters)}")

    attached.send(attached.form("1", "redrive"))
    pages = crawl(attached, ["/", "/requests/", *map(attached.page, "1234")], of_each=2)
    texts = {path: page.text for path, page in pages.items() if not page.streaming}
    texts |= {line.state: line.text for line in waiting_work(["unknown", "quarantined"])}
    texts |= {"metrics": exposition(), "log": caplog.text, "causes": str(get(attached, "causes"))}
    assert [where for where, text in texts.items() if re.search(r"(?i)marker\d", text)] == []
    assert all("HTTP 502" in texts[where] for where in ("/", "/work/", attached.page("1"), "unknown"))
    group = next(text for path, text in texts.items() if path.startswith(reverse("group")))
    assert (attached.page("6") in group, "Invalid input" in group) == (True, True)


def test_3000_error_texts_are_one_cause_and_the_api_and_exports_give_only_its_kind(team: Team, attach) -> None:
    team.add("quarantined", 3000)
    team.run("UPDATE work_item SET outcome_code = 'bad currency in order ' || split_part(operation_id, '-', 2)")
    attached = attach()
    assert causes(attached) == {("quarantined", "invalid input"): 3000}
    assert [line.causes for line in waiting_work(["quarantined"])] == [(("Invalid input", 3000),)]
    (item,) = get(attached, "items?state=quarantined&limit=1")["items"]
    (row,) = csv.DictReader(io.StringIO(_exported(attached, f"item={item['digest']}")))
    assert [(one["outcome_code"], one["error_kind"]) for one in (item, row)] == [
        (None, "invalid input"),
        ("", "invalid input"),
    ]


def _exported(attached: Attached, query: str) -> str:
    fields = re.findall(r'type="hidden" name="(\w+)" value="([^"]*)"', attached.ada.get(f"/work/ids/?{query}").text)
    return attached.send(("/work/ids/", dict(fields)), format="csv").getvalue().decode("utf-8-sig")


def test_items_without_an_error_kind_get_one_and_keep_their_verdicts_and_assignments(team: Team, attach) -> None:
    attached = MAILS.attached(team, attach, FAILED)
    attached.let_settle()
    attached.deny("1")
    ours, form = attached.ours, attached.form("1", "redrive")
    with ours.transaction():  # store the items without error kinds, as schema 23 does
        ours.execute(
            "INSERT INTO taken_cause (person, job_type, state, because, fault, note)"
            f" SELECT {attached.people['ada'].pk}, 'receipt', *, '', '' FROM (VALUES ('unknown', ''), ('quarantined', '-')) v"
        )
        ours.execute("SET LOCAL ROLE fencewatch_owner; SET LOCAL fencewatch.syncs = 'on'")
        ours.execute("UPDATE work_item SET fault = '', state = state; UPDATE mirrored_row SET relabel_at = DEFAULT")
    attached.scan()
    assert (causes(attached), attached.mirror.to_relabel(most=9)) == (CAUSES, [])
    assert attached.send(form).status_code == 303
    assert attached.ada.get("/causes/?state=unknown&type=receipt").url == "/work/?state=unknown&type=receipt"

    assert sum(map(len, causes(attached, "assignments").values())) == 4
    page = attached.ada.get(f"/causes/?{urlencode(causes(attached, 'filters')['unknown', 'timeout'])}")
    assert attached.send(_form(page.text, "/leave/")).status_code == 303
    assert [state for (state, _), people in causes(attached, "assignments").items() if people] == ["quarantined"]


def test_an_upgrade_gives_listed_rows_their_finer_kinds(team: Team, attach) -> None:
    attached = MAILS.attached(team, attach, FAILED)
    with attached.ours.transaction():
        attached.ours.execute("SET LOCAL ROLE fencewatch_owner; SET LOCAL fencewatch.syncs = 'on'")
        attached.ours.execute("UPDATE work_item SET fault = 'other error', state = state")
    attached.scan()
    assert {kind for _, kind in causes(attached)} == {"other error"}
    attached.ours.execute(import_module("fencewatch.workitems.migrations.0049_finer_error_kinds").RELABEL)
    attached.scan()
    assert causes(attached) == CAUSES


def test_a_reason_that_searches_is_skipped_by_scans_and_its_timeout_stops_only_the_write(
    team: Team, attach, monkeypatch
):
    search = "current_setting('fencewatch.search', true) = 'on' AND (SELECT pg_sleep(c.id) IS NULL FROM copies c)"
    profile = MAILS.reading(f"""why_not_requeue = "CASE WHEN {search} THEN 'It has a copy' END" """)
    attached = MAILS.attached(team, attach, "CREATE TABLE copies AS SELECT 60 AS id", profile=profile)
    monkeypatch.setitem(transaction._SETTINGS, "statement_timeout", "1s")
    attached.let_settle()
    attached.deny("4")
    assert attached.send(attached.form("4", "redrive")).status_code == 503
    attached.act("4", "abandon")
    assert attached.items()["4"] == "failed_terminal"


def test_a_profiles_reason_against_a_write_replaces_the_form_while_it_holds(team: Team, attach) -> None:
    reason = """(SELECT 'It has a <b>copy</b>' FROM copies c WHERE c.id = t.id)"""
    profile = MAILS.reading(f'why_not_requeue = "{reason}"\nwhy_not_park = "{reason}"\nwhy_not_succeed = "{reason}"')
    attached = MAILS.attached(team, attach, "CREATE TABLE copies AS SELECT 3 AS id", profile=profile)
    assert (attached.form("3", "revoke"), "It has a <b>copy</b>." in attached.text(attached.page("3"))) == (None, True)
    attached.let_settle()
    attached.deny("4")
    form = attached.form("4", "redrive")

    team.run("UPDATE copies SET id = 4")
    assert (attached.send(form).status_code, attached.form("4", "redrive")) == (422, None)
    attached.act("4", "verdict", verdict="happened", evidence="the copy was sent")
    assert team.run("SELECT status FROM mails WHERE id = 4").fetchone() == ("failed",)
    attached.ours.execute("UPDATE mirrored_row SET relabel_at = relabel_at - interval '1 minute'")
    attached.scan()
    attached.act("3", "revoke")


def test_error_kinds_come_from_long_tracebacks_and_from_the_profiles_outcome_code(team: Team, attach) -> None:
    rows = r"""
    INSERT INTO mails (id, status, last_error) VALUES
        (6, 'failed', E'  File "a.py"\n    pay()\nValueError: rows\n' || repeat(E'Müller: no address\n', 9000)),
        (7, 'failed', repeat(E'  File "ü.py"\n    pay()\n', 90000) || 'KeyError: 1')"""
    profile = MAILS.reading("""outcome_code = "CASE id WHEN 4 THEN 'card expired' END" """)
    attached = MAILS.attached(team, attach, rows, profile=profile)
    assert {kind for _, kind in causes(attached)} == {None, "card expired", "ValueError", "KeyError"}


def test_rows_that_are_too_slow_to_read_together_are_read_in_parts(team: Team, attach, monkeypatch) -> None:
    profile = MAILS.profile.replace('error = "last_error"', 'error = "last_error || pg_sleep(0.08)"')
    attached = MAILS.attached(team, attach, "TRUNCATE mails", profile=profile)
    team.run(FAILED)
    monkeypatch.setitem(SETTINGS, "statement_timeout", "1s")
    attached.scan()
    assert causes(attached) == CAUSES
