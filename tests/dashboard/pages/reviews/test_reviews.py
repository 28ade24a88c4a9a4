"""Reviews: the summary of a period, marks, sign-offs and overdue periods."""

import datetime
import json
import re
from html import unescape
from types import SimpleNamespace
from typing import Any

import pytest
from django.db import connections
from django.test import Client
from django.urls import reverse
from django.utils.html import strip_tags

from fencewatch.dashboard.people.access import operator_context
from fencewatch.dashboard.templatetags.harm import why_exception
from fencewatch.workitems.db.tenancy import add_membership, give_right, take_right
from fencewatch.workitems.features.audit import seals
from fencewatch.workitems.features.audit.entries import audit_scope
from fencewatch.workitems.features.audit.kinds import KINDS
from fencewatch.workitems.features.audit.periods import Period
from fencewatch.workitems.features.audit.reviews import MOST_MARKED
from fencewatch.workitems.features.audit.sign_offs import Calendar
from fencewatch.workitems.states import State
from tests.factories.actions import reconcile_with
from tests.factories.api_client import api_of
from tests.factories.items import add_job_type, enqueue, make_item
from tests.factories.people import add_person, digest_of, signed_in
from tests.factories.reviews import (
    MONTH,
    NORTH,
    SOUTH,
    mark,
    past_entry,
    past_month,
    past_reveals,
    sign_off,
    sign_off_form,
)
from tests.factories.second_person import decide, request_verb

pytestmark = pytest.mark.usefixtures("tenants")
REVIEW = f"/audit/reviews/{MONTH}/"


def auditor(name: str, *tenants: str | None) -> tuple[int, Client]:
    user = add_person(name, *tenants, role="auditor")
    return user.pk, signed_in(user)


def logged(verb: str) -> list[tuple[Any, ...]]:
    """Return the outcome, its reason, the tenant and the subject of each entry of a verb."""
    with connections["owner"].cursor() as cursor:
        cursor.execute(
            "SELECT e.outcome, e.outcome_reason, t.tenant_id, e.subject::text FROM audit_entry e"
            " LEFT JOIN tenant t USING (tenant_digest) WHERE e.verb = %s ORDER BY e.entry_id",
            [verb],
        )
        return [(*row[:3], row[3] and json.loads(row[3])) for row in cursor.fetchall()]


def listed(client: Client, address: str) -> set[int]:
    return {int(number) for number in re.findall(r'<tr id="a-(\d+)"', client.get(address).text)}


def statuses(user: int, at: str, *periods: str) -> list[str]:
    with operator_context(user):
        calendar = Calendar(audit_scope(), datetime.datetime.fromisoformat(at))
    return [calendar.standing(Period.parse(period)).status for period in periods]


def boxes(page: str) -> dict[str, tuple[list[int], bool]]:
    """Return the entries of each box that selects many, and whether it is ticked."""
    found = re.findall(r'id="select-(\w+)" name="entry" value="([\d,]+)"( checked)?', page)
    return {code: ([int(number) for number in value.split(",")], bool(ticked)) for code, value, ticked in found}


def joined(entries: list[int]) -> str:
    return ",".join(map(str, entries))


def text_of(page: str, element_id: str, end: str) -> str:
    return strip_tags(page.partition(f'id="{element_id}"')[2].partition(">")[2].partition(end)[0])


def told(client: Client) -> list[str]:
    """Return the missing tenants of MONTH as the list, the month's head and its section of sign-offs name them."""
    row, page = text_of(client.get(reverse("reviews")).text, f"p-{MONTH}", "</tr>"), client.get(REVIEW).text
    lines = (row, text_of(page, "review-status", "</p>"))
    named = [re.findall(r"sign-off for (all tenants|(?:(?:North|South)(?:, )?)+)", line) for line in lines]
    named.append(re.findall(r"<strong>(.*?)</strong>", page.partition('id="missing"')[2].partition("</ul>")[0]))
    return [", ".join(names) for names in named]


def test_each_number_leads_to_its_entries_and_none_counts_another_tenant() -> None:
    user, north = auditor("noor", NORTH)
    made = past_month(user)
    page = north.get(REVIEW).text
    assert listed(north, REVIEW) == {made["reveal"], made["refusal"]}
    links = re.findall(r'href="([^"]+\?(?:kind|actor)=[^"]+)"[^>]*>(?:<strong>|[\w ]+: )?(\d+)', page)
    assert len(links) == 1 + 7 + 1 + 2 + 3  # the total, the kinds, the unmarked, and the table's exceptions and entries
    assert [len(listed(north, unescape(address))) for address, _ in links] == [int(number) for _, number in links]
    assert "3 entries" in page
    assert "&lt;b&gt;ticket 7" in page
    assert "southern secret" not in north.get(REVIEW + "?kind=any").text
    _, every = auditor("eva", None)
    assert len(listed(every, "/audit/reviews/2025-Q1/?kind=any")) == 6
    for query in ("kind=all", "actor=0", "mark=x", "verb=%00", "cursor=x", "sort=x", "month=3"):
        assert north.get(f"{REVIEW}?{query}").status_code == 400
    sorts = re.findall(r'id="sort-(\w+)"', page)
    assert [north.get(f"{REVIEW}?sort=-{name}").status_code for name in sorts] == [200] * 4
    assert north.get("/audit/reviews/2025-13/").status_code == 404


def test_only_reviewers_read_mark_and_sign_off() -> None:
    made = past_month()
    _, north = auditor("noor", NORTH)
    form = sign_off_form(north)
    for client in (signed_in(add_person("olga", NORTH)), signed_in(add_person("sam"))):
        answers = [client.get(reverse("reviews")), client.get(REVIEW), mark(client, made["reveal"])]
        answers += [sign_off(client, form=form), client.post(REVIEW + "bundle/", {"reason": "x"})]
        assert [answer.status_code for answer in answers] == [403] * 5
    take_right(role="auditor", verb="sign_off", reason="test")
    assert not sign_off_form(north)
    assert (sign_off(north, form=form).status_code, mark(north, made["reveal"]).status_code) == (403, 403)
    assert {row[:2] for row in logged("sign_off") + logged("mark_entry")} == {("refused", "not_permitted")}


def test_the_newest_mark_counts_and_a_repeat_writes_nothing() -> None:
    add_job_type()
    enqueue(NORTH, "canary-4711")
    made, (_, north) = past_month(), auditor("noor", NORTH)
    of_item = past_entry(NORTH, "reveal", item=bytes.fromhex(digest_of(NORTH, "canary-4711")))
    for _ in range(2):
        assert mark(north, made["reveal"], of_item, mark="follow_up", note="ask Olga").status_code == 303
    mark(north, of_item)
    assert [row[3]["mark"] for row in logged("mark_entry")] == ["follow_up", "follow_up", "fine"]
    assert listed(north, REVIEW + "?mark=follow_up") == {made["reveal"]}
    assert listed(north, REVIEW + "?kind=exceptions&mark=none") == {made["refusal"]}
    refused = [
        mark(north, made["refusal"], made["south"]),
        mark(north, made["right"]),
        mark(north, 10**17),
        mark(north),
        mark(north, of_item, mark="great"),
        mark(north, of_item, mark="follow_up", note=" "),
        mark(north, of_item, note="x" * 2001),
        mark(north, of_item, note="see CANARY-4711"),
    ]
    assert {answer.status_code for answer in refused} == {422}
    assert [row[1] for row in logged("mark_entry")[3:]] == [
        *["no_such_entry"] * 3,
        *("nothing_chosen", "no_such_mark", "note_missing", "note_too_long", "note_names_the_item"),
    ]
    assert "canary-4711" not in north.get(REVIEW).text.lower()


def test_a_sign_off_names_its_seal_and_its_tenants_once() -> None:
    user, both = auditor("noor", NORTH, SOUTH)
    made = past_month(user)
    mark(both, made["reveal"], mark="follow_up", note="why?")
    form = sign_off_form(both)
    assert "2 are your own" in both.get(REVIEW).text
    assert sign_off(both, form=form).status_code == 303
    seals.seal()
    assert [sign_off(both, form=form).status_code, sign_off(both).status_code] == [303, 303]
    with connections["owner"].cursor() as cursor:
        cursor.execute("SELECT encode(chained, 'hex') FROM audit_seal WHERE seal_id = 3")
        bound = {"of": MONTH, "covers": "this tenant", "seal": 3, "chained": cursor.fetchone()[0]}
    assert len(logged("sign_off")) == 2
    assert {tenant: subject for _, _, tenant, subject in logged("sign_off")} == {
        NORTH: bound
        | {"entries": 3, "own_entries": 2, "follow_ups": 1, "by_month": {MONTH: {"entries": 3, "marks": 1}}}
        | {"exceptions": 2, "unmarked": 1},
        SOUTH: bound
        | {"entries": 1, "own_entries": 0, "follow_ups": 0, "by_month": {MONTH: {"entries": 1, "marks": 0}}}
        | {"exceptions": 1, "unmarked": 1},
    }
    every, _ = auditor("eva", None)
    assert statuses(user, "2025-05-01T00:00Z", MONTH) == ["signed"]
    assert statuses(every, "2025-05-01T00:00Z", MONTH) == ["overdue"]
    past_entry(NORTH)
    assert "1 entry of this period arrived after the sign-off" in both.get(REVIEW).text


def test_unmarked_exceptions_are_counted_before_and_after_the_sign_off() -> None:
    made, (_, north) = past_month(), auditor("noor", NORTH)
    for _ in range(13):
        past_entry(NORTH, "reveal")
    seals.seal()
    mark(north, made["reveal"], made["routine"], mark="follow_up", note="why?")
    mark(north, made["reveal"])
    assert re.search(r'id="unmarked".*14 of 15 exceptions', north.get(REVIEW).text)
    sign_off(north)
    mark(north, made["refusal"])
    page = north.get(REVIEW).text
    assert "14 of 15 exceptions" in page.partition('class="signed"')[2].partition("</ul>")[0]
    assert "Not marked (13)" in page
    assert "14 of 15 exceptions" in north.get(reverse("reviews")).text.partition(f"p-{MONTH}")[2].partition("</tr>")[0]


def test_a_double_effect_counts_once_with_all_its_entries() -> None:
    for verb in ("double_effect", "close_double", "double_effect"):
        past_entry(NORTH, verb, item=bytes(32))
    past_entry(NORTH, "close_double", item=b"\1" * 32, at="2025-02-01T00:00Z")
    _, north = auditor("noor", NORTH)
    pages = [north.get(reverse("review", args=[period])).text for period in (MONTH, "2025-Q1")]
    assert [re.findall(r'id="kind-doubles".*?<strong>(\d+)', page) for page in pages] == [["1"], ["2"]]
    assert len(listed(north, REVIEW + "?kind=doubles")) == 3


def test_harm_is_not_shown_as_applied_and_each_exception_says_why_it_is_one() -> None:
    double = past_entry(NORTH, "double_effect", item=bytes(32))
    others = [past_entry(NORTH, verb) for verb in ("member_add", "reveal", "revoke")]
    _, north = auditor("noor", NORTH)
    page = north.get(REVIEW + "?kind=any").text
    rows = [page.partition(f'id="a-{entry}"')[2].partition("</tr>")[0] for entry in (double, *others)]
    whys = [re.findall(r'class="c-why"[^>]*>([^<]*)', row)[0] for row in rows]
    assert whys == [
        "An operation took effect twice",
        "It changes who has access",
        "Real ids or a payload were shown",
        "",
    ]
    assert ["Applied" in row for row in rows] == [False, True, True, True]
    assert re.findall(r'id="kind-(\w+)"', page)[0] == "doubles"
    for address in (REVIEW, reverse("audit"), reverse("entry", args=[double])):
        assert re.search(r'class="badge s-failed_terminal[^>]*><svg.*?</svg>Done twice<', north.get(address).text)


def test_each_kind_of_exception_has_a_reason() -> None:
    assert all(why_exception(SimpleNamespace(kind=kind, verb="other", subject=None)) for kind in KINDS)  # type: ignore[arg-type]


def notes_read_by(client: Client) -> set[str]:
    """Return the words that end in `-note` on the review's page, in the log and in the proofs of its entries."""
    seals.seal()
    proofs = [reverse("entry-proof", args=[number]) for number in listed(client, reverse("audit"))]
    texts = [client.get(address).text for address in (REVIEW, reverse("audit"), *proofs)]
    return {word for text in texts for word in re.findall(r"(\w+)-note\b", text)} - {"sign", "mark"}


def test_a_note_is_read_only_with_all_the_tenants_that_it_is_about() -> None:
    made, sam = past_month(), add_person("sam", SOUTH, role="auditor")
    (_, north), south, (_, every) = auditor("noor", NORTH), signed_in(sam), auditor("eva", None)
    user, both = auditor("bo", NORTH)
    sign_off(both, form=sign_off_form(both) | {"note": "north-note"})
    add_membership(user_id=user, tenant_id=SOUTH, role="auditor", reason="test")
    assert re.search(r'class="readers">[^<]*every one of', both.get(REVIEW).text)
    sign_off(both, form=sign_off_form(both) | {"note": "both-note"})  # North's figures are signed already
    mark(both, made["reveal"], note="repeated-note")
    mark(both, made["reveal"], made["south"], note="repeated-note")
    mark(every, made["refusal"], made["routine"], note="entries-note")
    mark(every, made["south"], made["right"], note="global-note")
    assert notes_read_by(north) == {"north", "repeated", "entries"}
    assert notes_read_by(south) == set()
    hidden = api_of(sam).get("audit-entries", verb="sign_off").json()["entries"]
    assert [(one["reason"], one["erased"]) for one in hidden] == [(None, False)]
    assert "is withheld" in south.get(f"/audit/{hidden[0]['entry']}/").text
    assert notes_read_by(both) == {"north", "both", "repeated", "entries"}
    assert notes_read_by(every) == {"north", "both", "repeated", "entries", "global"}


def test_a_stored_note_of_a_sign_off_that_skipped_a_signed_tenant_is_not_read_without_it() -> None:
    (_, north), (_, south), (user, both) = auditor("noor", NORTH), auditor("sam", SOUTH), auditor("bo", NORTH, SOUTH)
    signed = {"of": MONTH, "seal": 1, "entries": 0, "own_entries": 0, "follow_ups": 0}
    signed["by_month"] = {MONTH: {"entries": 0, "marks": 0}}
    past_entry(NORTH, "sign_off", at="2025-04-02T00:00Z", actor=user, subject=signed, why="north-note")
    past_entry(SOUTH, "sign_off", at="2025-04-09T00:00Z", actor=user, subject=signed, why="both-note")
    assert [notes_read_by(client) for client in (north, south, both)] == [{"north"}, set(), {"north", "both"}]


def test_a_sign_off_is_refused_unless_the_period_is_over_sealed_and_as_seen() -> None:
    made, (user, north) = past_month(), auditor("noor", NORTH)
    form = sign_off_form(north)
    assert not sign_off_form(north, "2999-Q4")
    assert sign_off(north, "2999-Q4", form).status_code == 409
    assert sign_off(north, form=form | {"chained": "0" * 64}).status_code == 409
    assert sign_off(north, form=form | {"seal": "9" * 30, "figures": "x"}).status_code == 409
    past_entry(NORTH)
    assert not sign_off_form(north)
    assert sign_off(north, form=form).status_code == 409
    seals.seal()
    assert sign_off(north, form=form).status_code == 409
    form = sign_off_form(north)
    mark(north, made["reveal"])
    assert sign_off(north, form=form).status_code == 409
    form = sign_off_form(north)
    add_membership(user_id=user, tenant_id=SOUTH, role="auditor", reason="test")
    assert "changed after you opened the page" in sign_off(north, form=form).text
    changed = "changed_meanwhile"
    assert [row[1] for row in logged("sign_off")] == ["not_ended", changed, changed, "not_sealed", *[changed] * 3]


def test_periods_are_overdue_after_the_grace_time_and_a_quarter_covers_its_months() -> None:
    past_month()
    user, every = auditor("eva", None)
    periods = ("2025-01", "2025-02", "2025-03", "2025-Q1", "2025-04")
    assert statuses(user, "2025-04-14T23:59Z", *periods) == ["empty", "overdue", "due", "due", "running"]
    assert statuses(user, "2025-04-15T00:00Z", *periods) == ["empty", "overdue", "overdue", "overdue", "running"]
    assert re.search(r"The reviews of \d+ months are overdue", every.get(reverse("audit")).text)
    sign_off(every, "2025-Q1")
    assert statuses(user, "2025-07-14T00:00Z", *periods) == ["signed", "signed", "signed", "signed", "due"]
    assert statuses(user, "2025-07-15T00:00Z", "2025-04") == ["overdue"]
    rows = re.findall(r'<tr[^>]* id="p-([\w-]+)"', every.get(reverse("reviews")).text)
    assert rows[-7:] == ["2025-Q2", "2025-06", "2025-05", "2025-04", "2025-Q1", "2025-03", "2025-02"]


def test_every_auditor_is_told_which_sign_off_is_missing_and_nothing_of_other_tenants() -> None:
    past_month()
    (_, north), (_, south) = auditor("noor", NORTH), auditor("sam", SOUTH)
    (_, both), (_, every) = auditor("bo", NORTH, SOUTH), auditor("eva", None)
    assert told(both) == ["North, South"] * 3
    sign_off(north)
    assert [told(client) for client in (north, south, both)] == [[""] * 3, ["South"] * 3, ["South"] * 3]
    assert told(every) == ["all tenants"] * 3
    assert "noor for North" in text_of(both.get(reverse("reviews")).text, f"p-{MONTH}", "</tr>")
    assert re.search(r"data-overdue.*for all tenants\.", every.get(reverse("audit")).text)
    assert re.search(r"data-overdue.*for South\.", south.get(reverse("audit")).text)
    assert "North: February 2025 overdue" in text_of(both.get("/audit/reviews/2025-Q1/").text, "missing", "</ul>")
    sign_off(every)
    assert [told(client) for client in (every, south)] == [[""] * 3, ["South"] * 3]
    unsigned = text_of(every.get(REVIEW).text, "unsigned-tenants", "</details>")
    assert ("South overdue" in unsigned, "North" in unsigned) == (True, False)
    for address in (reverse("reviews"), REVIEW):
        page = south.get(address).text
        assert "does not count here" in page
        assert not re.search(r"\b(North|noor|eva)\b", page)


def test_a_tenants_due_date_follows_its_own_sign_offs() -> None:
    past_month()
    for tenant in (NORTH, SOUTH):
        past_entry(tenant, at="2025-04-10T00:00Z")
    (noor, north), (sam, _) = auditor("noor", NORTH), auditor("sam", SOUTH)
    (both, _), (every, _) = auditor("bo", NORTH, SOUTH), auditor("eva", None)
    sign_off(north, "2025-Q1")
    found = [statuses(user, "2025-06-01T00:00Z", "2025-04") for user in (noor, sam, both, every)]
    assert found == [["due"], ["overdue"], ["overdue"], ["overdue"]]


def test_one_box_marks_many_pages_up_to_the_limit_and_a_repeat_goes_no_further() -> None:
    asked, *made = past_reveals(NORTH, MOST_MARKED + 3)
    past_reveals(SOUTH, 2)
    _, north = auditor("noor", NORTH)
    mark(north, asked, mark="follow_up", note="why?")
    page = north.get(REVIEW).text
    assert boxes(page) == {"page": (made[:49], False), "list": (made[:MOST_MARKED], False)}
    assert f"The newest {MOST_MARKED} not marked" in page
    older = unescape(re.findall(r'rel="next" href="([^"#]+)', page)[0])
    assert listed(north, older) == set(made[49:99])
    assert "Select 1 to 500" in mark(north, joined(made[: MOST_MARKED + 1])).text
    for _ in range(2):
        assert mark(north, made[0], joined(made[:MOST_MARKED]), note="ticket 7").status_code == 303
    applied = [subject["entry"] for outcome, _, _, subject in logged("mark_entry") if outcome == "applied"]
    assert applied == [asked, *sorted(made[:MOST_MARKED])]
    assert boxes(north.get(REVIEW).text) == {"list": (made[MOST_MARKED:], False)}
    assert boxes(north.get(REVIEW + "?mark=follow_up").text) == {"list": ([asked], False)}


def test_a_refused_selection_names_the_entries_and_keeps_the_rest() -> None:
    (foreign,), made = past_reveals(SOUTH, 1), past_reveals(NORTH, 60)
    user, north = auditor("noor", NORTH)
    give_right(role="operator", verb="read_audit", reason="test")
    add_membership(user_id=user, tenant_id=SOUTH, role="operator", reason="test")
    oldest = north.get(unescape(re.findall(r'rel="next" href="([^"#]+)', north.get(REVIEW).text)[0])).text
    assert (f'id="a-{foreign}"' in oldest, f'aria-label="Entry {foreign}"' in oldest) == (True, False)
    page = mark(north, joined([*made, foreign]), 10**17, note="<b>kept</b>").text
    assert f"entries {foreign}, {10**17}." in text_of(page, "fault", "</p>")
    assert 'value="&lt;b&gt;kept&lt;/b&gt;"' in page
    assert boxes(page) == {"page": (made[:50], True), "list": (made, True)}
    page = mark(north, made[0], made[-1], mark="follow_up").text
    assert re.findall(r'aria-label="Entry (\d+)" checked', page) == [str(made[0])]
    assert boxes(page)["rest"] == ([made[-1]], True)
    assert {row[0] for row in logged("mark_entry")} == {"refused"}
    take_right(role="auditor", verb="sign_off", reason="test")
    assert "my words" in mark(north, made[0], note="my words").text
    assert "my words" in sign_off(north, form={"note": "my words"}).text


def test_only_a_verdict_against_the_systems_answer_is_an_exception() -> None:
    add_job_type(settle_seconds=0, second_person=["verdict"])
    ada, bob, (_, north) = add_person("ada", NORTH), add_person("bob", NORTH), auditor("noor", NORTH)
    for operation, answer in (("op-1", "cannot_tell"), ("op-2", "did_not_happen")):
        reconcile_with(ada, make_item(State.UNKNOWN, NORTH, operation), answer)
        request = request_verb(ada, "verdict", NORTH, operation, inputs={"verdict": "happened"}, evidence="a mail")
        assert decide(bob, request).outcome == "applied"
    assert [row[3]["against_system"] for row in logged("verdict")] == [False, True]
    assert len(listed(north, "/audit/?kind=verdicts")) == 1
