"""The page of a cause shows what an attached table can tell, and offers what it can do."""

import re

from tests.factories.cause_pages import part, split_of, step_of, words
from tests.mirror.queues import MAILS

UNKNOWN, STALLED = "/causes/?state=unknown&type=legacy", "/causes/?stalled=yes&type=legacy"


def test_a_causes_counts_by_tenant_error_and_worker_add_up_and_match_their_lists(team, attach):
    for state in ("unknown", "claimed"):
        team.add(state, 2)
        team.add(state, 1, tenant="zenith")
    team.run("UPDATE work_item SET lease_owner = 'node-2' WHERE tenant_id = 'zenith'")
    attached = attach()
    for address in (UNKNOWN, STALLED):
        assert list(split_of(attached.ada, address, "tenant").values()) == [2, 1]
    assert list(split_of(attached.ada, UNKNOWN, "error").values()) == [3]
    assert split_of(attached.ada, STALLED, "worker") == {"node-1": 2, "node-2": 1}
    assert split_of(attached.ada, UNKNOWN, "worker") == {"node-1": 2, "node-2": 1}
    assert step_of(attached.ada.get(STALLED).text) == ("revoke", ["Take from worker"])

    attached.let_settle()
    assert step_of(attached.ada.get(UNKNOWN).text) == ("verdict", ["Record verdict"])
    for address in ("/", UNKNOWN, STALLED):
        shown = words(attached.ada.get(address).text.partition("<h1")[2].partition("</main>")[0])
        assert "Stalled" in shown or "Unknown" in shown
        assert not re.findall("(?i)takeover|quarantine rate|pause|keeper", shown), address


def test_a_cause_is_not_split_by_tenant_or_worker_if_the_table_has_neither(team, attach):
    profile = re.sub(r"\n(tenant_id|lease_owner) = .*", "", MAILS.profile)
    page = MAILS.attached(team, attach, profile=profile).ada.get("/causes/?stalled=yes&type=receipt").text
    assert "Take from worker" in part(page, "first-items")
    assert not re.findall("by-tenant|by-worker|c-tenant|in 1 tenant", page)
