"""Pages use the operator's words, and show a label wherever the database has a code."""

import html
import re
from typing import Any
from uuid import uuid4

import pytest

from fencewatch.dashboard.people.access import operator_context
from fencewatch.dashboard.templatetags.digests import fence_number
from fencewatch.workitems import protocol
from fencewatch.workitems.db.tenancy import add_membership
from fencewatch.workitems.operations import actions
from fencewatch.workitems.queries.common.outcome_labels import outcome_label
from fencewatch.workitems.states import State
from tests.factories import batches
from tests.factories.actions import WHY, act_on, answer_waiting_run, reconcile_with
from tests.factories.items import add_job_type, claim_one, enqueue, make_item, parked, quarantine
from tests.factories.late_outcomes import deny, frozen, thaw
from tests.factories.page_forms import text
from tests.factories.people import add_person, signed_in
from tests.factories.second_person import request_verb

BANNED = re.compile(
    r"(?i:\babandon|(?<!token )(?<!link )(?<!invitation )\brevok|\bvoid|\bon hold\b|release hold|\b(?:a|the) hold\b"
    r"|job type put|\bsweep|\bpark\b|\btwins?\b)|\bHolds?\b|(?<!, )\btype [A-F]\b|(?<![\d:])\d:\d+(?![\d:])"
    # Other words for Queued, Claimed, Record verdict and Run again. A label may add the stored name in brackets.
    r"|\b(?:Waiting|Running)\b(?! (?:for|until|such|it|them|an)\b)|(?i:\b(?:waiting|running) items|\bor running\b"
    r"|reconcile\W+(?:by hand|manually)|(?<!\()\bredriv)"
)
CODE = re.compile(r"\b(?!(?:op|ref|tn)_[A-Z2-7]{4})[a-z]+(?:[_:][a-zA-Z]+)+")
# Commands, evidence and the names of database roles are quoted as they are.
QUOTED = re.compile(r"<(code|pre)\b.*?</\1>|fencewatch_[a-z]+", re.DOTALL)
LISTS = (
    *(
        "/work/",
        *(f"/work/?state={state}" for state in State),
        "/work/?closed=yes",
        "/inbox/",
        "/requests/",
        "/batches/",
    ),
    *("/", "/causes/?state=unknown&type=pay.out", "/job-types/", "/job-types/?type=pay.out"),
    *("/workers/", "/readiness/", "/readiness/?type=pay.out", "/data/", "/reports/", "/audit/", "/audit/rights/"),
)


def words_of(response: Any) -> str:
    assert response.status_code == 200, response.request["PATH_INFO"]
    shown = QUOTED.sub(" ", response.text.partition("<main")[2].partition("</main>")[0])
    return html.unescape(" ".join(re.sub(r"<[^>]+>", " ", shown).split()))


def claimed(tenant: str, operation: str) -> protocol.Claim:
    enqueue(tenant, operation, job_type="pay.out")
    return claim_one(job_type="pay.out")


def make_varied_state(tenant: str, ada: Any, superuser: Any) -> list[protocol.Claim]:
    """Make items whose pasts have most kinds of events, outcome codes and audit entries. Returns a claim of each."""
    late, asked = frozen(tenant, superuser, "late"), frozen(tenant, superuser, "asked")
    deny(ada, late)
    thaw(late)
    deny(ada, asked)
    request_verb(ada, "redrive", tenant, "asked")
    assert act_on(ada, "abandon", late).outcome == "refused"

    add_job_type("pay.out", settle_seconds=0, second_person=["replace"])
    taken, timed_out, recorded, away = (claimed(tenant, name) for name in ("taken", "timed out", "recorded", "away"))
    protocol.begin(taken)
    assert act_on(ada, "revoke", taken).state_now == "unknown"
    protocol.park(timed_out, outcome_code="ambiguous:http_503")
    protocol.release(away, away="database")
    assert act_on(ada, "abandon", away).state_now == "failed_terminal"
    protocol.park(recorded, outcome_code="pending_too_long")
    assert act_on(ada, "reconcile", recorded).outcome == "applied"
    assert answer_waiting_run("cannot_tell", job_type="pay.out") == "unknown"
    assert act_on(ada, "verdict", recorded).state_now == "succeeded"
    invalid, rejected = (quarantine(tenant, name, job_type="pay.out") for name in ("invalid", "rejected"))
    assert act_on(ada, "reject", rejected).state_now == "failed_terminal"
    running, waiting = claimed(tenant, "running"), make_item(State.QUEUED, tenant, "waiting", job_type="pay.out")
    with operator_context(ada.pk, writes=True):
        assert actions.hold("pay.out", seen_until=None, hours=4, reason=WHY, token=uuid4()).outcome == "applied"
    return [late, asked, taken, timed_out, recorded, away, invalid, rejected, running, waiting]


def test_no_page_shows_a_house_word_or_a_stored_code(tenants: tuple[str, str], superuser: Any) -> None:
    ada = add_person("ada", None)
    for role in ("approver", "auditor"):
        add_membership(user_id=ada.pk, tenant_id=None, role=role)
    claims = make_varied_state(tenants[0], ada, superuser)
    digests = [claim.op_digest for claim in claims]
    previews = [batches.preview(ada, verb, digests) for verb in ("abandon", "revoke", "redrive")]
    batches.start(ada, previews[0])
    entries = superuser.execute("SELECT max(entry_id) FROM audit_entry GROUP BY verb, outcome").fetchall()
    addresses = (
        *LISTS,
        *(f"/work/{digest.hex()}/" for digest in digests),
        *(f"/batches/{batch}/" for batch in previews),
        *(f"/audit/{entry}/" for (entry,) in entries),
    )
    client = signed_in(ada)

    pages = {address: words_of(client.get(address)) for address in addresses}

    found = [
        f"{address}: {words[max(0, one.start() - 30) : one.end() + 20]}"
        for address, words in pages.items()
        for one in (*BANNED.finditer(words), *CODE.finditer(words))
    ]
    assert not found, "\n".join(found)
    everything = " ".join(pages.values())
    for label in ("Take from worker", "Cancel this item", "Cancel batch", "Pause job type", "is paused until"):
        assert label in everything
    for label in ("the database did not answer the worker", "the API answered 503", "Earlier decisions invalidated"):
        assert label in everything
    assert (
        "No-go a check has no result, it needs a drill, an attestation is missing" in pages["/readiness/?type=pay.out"]
    )


def test_reconcile_and_redrive_are_named_on_the_pages_that_do_them(tenants: tuple[str, str]) -> None:
    ada, claim = add_person("ada", tenants[0]), parked(tenants[0])
    reconcile_with(ada, claim, "did_not_happen")
    batch = batches.preview(ada, "redrive", [claim.op_digest])
    client = signed_in(ada)
    for address in (f"/work/{claim.op_digest.hex()}/", "/work/?state=unknown", f"/batches/{batch}/"):
        assert "(redrive)" in text(client.get(address)), address
    assert "Reconcile" in text(client.get("/work/?state=unknown"))


@pytest.mark.parametrize(
    ("fence", "shown"),
    [(0, "0"), ((1 << 32) + 7, "7"), ((2 << 32) + 7, "7 (timeline 2)"), (7, "7 (timeline 0)")],
)
def test_a_fence_names_its_timeline_unless_that_is_the_first(fence: int, shown: str) -> None:
    assert fence_number(fence) == shown


@pytest.mark.parametrize("code", ["revoked", "restored", "rejected", "card_declined"])
def test_a_jobs_own_outcome_code_gets_no_label(code: str) -> None:
    assert outcome_label(code) == ""
    assert outcome_label("revoked", is_own=True) == "a person took it from its worker"
