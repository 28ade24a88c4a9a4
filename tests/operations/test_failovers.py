"""Two persons confirm with evidence that a failover lost nothing. Until then every item may have acted."""

from collections.abc import Callable
from typing import Any

import pytest
from django.core.management import CommandError, call_command

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems.db.tenancy import remove_membership
from fencewatch.workitems.models import WorkItem
from fencewatch.workitems.operations import failovers
from tests.factories.failovers import EVIDENCE, confirm, lossless, propose
from tests.factories.items import add_job_type, claim_one, enqueue, let_leases_run_out
from tests.factories.people import PASSWORD, add_person


@pytest.fixture
def people(tenants: tuple[str, str]) -> tuple[Any, Any]:
    return add_person("ada", None), add_person("ben", None)


@pytest.fixture(autouse=True)
def third_timeline(superuser: Any, tenants: tuple[str, str]) -> None:
    """Let the server's timeline be two higher than at the item's enqueue, as after two promotions."""
    add_job_type()
    enqueue(tenants[0])
    body = "CREATE OR REPLACE FUNCTION fencewatch.timeline() RETURNS bigint LANGUAGE sql VOLATILE PARALLEL SAFE AS"
    (now,) = superuser.execute("SELECT fencewatch.timeline()").fetchone()
    superuser.execute(f"{body} $$ SELECT {now + 2}::bigint $$")


def withdraw(
    person: Any, failover_id: int | None, *, reason: str = "a second look found a gap"
) -> failovers.FailoverResult:
    with operator_context(person.pk, writes=True):
        return failovers.withdraw(failover_id or 0, reason=reason)


def entries_of_failovers(superuser: Any) -> list[tuple[Any, ...]]:
    found = superuser.execute(
        "SELECT verb, outcome, outcome_reason, actor FROM audit_entry WHERE verb LIKE '%lossless' ORDER BY 1, 2"
    )
    return list(found.fetchall())


def count_begun(person: Any) -> tuple[int, int]:
    """The number of items that may have acted, and of those that cannot have acted, as pages count them."""
    with operator_context(person.pk):
        return WorkItem.objects.for_all().begun().count(), WorkItem.objects.for_all().never_begun().count()


def test_a_claim_reconciles_until_every_failover_since_the_enqueue_is_confirmed(
    people: tuple[Any, Any], superuser: Any
) -> None:
    assert count_begun(people[0]) == (1, 0)
    assert claim_one().must_reconcile
    lossless(people, 1, 2)
    let_leases_run_out(superuser)
    assert claim_one().must_reconcile  # the second failover may have lost a claim
    lossless(people, 2, 3)
    let_leases_run_out(superuser)
    assert not claim_one().must_reconcile
    assert count_begun(people[0]) == (0, 1)


def test_a_confirmation_of_a_later_failover_does_not_cover_an_earlier_one(people: tuple[Any, Any]) -> None:
    lossless(people, 2, 3)
    assert claim_one().must_reconcile  # the first failover may have lost a claim


def test_an_unconfirmed_and_a_withdrawn_proposal_have_no_effect(people: tuple[Any, Any], superuser: Any) -> None:
    propose(people[0], 1, 3)
    assert claim_one().must_reconcile
    made = lossless(people, 1, 3)
    assert withdraw(people[1], made).outcome == "applied"
    assert withdraw(people[1], made).outcome == "changed"
    let_leases_run_out(superuser)
    assert claim_one().must_reconcile


def test_two_accounts_of_one_human_are_one_person(people: tuple[Any, Any], superuser: Any) -> None:
    superuser.execute("UPDATE auth_user SET email = 'Ada@example.org' WHERE id = %s", [people[0].pk])
    superuser.execute("UPDATE auth_user SET email = ' ada@example.ORG' WHERE id = %s", [people[1].pk])
    made = propose(people[0]).failover_id
    assert confirm(people[0], made).because == "same_person"
    assert confirm(people[1], made).because == "same_person"
    assert confirm(add_person("cyd", None), made).outcome == "applied"
    assert [entry[:3] for entry in entries_of_failovers(superuser)] == [
        ("confirm_lossless", "applied", None),
        ("confirm_lossless", "refused", "same_person"),
        ("confirm_lossless", "refused", "same_person"),
        ("propose_lossless", "applied", None),
    ]


def test_persons_with_different_addresses_are_two_persons(people: tuple[Any, Any], superuser: Any) -> None:
    assert confirm(people[0], propose(people[0]).failover_id).because == "same_person"  # without any address
    ada, ben, cyd = *people, add_person("cyd", None)
    for person, address in ((ada, "ada@example.org"), (ben, "team@example.org"), (cyd, "team@example.org")):
        superuser.execute("UPDATE auth_user SET email = %s WHERE id = %s", [address, person.pk])
    assert confirm(ben, propose(ada).failover_id).outcome == "applied"
    assert confirm(ada, propose(ben).failover_id).outcome == "applied"


@pytest.mark.parametrize("how", ["lost the role", "was deactivated"])
def test_the_proposer_must_still_have_the_right_at_the_confirmation(
    people: tuple[Any, Any], superuser: Any, how: str
) -> None:
    made = propose(people[0]).failover_id
    if how == "lost the role":
        remove_membership(user_id=people[0].pk, tenant_id=None, role="operator")
    else:
        superuser.execute("UPDATE auth_user SET is_active = false WHERE id = %s", [people[0].pk])
    answer = confirm(people[1], made)
    assert (answer.outcome, answer.because) == ("refused", "proposer_may_no_longer")
    assert "Propose it yourself" in answer.sentence
    assert superuser.execute("SELECT confirmed_at FROM lossless_failover").fetchone() == (None,)


def test_a_proposal_that_was_withdrawn_cannot_be_confirmed(people: tuple[Any, Any]) -> None:
    made = propose(people[0]).failover_id
    assert withdraw(people[0], made).outcome == "applied"
    answer = confirm(people[1], made)
    assert (answer.outcome, answer.because) == ("changed", "withdrawn")


def test_a_proposal_is_confirmed_only_once_and_before_it_expires(people: tuple[Any, Any], superuser: Any) -> None:
    made = lossless(people, 1, 2)
    assert confirm(people[1], made).outcome == "changed"
    late = propose(people[0], 2, 3).failover_id
    superuser.execute("UPDATE lossless_failover SET expires_at = clock_timestamp() WHERE failover_id = %s", [late])
    assert confirm(people[1], late).because == "expired"


@pytest.mark.parametrize(
    ("inputs", "because"),
    [
        ({"reason": " "}, "reason_missing"),
        ({"reason": "x" * 2001}, "reason_missing"),
        ({"evidence": ""}, "evidence_missing"),
        ({"evidence": "x" * 8001}, "evidence_missing"),
        ({"since": 0}, "no_such_failover"),
        ({"since": 2, "until": 2}, "no_such_failover"),
        ({"since": 2, "until": 9}, "no_such_failover"),
    ],
)
def test_an_incomplete_proposal_is_refused_and_audited(
    people: tuple[Any, Any], superuser: Any, inputs: dict[str, Any], because: str
) -> None:
    assert propose(people[0], **inputs).because == because
    assert entries_of_failovers(superuser) == [("propose_lossless", "refused", because, people[0].pk)]
    assert superuser.execute("SELECT count(*) FROM lossless_failover").fetchone() == (0,)


def test_only_an_operator_of_all_tenants_may_propose(superuser: Any, tenants: tuple[str, str]) -> None:
    assert propose(add_person("one", tenants[0])).because == "not_permitted"
    assert propose(add_person("viewer", None, role="viewer")).because == "not_permitted"
    assert propose(add_person("none")).because == "not_permitted"
    assert superuser.execute("SELECT count(*) FROM lossless_failover").fetchone() == (0,)


@pytest.mark.parametrize("decide", [confirm, withdraw])
def test_a_decision_needs_the_right_a_reason_and_a_proposal(
    people: tuple[Any, Any], superuser: Any, decide: Callable[..., failovers.FailoverResult]
) -> None:
    number = propose(people[0]).failover_id
    refused = [
        decide(add_person("viewer", None, role="viewer"), number),
        decide(people[1], 0),
        decide(people[1], number, reason=" "),
        decide(people[1], number, reason="x" * 2001),
    ]
    assert [(answer.outcome, answer.because) for answer in refused] == [
        ("refused", "not_permitted"),
        ("refused", "no_such_proposal"),
        ("refused", "reason_missing"),
        ("refused", "reason_missing"),
    ]
    assert superuser.execute("SELECT confirmed_at, withdrawn_at FROM lossless_failover").fetchall() == [(None, None)]


@pytest.mark.parametrize(("decide", "column"), [(confirm, "confirmed_at"), (withdraw, "withdrawn_at")])
def test_a_decision_is_about_one_proposal_among_several(
    people: tuple[Any, Any], superuser: Any, decide: Callable[..., failovers.FailoverResult], column: str
) -> None:
    numbers = [propose(people[0], *step).failover_id for step in ((1, 2), (2, 3), (1, 3))]
    assert decide(people[1], numbers[1]).outcome == "applied"
    decided = superuser.execute(f"SELECT failover_id FROM lossless_failover WHERE {column} IS NOT NULL").fetchall()
    assert decided == [(numbers[1],)]
    (entered,) = superuser.execute("SELECT subject FROM audit_entry ORDER BY entry_id DESC LIMIT 1").fetchone()
    assert entered == {"failover": numbers[1], "from_timeline": 2, "to_timeline": 3}


def test_two_persons_can_confirm_a_failover_on_the_command_line(
    people: tuple[Any, Any], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr("fencewatch.dashboard.management.commands.failover.ask_secret", lambda prompt: PASSWORD)
    why = "--reason=looked at both logs"
    call_command("failover", "propose", "ada", "1", "2", why, f"--evidence={EVIDENCE}")
    number = capsys.readouterr().out.split("Record ")[1].split(" ")[0]
    with pytest.raises(CommandError, match="Another person must confirm"):
        call_command("failover", "confirm", "ada", number, why)
    call_command("failover", "confirm", "ben", number, why)
    assert capsys.readouterr().out.startswith(f"Done.\n{number}  timeline 1 to 2  confirmed")
    call_command("failover", "list", "ben")
    assert "timeline 1 to 2  confirmed" in capsys.readouterr().out
    monkeypatch.setattr("fencewatch.dashboard.management.commands.failover.ask_secret", lambda prompt: "wrong")
    with pytest.raises(CommandError, match="wrong name or password"):
        call_command("failover", "list", "ben")
