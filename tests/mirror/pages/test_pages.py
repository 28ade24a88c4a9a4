"""The pages of an attached table say what is known, and offer what can work."""

import re

import pytest
from django.test import override_settings
from django.urls import URLPattern, resolve

from fencewatch.dashboard import urls
from fencewatch.dashboard.middleware.mirror import NOT_OFFERED
from fencewatch.workitems.audit import check_audit
from fencewatch.workitems.features.alerting.metrics.tasks import count
from fencewatch.workitems.mirror.scanning.limits import LIMITS
from fencewatch.workitems.states import State
from tests.factories import batches
from tests.factories.people import add_person, signed_in
from tests.fixtures.attach_folder import _form
from tests.mirror.attached import FENCED, Attached, words
from tests.mirror.crawling import crawl
from tests.mirror.lost_answer import lose_the_answer
from tests.mirror.team import Team

POLL = {"HX-Request": "true"}
CALM = {"/": "All clear", "/work/": "No unfinished work", "/inbox/": "Nothing to decide", "/health/": "OK"}
UNTRUE = re.compile(
    r"type D\b|target D\b|[Ii]rreversible effect|(?<!>)[Ss]ervice owner|Workers, automatically|[Ss]tart a worker|\bor a worker"
    r"|No worker reports|fencewatch (?:worker|adopt)|adopted table|\bsweep|will take it over|Alive, no progress|\b0 of 0\b"
    r"|not due yet|Due in|[Pp]ause them|Replace\b|Unregistered|another program|Go or no-go"
)


def calm(attached: Attached) -> list[str]:
    return [path for path, text in CALM.items() if text in words(attached.ada.get(path))]


def forms_in(page: str) -> set[str]:
    return set(re.findall(r'method="post" action="[^"]*?([\w-]+)/"', page)) - {"find", "sign-out", "account"}


def test_no_page_fails_or_shows_a_real_id_or_states_what_is_not_known(team: Team, attach) -> None:
    team.run("""
        DROP TABLE IF EXISTS copied; CREATE TABLE copied AS TABLE work_item; DROP TABLE work_item;
        ALTER TABLE copied RENAME TO work_item; ALTER TABLE work_item ADD day serial, ADD kind text DEFAULT 'mail';
        ALTER TABLE work_item ADD PRIMARY KEY (tenant_id, operation_id, day)""")
    for state in State:
        team.add(state, 3, tenant="canary-tenant", name=f"canary-{state}")
    team.add("claimed", tenant="canary-tenant", name="canary-long", lease="1 hour")
    team.add("unknown", tenant="canary-tenant", name="canary-shared")
    team.add("unknown", tenant="canary-tenant", name="canary-shared")
    team.run("UPDATE work_item SET updated_at = now() - interval '1 day'")
    team.run("UPDATE work_item SET kind = NULL WHERE operation_id LIKE '%-3'")
    attached = attach(columns=["job_type=kind"])
    attached.deny("canary-unknown-1")
    attached.send(attached.form("canary-unknown-1", "redrive"))  # a request whose row is deleted below
    attached.rule_out("canary-quarantined-2")
    attached.send(attached.form("canary-quarantined-2", "approve"))
    attached.start_batch("revoke", ["canary-claimed-1", "canary-claimed-2"])
    attached.run_batches()
    team.run("DELETE FROM work_item WHERE operation_id IN ('canary-unknown-1', 'canary-claimed-1', 'canary-claimed-2')")
    team.run("UPDATE work_item SET state = 'succeeded' WHERE operation_id = 'canary-unknown-2'")
    attached.scan()
    attached.run_batches(2)
    count()
    assert set(attached.items().values()) == {*State, "gone"}

    plain = [one for one in urls.urlpatterns if isinstance(one, URLPattern) and not one.pattern.converters]
    starts = [f"/{one.pattern}" for one in plain if not str(one.name).startswith(("api-", "oidc-"))]
    pages = crawl(attached, [*starts, *map(attached.page, attached.items())])
    routes = {resolve(path.partition("?")[0]).url_name for path, page in pages.items() if page.status_code == 200}
    assert routes >= {"item", "cause", "group", "batch", "entry", "review", "trends", "job-types", "requests"}
    untrue = {}
    for path, page in pages.items():
        assert (path, page.status_code < 500) == (path, True)
        text = b"".join(page.streaming_content).decode() if page.streaming else page.text
        assert not re.search(r"canary|ref-\d", text), path
        if not path.startswith("/runbooks/"):
            untrue |= dict.fromkeys(UNTRUE.findall(re.sub(r"<option.*?</option>", "", text)), path)
        if 'class="me"' in text:
            assert (path, "Attached to" in text) == (path, True)
    assert untrue == {}
    assert "Another row has the same tenant and operation id" in attached.text(attached.page("canary-shared-1"))
    assert forms_in(pages[attached.page("canary-shared-1")].text) == {"reveal", "hold"}
    assert "Row is gone" in " ".join(words(page) for path, page in pages.items() if re.fullmatch(r"/batches/.*/", path))
    assert re.search(
        "mail.*Target not declared.*all whose column has this name", attached.text("/job-types/?type=mail")
    )


@pytest.mark.parametrize("shared_seconds", [0, 600])
def test_no_page_is_all_clear_while_the_mirror_is_uncertain(team: Team, attach, shared_seconds: int) -> None:
    attached = attach(scans=False)
    with override_settings(SHARED_SECONDS=shared_seconds):
        assert ("The first scan is under way" in attached.text("/audit/"), calm(attached)) == (True, [])
        team.add("quarantined")
        attached.scan()
        assert calm(attached) == ["/health/"], "the empty lists from before the scan are not used again"
        team.run("DELETE FROM work_item")
        attached.scan()
        assert calm(attached) == ["/health/"], "an unresolved row has vanished"
        attached.send(_form(attached.ada.get("/alarms/").text, "/alarms/"))
        assert calm(attached) == list(CALM)

        poll = POLL | {"If-None-Match": attached.ada.get("/", headers=POLL)["ETag"]}
        attached.ours.execute("UPDATE attachment SET scanned_at = scanned_at - interval '1 hour'")
        assert ("The data is old" in attached.ada.get("/", headers=poll).text, calm(attached)) == (True, [])

        team.run("ALTER TABLE work_item RENAME fence TO epoch")
        attached.scan()
        assert re.search("The table cannot be read.*Cause: .*fence.*read-only", attached.text("/batches/"))
        assert calm(attached) == []
        team.run("ALTER TABLE work_item RENAME epoch TO fence; ALTER TABLE work_item ENABLE ROW LEVEL SECURITY")
        team.run("CREATE POLICY few ON work_item USING (fence > 1)")
        attached.scan()
        assert ("Row security may hide rows" in attached.text("/trends/"), calm(attached)) == (True, ["/health/"])


def test_the_overview_counts_the_rows_that_are_not_listed(team: Team, attach) -> None:
    team.add("queued", 9)
    team.run("UPDATE work_item SET updated_at = now()")
    text = attach(limits=dict.fromkeys(LIMITS, 5)).text()
    assert re.search("4 more queued rows are counted.*Queued 9.*All clear", text)


def test_a_read_only_table_names_its_grant_and_offers_no_action(team: Team, attach) -> None:
    for state in ("unknown", "quarantined", "claimed"):
        team.add(state, 2)
    attached = attach()
    attached.rule_out("quarantined-1")
    attached.send(attached.form("quarantined-1", "approve"))
    batch = batches.preview(attached.people["ada"], "revoke", [attached.digest("claimed-1")])
    team.run(f"REVOKE UPDATE ON work_item FROM {team.role}")
    attached.scan()
    causes = ("/causes/?state=unknown&type=legacy", "/inbox/items/?type=legacy", f"/batches/{batch}/")
    for path in ("/", "/work/", "/work/?state=unknown&type=legacy", *causes, *map(attached.page, attached.items())):
        page = attached.ada.get(path)
        assert re.search(r"The dashboard is read-only.*GRANT UPDATE \(.*\) ON .*work_item", words(page)), path
        assert not re.search('name="verb"|provider’s file|file of the provider', page.text), path
        # The form `new` only wraps a group's list, and a legal hold writes nothing to the team's table.
        assert forms_in(page.text) <= {"reveal", "assign", "new", "cancel", "hold"}, path
    assert "agree" not in forms_in(attached.ben.get("/requests/").text)
    assert "GRANT" not in attached.text(client=signed_in(add_person("cat", "acme")))


def test_an_item_whose_row_is_gone_keeps_its_history_and_is_in_no_list(team: Team, attach) -> None:
    team.add("unknown")
    attached = attach()
    form = attached.form("unknown-1", "verdict")
    team.run("DELETE FROM work_item")
    attached.scan()
    text = attached.text(attached.page("unknown-1"))
    assert re.search("Gone.*How it ended is not known.*Seen.*Unknown → Gone.*First seen ?Unknown", text)
    assert "Changes between two scans are not recorded" in text
    assert attached.page("unknown-1") not in attached.ada.get("/work/").text
    assert "unknown-1" in attached.send(attached.form("unknown-1", "reveal"), field="operation_id").text
    refused = attached.send(form, verdict="happened", evidence="seen")
    assert (refused.status_code, "NowGone" in words(refused)) == (409, True)
    assert attached.ada.get("/work/?state=gone").status_code == 400


def test_an_action_shows_everywhere_before_the_next_scan(team: Team, attach) -> None:
    team.add("quarantined")
    attached = attach()
    attached.rule_out("quarantined-1")
    attached.ours.execute("UPDATE attachment SET scanned_at = scanned_at - interval '90 s'")
    attached.act("quarantined-1", "approve")
    assert re.search(
        "Queued for your workers.*Approve by.*Quarantined → Queued", attached.text(attached.page("quarantined-1"))
    )
    assert "queued for your workers" in attached.text("/work/?state=queued")
    assert re.search("requested by ada ?approved by ben ?Approve", attached.text("/audit/"))
    assert "ben" in attached.text("/audit/rights/")


def test_placeholders_and_missing_leases_are_not_shown_as_facts(team: Team, attach) -> None:
    team.add("claimed")
    team.run("UPDATE work_item SET lease_expires_at = NULL")
    team.run("ALTER TABLE work_item DROP fence, DROP attempts, DROP max_attempts, DROP payload_hash, DROP payload_ref")
    attached = attach()
    for path in (attached.page("claimed-1"), "/work/"):
        page = attached.ada.get(path).text
        assert "has no lease" in page
        assert not re.search(r'class="fence"|<dt>Attempts|c-attempts|Payload (hash|reference)|ran out <', page), path


def test_an_items_page_shows_a_large_fence_as_a_plain_number(team: Team, attach) -> None:
    team.add("unknown")
    team.run("UPDATE work_item SET fence = 1700000000000")
    attached = attach()
    assert "Fence1700000000000" in attached.text(attached.page("unknown-1"))


def test_an_idempotency_key_of_unknown_age_counts_as_expired(team: Team, attach) -> None:
    team.add("unknown")
    attached = attach()
    attached.declare('[job_types.pay]\ntarget = "drops repeats"\nremembers_keys = "30d"\nsettle_time = "1s"\n')
    attached.deny("unknown-1")
    text = attached.text(attached.page("unknown-1"))
    assert "/request/" in attached.form("unknown-1", "redrive")[0]
    assert "A retry may send it again, so a second approver must agree" in text
    assert "the age of its key is not known" in text
    assert "The provider may have forgotten its key" in text
    assert "An earlier worker may still be alive" in text
    assert "left for this item" not in text


def test_pages_state_a_target_or_owner_only_if_the_job_types_file_declares_it(team: Team, attach) -> None:
    team.add("quarantined")
    attached = attach()
    assert re.search(
        "Targetnot declaredFencewatch assumes the worst.*Service ownernot declared",
        attached.text(attached.page("quarantined-1")),
    )
    attached.declare(f'{FENCED}owner = "payments"\n')
    attached.scan()
    text = attached.text(attached.page("quarantined-1"))
    names = re.findall(r'id="t-([^"]+)"', attached.ada.get("/job-types/").text)
    assert any("Treated as irreversible" in attached.text(f"/job-types/?type={name}") for name in names)
    assert re.search("type Btreated as irreversible.*Service ownerpayments Producer teamnot declared", text)


def test_a_warning_that_requests_share_is_shown_once_and_in_each_later_form(team: Team, attach) -> None:
    team.add("quarantined", 3)
    attached = attach()
    for number in (1, 2, 3):
        attached.rule_out(f"quarantined-{number}")
        attached.send(attached.form(f"quarantined-{number}", "approve"))
    page, warning = attached.ben.get("/requests/").text, "Fencewatch has not checked the payload"
    cards = [card.partition("<details") for card in page.split('<section class="panel request')[1:]]
    assert [(warning in shown, warning in forms) for shown, _, forms in cards] == [(True, False), *[(False, True)] * 2]
    group = attached.text("/inbox/items/?type=legacy").lower()
    assert [group.count(said) for said in ("cannot check", "not checked", "may have acted")] == [1, 0, 1]


def test_a_page_that_is_not_offered_for_an_attached_table_says_so(attach) -> None:
    attached = attach()
    assert set(NOT_OFFERED) <= {one.name for one in urls.urlpatterns}
    for answer in (attached.ada.get("/workers/"), attached.ada.post("/job-types/hold/")):
        assert (answer.status_code, "not offered for an attached table" in answer.text) == (404, True)


def test_trends_show_only_what_is_counted_or_sampled(team: Team, attach) -> None:
    team.add("claimed", 3)
    attached = attach()
    count()
    attached.ours.execute("UPDATE rolled_up SET up_to = up_to - interval '1 minute'")
    count()
    page = attached.ada.get("/trends/?period=hour").text
    charts = re.findall(r'class="panel chart [^"]*" id="(\w+)"', page)
    assert charts == ["done", "failed", "failure_share", "backlog", "longest_wait", "stalled", "unknown_age"]
    assert re.search(r"values&quot;:\[[^]]*\b3\b", page)
    assert "Throughput" not in attached.text("/trends/?show=table")


def test_an_unconfirmed_change_may_have_been_applied_and_an_undecidable_one_is_reviewed(
    team: Team, attach, monkeypatch
) -> None:
    team.add("claimed")
    attached = attach()
    answer = lose_the_answer(attached, "claimed-1", "revoke", monkeypatch)
    assert (answer.status_code, "Take from worker: it may have been applied" in words(answer)) == (503, True)
    assert "nothing was done" not in answer.text.lower()

    attached.ours.execute("SELECT fencewatch.settle_intent(item_id, our_xid, 'undecidable') FROM intent")
    ((entry, month),) = attached.ours.execute(
        "SELECT entry_id, to_char(at AT TIME ZONE 'UTC', 'YYYY-MM') FROM audit_entry WHERE outcome = 'undecidable'"
    )
    text = attached.text(f"/audit/{entry}/")
    assert ("nobody can tell whether it was applied" in text, "unchanged" in text) == (True, False)
    for path in (f"/audit/reviews/{month}/", "/audit/?kind=undecidable", "/audit/?outcome=undecidable"):
        page = attached.ada.get(path).text
        assert (path, f"/audit/{entry}/" in page, "Undecidable changes" in page) == (path, True, True)
    assert check_audit.kind_of({"verb": "revoke", "outcome": "undecidable"}) == "undecidable"


def test_a_restored_table_suspends_actions_and_says_how_to_resume(team: Team, attach) -> None:
    team.add("unknown")
    attached = attach()
    team.run("UPDATE work_item SET fence = 0")
    attached.scan()
    text = attached.text()
    assert re.search("All actions are suspended.*fencewatch restored --reason.*Your own workers are not stopped", text)
    assert "/runbooks/table-restored/" in attached.ada.get("/").text
    assert re.search("Fencewatch ?Suspended ?Stopped ?actions, after a restore", attached.text("/audit/"))
