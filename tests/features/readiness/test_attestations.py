"""People state who answers for job types. Each statement has an end, an entry in the audit log, and a warning before."""

import re
from typing import Any

import psycopg
import pytest
from django.core.management import CommandError, call_command

from fencewatch.workitems.features.alerting.notifications.channels import Channel, Sent
from fencewatch.workitems.features.alerting.notifications.notifier import notify
from fencewatch.workitems.features.readiness.attestations import expiring
from fencewatch.workitems.features.readiness.doctor.installation import run_checks
from fencewatch.workitems.queries.common.reading import database_clock
from tests.factories.items import add_job_type


def state(*arguments: str) -> None:
    call_command("job_type", "confirm", *arguments)


def stated(superuser: Any) -> list[Any]:
    return list(superuser.execute("SELECT job_type, kind, says FROM statement ORDER BY statement_id").fetchall())


def let_end(superuser: Any, *, days: int) -> None:
    """Let every statement end in so many days."""
    superuser.execute("UPDATE statement SET expires_on = (clock_timestamp() AT TIME ZONE 'UTC')::date + %s", [days])


def told(*, job_types: tuple[str, ...] = ("*",)) -> list[str]:
    """The messages that a channel gets now."""
    sent: list[Any] = []

    def keep(messages: Any) -> list[Sent]:
        sent.extend(messages)
        return [Sent(took=1, failures=())] * len(messages)

    one = Channel(name="owners", urls=("json://localhost",), states=("statement",), job_types=job_types)
    notify([one], sending=keep)
    return [f"{message.title}\n{message.body}" for message in sent]


@pytest.fixture
def jobs(database: Any) -> None:
    add_job_type("billing.refund", owner="Billing")
    add_job_type("ledger.post", owner="Finance")
    add_job_type("ledger.close", owner="Finance")


@pytest.mark.usefixtures("jobs")
def test_one_command_states_the_same_about_every_job_type_with_an_entry_for_each(superuser: Any) -> None:
    state("--alert-route", " the pager ", "--runbook", "https://wiki.example/jobs", "--months", "3")
    names = ["billing.refund", "ledger.close", "ledger.post"]
    assert sorted({name for name, _, _ in stated(superuser)}) == names
    assert {(kind, says) for _, kind, says in stated(superuser)} == {
        ("alert_route", "the pager"),
        ("runbook", "https://wiki.example/jobs"),
    }
    entries = superuser.execute(
        "SELECT e.subject ->> 'of', t.reason FROM audit_entry e JOIN audit_text t USING (entry_id)"
        " WHERE e.verb = 'confirm' ORDER BY entry_id"
    ).fetchall()
    assert entries == [(name, "runbook: https://wiki.example/jobs; alert route: the pager") for name in names]
    (days,) = superuser.execute("SELECT DISTINCT expires_on - made_at::date FROM statement").fetchone()
    assert 88 <= days <= 93


@pytest.mark.usefixtures("jobs")
@pytest.mark.parametrize(
    ("arguments", "why"),
    [
        (["absent", "--runbook", "x"], "no such job type"),
        (["billing.refund"], "at least one name"),
        (["--runbook", " "], "at least one name"),
        (["--runbook", "x" * 501], "at most 500"),
        (["--runbook", "x", "--months", "13"], "1 to 12 months"),
        (["--runbook", "x", "--months", "0"], "1 to 12 months"),
    ],
)
def test_what_cannot_count_is_refused_with_a_sentence(arguments: list[str], why: str, superuser: Any) -> None:
    with pytest.raises(CommandError, match=why):
        state(*arguments)
    assert stated(superuser) == []


@pytest.mark.usefixtures("jobs")
def test_nobody_writes_a_statement_without_its_entry(superuser: Any) -> None:
    state("--runbook", "x")
    for role in ("fencewatch_web", "fencewatch_worker", "fencewatch_owner"):
        superuser.execute(f"SET ROLE {role}")
        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            superuser.execute("INSERT INTO statement (job_type, kind, says, expires_on) VALUES ('a', 'b', 'c', now())")
        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            superuser.execute("UPDATE statement SET says = 'c'")
        superuser.execute("RESET ROLE")


@pytest.mark.usefixtures("jobs")
def test_everything_that_ends_within_thirty_days_is_one_warning(superuser: Any) -> None:
    state("--runbook", "x", "--alert-route", "y")
    assert expiring(at=database_clock()) is None
    let_end(superuser, days=31)
    assert expiring(at=database_clock()) is None
    let_end(superuser, days=30)
    soon = expiring(at=database_clock())
    assert soon is not None
    assert (soon.statements, soon.owners, soon.is_over) == (6, ("Billing", "Finance"), False)
    state("billing.refund", "--runbook", "x", "--alert-route", "y")
    soon = expiring(at=database_clock())
    assert soon is not None
    assert soon.job_types == ("ledger.close", "ledger.post")
    let_end(superuser, days=0)
    assert (found := expiring(at=database_clock())) is not None
    assert found.is_over
    let_end(superuser, days=-30)
    assert expiring(at=database_clock()) is None, "a retired job type is not reported for ever"


@pytest.mark.usefixtures("jobs")
def test_a_channel_gets_one_line_for_all_its_job_types_each_week(superuser: Any) -> None:
    state("--runbook", "x", "--alert-route", "y")
    let_end(superuser, days=29)
    assert told() == []
    let_end(superuser, days=28)
    (message,) = told()
    title, line, *more = message.splitlines()
    assert title == "Fencewatch: 6 to confirm again"
    assert re.fullmatch(
        r"attestations, billing\.refund, ledger\.close, ledger\.post: 6 to confirm again, the first ends on"
        r" \d{4}-\d\d-\d\d\. Next: Billing, Finance\.",
        line,
    )
    assert [text for text in more if "readiness/" not in text] == []
    superuser.execute("UPDATE notice SET sent_at = sent_at - interval '3 days'")
    assert told() == []
    let_end(superuser, days=-1)
    superuser.execute("DELETE FROM notice")
    assert "the first ended on" in told(job_types=("billing.*",))[0]


@pytest.mark.usefixtures("jobs")
def test_doctor_names_who_must_confirm(superuser: Any) -> None:
    state("ledger.post", "--runbook", "x")
    let_end(superuser, days=7)
    ((day,),) = superuser.execute("SELECT expires_on FROM statement")
    (finding,) = [found for about, found in run_checks() if about == "attestations"]
    assert (finding.mark, finding.says) == (
        "note",
        f"1 to confirm again by {day}. Finance can do so on the dashboard, or:",
    )
