"""An item's timeline has each claim, lookup and decision once, in the order of time."""

import re

from fencewatch.workitems import protocol
from tests.factories import reconciles
from tests.factories.actions import act_on, age_answers, age_items, answer_waiting_run, reconcile_with
from tests.factories.items import claim_one, parked
from tests.factories.people import add_person, signed_in


def entries_on(person, claim):
    page = signed_in(person).get(f"/work/{claim.op_digest.hex()}/").text
    found = re.findall(r'<span class="what">(.*?)<svg class="time-bar"', page, re.DOTALL)
    return [" ".join(re.sub("<[^>]+>", "", one).split()) for one in found], page


def test_claims_lookups_and_decisions_stand_once_and_the_oldest_are_folded(tenants):
    claim, ada = parked(tenants[0]), add_person("ada", tenants[0])
    reconcile_with(ada, claim, "cannot_tell")
    reconcile_with(ada, claim, "did_not_happen")
    act_on(ada, "redrive", claim)
    protocol.complete(claim_one(), outcome_code="paid")
    entries, page = entries_on(ada, claim)
    assert entries == [
        "Claim 2 paid Succeeded",
        "Run again (redrive) by ada Queued",
        "Reconcile by ada: It did not happen",
        "Reconcile by ada: The system does not know",
        "Claim 1 began to act, timeout Unknown",
        "Enqueued",
    ]
    assert page.index("Claim 1") < page.index("<summary>1 earlier</summary>") < page.index("Enqueued")


def test_scheduled_tries_in_vain_are_one_entry_that_has_the_evidence_of_each(tenants, superuser):
    claim = parked(tenants[0])
    for number in range(3):
        age_items(superuser, seconds=7200)
        age_answers(superuser, seconds=3600)
        assert reconciles.schedule() == 1
        answer_waiting_run("cannot_tell", evidence={"try": number})
    superuser.execute("UPDATE reconcile_run SET started_at = clock_timestamp(), ended_at = clock_timestamp()")
    entries, page = entries_on(add_person("ada", tenants[0]), claim)
    assert entries[:2] == [
        "Reconcile by the schedule, 3 times: The system does not know",
        "Claim 1 began to act, timeout Unknown",
    ]
    assert sorted(re.findall(r"try&quot;: (\d)", page)) == ["0", "1", "2"]
