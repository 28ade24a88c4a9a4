"""Marked text in everything that users can write about the foreign tenant, and work of every kind in that tenant."""

import itertools
import re
from dataclasses import replace
from typing import Any
from uuid import uuid4

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems import protocol
from fencewatch.workitems.features.readiness.attestations import Attestation, confirm
from fencewatch.workitems.operations import actions, causes
from tests.factories import batches, items, late_outcomes, messages, reviews
from tests.factories.actions import act_on, answer_waiting_run
from tests.factories.audit_log import seal_and_publish
from tests.factories.page_forms import start_batch
from tests.factories.pauses import pause
from tests.factories.people import add_person, signed_in
from tests.factories.second_factor import proved
from tests.factories.second_person import request_verb
from tests.matrix import api_rows, page_rows, people_rows, subjects
from tests.matrix.rows import fill
from tests.matrix.sites import Caller
from tests.matrix.worlds import FOREIGN, World

ROWS = page_rows.ROWS | people_rows.ROWS | api_rows.ROWS
MARK = "zqmark"
HELD_TYPE = "test.held"
CAUSE_TYPE = "test.shared"  # both tenants have its causes, with the same error and worker
PUBLISHED = "published-to-all"  # an attestation, which every tenant may read
UNKNOWN = {"state": "unknown", "because": "", "fault": ""}
TEXT_FIELDS = ("reason", "note", "evidence", "label", "outcome_code")
_numbers = itertools.count()


def marked(what: str) -> str:
    """Return a new text with the mark. `what` tells where it was planted."""
    return f"{MARK}.{re.sub(r'[^a-z]+', '_', what)[-70:]}.{next(_numbers)}"


def post_everywhere(world: World, user: Any, token: str, *, only_about_objects: bool) -> None:
    """Send each route's form as `user`, about a new object of the foreign tenant, with a mark in each text field."""
    for route, row in ROWS.items():
        if not row.post or row.signs_out or row.everywhere:
            continue
        it = row.about(replace(world.foreign, owner=user if row.owned else None)) if row.about else {}
        if only_about_objects and it.keys().isdisjoint(subjects.NAMES):
            continue
        is_api = route.startswith("/api/")
        caller = Caller("operator", user, token=token if is_api else "")
        form = row.form(it, caller)
        texts = {name: marked(f"{route} {name}") for name in TEXT_FIELDS if name in form or not is_api}
        world.foreign.superuser.execute("DELETE FROM sign_in_limit")
        answer = world.site.send(caller, "POST", fill(route, it), form | texts)
        assert answer.status < 500, route


def write_about_both(user: Any, colleague: Any) -> None:
    """Write, as a user of both tenants, on what the two share: a cause, a hold, a job type and a period."""
    with operator_context(user.pk, writes=True):
        assert causes.take(items.JOB_TYPE, **UNKNOWN, note=marked("take"), later=0, token=uuid4()).outcome == "applied"
    with operator_context(colleague.pk, writes=True):
        to, note = str(user.pk), marked("assign")
        assert causes.assign(items.JOB_TYPE, **UNKNOWN, assignee=to, note=note, token=uuid4()).outcome == "applied"


def write_on_job_types(chief: Any) -> None:
    """Hold a job type in which both tenants have work, and attest its owner."""
    with operator_context(chief.pk, writes=True):
        held = actions.submit_action(
            "hold", subject=HELD_TYPE, inputs={"hours": 5}, reason=marked("hold"), token=uuid4(), using="default"
        )
        said = [Attestation(job_type=HELD_TYPE, kind="end_to_end_owner", says=PUBLISHED)]
        assert (held.outcome, confirm(said, months=3, seen=0, token=uuid4()).outcome) == ("applied", "applied")


def add_to_causes(tenant: str, user: Any) -> None:
    """Give a tenant unknown items and a claim of `CAUSE_TYPE`, with a decision and a request of `user`."""
    for name in ("decided", "unknown", "claimed"):
        items.enqueue(tenant, name, job_type=CAUSE_TYPE)
    decided, unknown, _ = protocol.claim(job_type=CAUSE_TYPE, worker="host/1/aaaa", limit=3, takes_over=False)
    for claim in (decided, unknown):
        protocol.begin(claim)
        protocol.park(claim, outcome_code="timeout")
    assert act_on(user, "reconcile", decided).outcome == "applied"
    answer_waiting_run("cannot_tell", job_type=CAUSE_TYPE)
    asked = {"inputs": {"verdict": "happened"}, "evidence": "the desk looked it up"}
    request_verb(user, "verdict", tenant, decided.operation_id, **asked)


def work_on_causes() -> None:
    """Let the foreign tenant share those causes, start a batch from one, and be paused."""
    user = add_person("on-call", FOREIGN)
    add_to_causes(FOREIGN, user)
    client = signed_in(user)
    preview = client.post("/batches/new/", {"verb": "reconcile", "state": "unknown", "type": CAUSE_TYPE})
    assert start_batch(client, preview).status_code == 303
    assert pause(user, FOREIGN, CAUSE_TYPE).outcome == "applied"


def sign_off(user: Any) -> None:
    seal_and_publish()
    client = proved(user)
    form = reviews.sign_off_form(client) | {"note": marked("sign off")}
    assert reviews.sign_off(client, form=form).status_code == 303


def change_work(world: World, second: Any) -> None:
    """Give the foreign tenant items in every state, with marks in what its producers and providers write."""
    superuser, colleague = world.foreign.superuser, world.foreign.colleague
    batches.run(superuser=superuser)
    for job_type in (items.JOB_TYPE, subjects.TWO_PERSON_TYPE):
        for _ in range(5):
            items.enqueue(FOREIGN, marked("operation"), job_type=job_type)
        done, failed, parked, quarantined, _ = protocol.claim(job_type=job_type, worker=marked("worker"), limit=100)[
            -5:
        ]
        for claim in (done, failed, parked):
            protocol.begin(claim)
        protocol.complete(done, outcome_code=marked("code"))
        protocol.fail(failed, outcome_code=marked("code"))
        protocol.park(parked, outcome_code=marked("code"))
        protocol.quarantine(quarantined, reason=items.QuarantineReason.UNPARSEABLE)
        late_outcomes.thaw(parked, code=marked("late"))
    for job_type in (items.JOB_TYPE, HELD_TYPE):
        operation = marked("operation")
        items.enqueue(FOREIGN, operation, job_type=job_type)
        items.enqueue(FOREIGN, operation, job_type=job_type, payload_hash=b"\x07" * 32)
    messages.take_in(messages.message(FOREIGN, operation_id=...), source=marked("source"))
    with operator_context(add_person("taker", FOREIGN).pk, writes=True):
        taken = causes.take(items.JOB_TYPE, **UNKNOWN, note=marked("own take"), later=4, token=uuid4())
        assert taken.outcome == "applied"
    with operator_context(colleague.pk, writes=True):
        to, note = str(second.pk), marked("assign")
        assert causes.assign(items.JOB_TYPE, **UNKNOWN, assignee=to, note=note, token=uuid4()).outcome == "applied"
