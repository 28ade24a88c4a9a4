"""Each action, by each role, has the same outcome on a page, in the API and on the command line."""

import io
from dataclasses import dataclass, replace
from functools import partial

import pytest
from django.core.management import CommandError, call_command

from fencewatch.dashboard.management.commands.work import COMMANDS
from fencewatch.dashboard.services import actions
from fencewatch.workitems.operations.rotation import redigest, rotate_tenant_key
from fencewatch.workitems.verbs import ON_BATCHES, ON_REQUESTS, TAKES_TWO, VERBS
from tests.factories import items
from tests.factories.actions import WHY, act, answer_check, answer_waiting_run, form_values, seen
from tests.matrix import api_rows, page_rows, subjects
from tests.matrix.rows import fill
from tests.matrix.worlds import make_world

BY_STATUS = {200: "applied", 303: "applied", 403: "refused", 404: "absent", 409: "changed", 422: "refused"}
BY_EXIT_CODE = {0: "applied", 3: "changed", 4: "refused", 6: "absent"}


@dataclass(frozen=True)
class Action:
    """The route of an action on a page and in the API, and a function that returns its command, if it has one."""

    page: str
    api: str
    command: object = None
    about: object = None  # makes an object that is ready for it; by default as for the page's row


def ready_item(place, verb, *, job_type=None):
    """Make an item, of a job type of its own, that an entitled user can apply `verb` to."""
    if verb == "run_now":
        claim = items.make_retrying(place.tenant, operation := subjects.unique("retrying"))
        return {
            "digest": claim.op_digest.hex(),
            "state": "queued",
            "fence": items.row(place.tenant, operation)["fence"],
        }
    job_type = job_type or items.add_job_type(subjects.unique("test.ready"), settle_seconds=0, lease=3600)
    it = subjects.item(place, state=page_rows.ON_ITEMS[verb][1], job_type=job_type)
    answer = {"redrive": "did_not_happen", "abandon": "did_not_happen", "verdict": "cannot_tell"}.get(verb)
    if answer or verb == "approve":
        first = "reconcile" if answer else "check"
        act(place.colleague, first, bytes.fromhex(it["digest"]), seen(place.tenant, it["operation"]))
        assert answer_waiting_run(answer, job_type=job_type) if answer else answer_check(job_type=job_type)
    return it | {"fence": items.row(place.tenant, it["operation"])["fence"]}


def item_command(verb, *more):
    def arguments(it, folder):
        given = [] if it["state"] == VERBS[verb].states[0] else ["--state", it["state"]]
        for field in COMMANDS[verb].inputs:
            if value := form_values(verb)[field.name]:
                (folder / field.name).write_text(value)
                given += [f"--{field.name}", folder / field.name if field.from_file else value]
        return ["work", verb, it["digest"], "--fence", it["fence"], "--reason", WHY, *given, *more]

    return arguments if verb in COMMANDS else None


def batch_command(word):
    return lambda it, folder: [
        "batch",
        word,
        it["batch_id"],
        *(["--reason", WHY] * (word in ("start", "agree", "decline"))),
    ]


def decision_command(word):
    return lambda it, folder: ["work", word, it["request_id"], "--reason", WHY]


def two_person_item(place, verb):
    job_type = items.add_job_type(subjects.unique("test.two"), settle_seconds=0, lease=3600, second_person=[verb])
    return ready_item(place, verb, job_type=job_type)


def last_attempt(place, state, *, redrive_failed=True):
    """Make an item that is in its only attempt, or has run out of attempts."""
    job_type = items.add_job_type(subjects.unique("test.once"), max_attempts=1, redrive_failed=redrive_failed)
    return subjects.item(place, state=state, job_type=job_type)


ACTIONS = {
    **{
        verb: Action(
            f"/work/<digest>/{verb}/",
            f"items/<digest>/{verb.replace('_', '-')}",
            item_command(verb),
            partial(ready_item, verb=verb),
        )
        for verb in page_rows.ON_ITEMS
        if not VERBS[verb].needs_mirror
    },
    **{
        f"request {verb}": Action(
            f"/work/<digest>/request/{verb}/",
            f"items/<digest>/{verb}/request",
            item_command(verb, "--request"),
            partial(two_person_item, verb=verb),
        )
        for verb in TAKES_TWO
    },
    **{
        word: Action(f"/requests/{word}/", f"requests/<request_id>/{word}", decision_command(word))
        for word in (verb.code for verb in ON_REQUESTS)
    },
    **{
        f"{word} batch": Action(f"/batches/<batch_id>/{word}/", f"batches/<batch_id>/{word}", batch_command(word))
        for word in (verb.code.partition("_")[0] for verb in ON_BATCHES)
    },
}
ACTIONS |= {
    f"{verb} {state}": replace(ACTIONS[verb], about=partial(last_attempt, state=state.value))
    for verb in page_rows.ON_ITEMS
    for state in VERBS[verb].own_states
}
# These take the same way through each front end as another request or decision, so only the long tests send them.
# test_matrix.py sends their routes as each role.
VARIANTS = {
    *(f"request {verb}" for verb in TAKES_TWO if verb not in ("redrive", "approve")),
    *("decline", "withdraw", "pause batch", "resume batch", "cancel batch"),
}


@pytest.fixture(scope="module")
def world(cluster, tmp_path_factory):
    with make_world(cluster, tmp_path_factory.mktemp("host"), is_mounted=False) as made:
        yield made


class FrontEnds:
    """Sends an action through each front end, and notes what the user is told, what is audited and who is woken."""

    def __init__(self, world, folder, monkeypatch):
        self.world, self.folder, self.monkeypatch, self.woken = world, folder, monkeypatch, []
        for name in ("wake_on_commit", "ask_on_commit", "check_on_commit"):
            monkeypatch.setattr(actions, name, lambda name=name, **_: self.woken.append(name))
        self.users = [one for one in world.api_callers if one.user and one.token and not one.how]
        self.users = [one for one in self.users if one.role != "read token"]

    def outcomes(self, action, user, make):
        """Return the outcome in each front end. Each gets an object of its own from `make`."""
        self.world.own.superuser.execute("DELETE FROM sign_in_limit")
        senders = {"page": self.by_page, "api": self.by_api} | ({"command": self.by_command} if action.command else {})
        return {name: self.observed(partial(send, action, user, make())) for name, send in senders.items()}

    def observed(self, send):
        superuser = self.world.own.superuser
        (before,) = superuser.execute("SELECT max(entry_id) FROM audit_entry").fetchone()
        self.woken.clear()
        told = send()
        entries = superuser.execute(
            "SELECT verb, outcome, outcome_reason, state_before, state_after, tenant_digest, actor FROM audit_entry"
            " WHERE entry_id > %s ORDER BY entry_id",
            [before],
        )
        return told, tuple(entries), tuple(self.woken)

    def by_page(self, action, user, it):
        form = page_rows.ROWS[action.page].form(it, user) | it.get("fields", {})
        return BY_STATUS[self.world.site.send(replace(user, token=""), "POST", fill(action.page, it), form).status]

    def by_api(self, action, user, it):
        route = f"/api/v1/{action.api}"
        body = api_rows.ROWS[route].form(it, user)
        return BY_STATUS[self.world.site.send(user, "POST", fill(route, it), body).status]

    def by_command(self, action, user, it):
        self.monkeypatch.setenv("FENCEWATCH_TOKEN", user.token)
        try:
            call_command(*map(str, action.command(it, self.folder)), stdout=io.StringIO(), stderr=io.StringIO())
        except SystemExit as ended:
            return BY_EXIT_CODE[ended.code]
        except CommandError as error:
            return BY_EXIT_CODE[error.returncode]
        return "applied"


@pytest.fixture
def ends(world, tmp_path, monkeypatch):
    return FrontEnds(world, tmp_path, monkeypatch)


def agreed(outcomes, case):
    """Return the outcome, which must be the same in all front ends."""
    assert len(set(outcomes.values())) == 1, (str(case), outcomes)
    return outcomes["page"]


def operator_of_all(ends):
    return next(one for one in ends.users if one.role == "operator" and one.everywhere)


# First, because a refusal shows all job types, and the tests below add hundreds.
@pytest.mark.parametrize("verb", ["hold", "release_hold"])
def test_a_hold_has_one_outcome_for_each_role(ends, world, verb):
    def make():
        world.own.superuser.execute("UPDATE job_type SET held_until = NULL, held_by = NULL, held_reason = ''")
        return {"fields": {"hours": "1"}}

    action = Action(f"/job-types/{verb.replace('_', '-')}/", "holds" if verb == "hold" else "holds/release")
    told = {str(user): agreed(ends.outcomes(action, user, make), user)[0] for user in ends.users}
    assert told.pop("operator of all tenants") == ("applied" if verb == "hold" else "changed")
    assert set(told.values()) == {"refused"}


@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=[pytest.mark.long] * (name in VARIANTS)) for name in ACTIONS]
)
def test_an_action_has_one_outcome_for_each_role(ends, world, name):
    action, told = ACTIONS[name], {}
    row = page_rows.ROWS[action.page]
    for user in ends.users:
        may = user.role in row.post
        for place in [world.own] if user.everywhere or not may else [world.own, world.foreign]:
            owner = user.user if row.owned and may and place is world.own else None
            make = partial(action.about or row.about, replace(place, owner=owner))
            outcome, entries, _ = agreed(ends.outcomes(action, user, make), user)
            assert entries, f"{user}: nothing is audited"
            told[str(user), place is world.own] = outcome
    expected = {str(user) for user in ends.users if user.role in row.post}
    assert {user for (user, _), outcome in told.items() if outcome == "applied"} == expected
    assert {outcome for (_, is_own), outcome in told.items() if not is_own} == {"absent"}
    assert told["no role", True] == "refused"


def test_a_failed_item_without_the_option_is_refused_in_each(ends, world):
    make = partial(last_attempt, world.own, "failed_terminal", redrive_failed=False)
    told, entries, woken = agreed(ends.outcomes(ACTIONS["redrive"], operator_of_all(ends), make), "no option")
    assert (told, [entry[2] for entry in entries], woken) == ("refused", ["redrive_failed_is_off"], ())


def test_a_stale_fence_is_changed_in_each(ends, world):
    def stale():
        it = ready_item(world.own, "redrive")
        return it | {"fence": it["fence"] - 1}

    assert agreed(ends.outcomes(ACTIONS["redrive"], operator_of_all(ends), stale), "stale")[0] == "changed"


@pytest.mark.parametrize("name", ["redrive", "request verdict"])
def test_a_digest_from_before_a_key_rotation_acts_in_each(ends, world, name):
    def rotated():
        it = ACTIONS[name].about(world.own)
        rotate_tenant_key(tenant_id=world.own.tenant, reason="test")
        list(redigest(tenant_id=world.own.tenant, reason="test"))
        assert bytes(items.row(world.own.tenant, it["operation"])["op_digest"]).hex() != it["digest"]
        return it

    told, _, woken = agreed(ends.outcomes(ACTIONS[name], operator_of_all(ends), rotated), name)
    assert (told, woken) == ("applied", ("wake_on_commit",) * (name == "redrive"))


def test_a_new_batch_has_one_outcome_for_each_role(ends, world):
    def make():
        job_type = items.add_job_type(subjects.unique("test.batch"))
        return subjects.item(world.own, job_type=job_type) | {"job_type": job_type}

    action = Action(
        "/batches/new/", "batches", lambda it, _: ["batch", "new", "reconcile", "--job-type", it["job_type"]]
    )
    told = {user.role: agreed(ends.outcomes(action, user, make), user)[0] for user in ends.users}
    assert told == {role: "applied" if role == "operator" else "refused" for role in told}


def test_closing_a_double_effect_has_one_outcome_for_each_role(ends, world):
    def make():
        it = subjects.item(world.own)
        world.own.superuser.execute(
            "INSERT INTO double_effect (op_digest, tenant_digest, job_type, effects)"
            " SELECT op_digest, tenant_digest, job_type, 2 FROM work_item WHERE op_digest = %s",
            [bytes.fromhex(it["digest"])],
        )
        return it | {"fields": {"effects": "2"}}

    action = Action("/work/<digest>/close-double/", "items/<digest>/close-double")
    told = {user.role: agreed(ends.outcomes(action, user, make), user)[0] for user in ends.users}
    assert told == {role: "applied" if role == "operator" else "refused" for role in told}
