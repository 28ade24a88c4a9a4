"""Contract tests: the same scenarios run against each built-in queue library and its real workers.

Each action is tried on a job in each state, one by one and as a batch. The bank counts how often each job has run.
"""

import re
from collections.abc import Iterator, Mapping
from contextlib import closing

import pytest

from fencewatch.dashboard.templatetags.charts import NOT_KNOWN
from fencewatch.workitems.mirror.profiles.profile_file import built_in_names, read_profile
from fencewatch.workitems.mirror.table.profile import WHY_NOT, WRITE
from fencewatch.workitems.mirror.table.table import UNKNOWN_SCHEMA
from tests.fixtures.attach_folder import Folder, words
from tests.fixtures.processes import wait_until
from tests.mirror.flow_pages import by_type, chart_values
from tests.mirror.libraries import ADAPTERS, LIBRARIES
from tests.mirror.libraries.adapter import Adapter
from tests.mirror.libraries.bank import CUSTOMER, FAILS
from tests.mirror.libraries.incident import STATES, Incident
from tests.mirror.libraries.lookups import declare_lookup
from tests.mirror.libraries.on_call import OnCall
from tests.mirror.searching import FIND, hits, in_payloads, open_hit
from tests.mirror.starting import as_superuser, grant_as_printed, narrowed, start
from tests.mirror.team import team_database
from tests.mirror.tenants import assert_apart

pytestmark = [pytest.mark.programs, pytest.mark.usefixtures("source_at")]

HELD, WAITING = {"healthy", "killed", "frozen"}, {"scheduled", "retrying"}
STALLED = HELD - {"healthy"}
AT_FIRST = (
    dict.fromkeys(HELD, "claimed")
    | dict.fromkeys(WAITING, "queued")
    | {"dead": "unknown", "quarantined": "quarantined"}
)


main_cell = pytest.mark.every_commit  # also for an adapter that `is_brief`
needs = pytest.mark.needs  # the states without which a cell is not about anything


def each_version(*, is_main: bool, states: set[str]):
    """Each version's tests go to one runner, because they share its workers."""
    for adapter in (one for one in ADAPTERS if states.isdisjoint(one.lacks)):
        for version in adapter.versions:
            name = f"{adapter.name}-{version}"
            is_long = version != adapter.versions[0] or (adapter.is_brief and not is_main)
            marks = [pytest.mark.xdist_group(name), *([pytest.mark.long] if is_long else [])]
            yield pytest.param((adapter, version), id=name, marks=marks)


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    if "incident" in metafunc.fixturenames:
        is_main = bool(metafunc.definition.get_closest_marker(main_cell.name))
        states = {state for mark in metafunc.definition.iter_markers(needs.name) for state in mark.args}
        cases = list(each_version(is_main=is_main, states=states))
        metafunc.parametrize("incident", cases, indirect=True, scope="module")


def each_adapter(*, without: str = ""):
    """Parametrize a test that installs the library itself, and is no main cell, for those that do not lack something."""
    cases = [
        pytest.param(one, id=f"{one.name}-{one.versions[0]}", marks=[pytest.mark.long] * one.is_brief)
        for one in ADAPTERS
        if without not in one.lacks
    ]
    return pytest.mark.parametrize("adapter", cases)


one_by_one_and_in_batches = pytest.mark.parametrize("on_call", ["one by one", "in batches"], indirect=True)
# For a test whose SET lists another test already sends in batches on every commit.
one_by_one_and_long_in_batches = pytest.mark.parametrize(
    "on_call", ["one by one", pytest.param("in batches", marks=pytest.mark.long)], indirect=True
)


@pytest.fixture(scope="module")
def incident(request: pytest.FixtureRequest, cluster, tmp_path_factory) -> Iterator[Incident]:
    """The team's role has only the privileges that a start asks for, and a time zone other than the workers'."""
    adapter, version = request.param
    tests = [one for one in request.session.items if one.path == request.path and "jobs" in one.fixturenames]
    with team_database(cluster) as team, adapter.installed(team, tmp_path_factory.mktemp("queue"), version) as queue:
        # Long ids, which no page has by chance.
        team.run(f"SELECT setval(pg_get_serial_sequence('{queue.table}', '{queue.id_column}'), 770077007700)")
        team.run(f"ALTER ROLE {team.role} SET timezone = 'America/Los_Angeles'")
        grant_as_printed(team, queue.schema, *queue.options)
        yield Incident(queue, tests=max(1, sum(one.callspec.params.get("incident") == request.param for one in tests)))


@pytest.fixture
def queue(incident: Incident) -> Adapter:
    return incident.queue


@pytest.fixture
def jobs(incident: Incident) -> Iterator[dict[str, str]]:
    made = incident.jobs()
    assert made.keys() == set(STATES) - incident.queue.lacks.keys()
    yield made
    if "healthy" in made:
        incident.queue.bank.open(made["healthy"])


@pytest.fixture
def attach_queue(queue: Adapter, attach):
    return lambda more="": attach(of=queue.team, profile=queue.profile + more, may_update=False)


@pytest.fixture
def on_call(request: pytest.FixtureRequest, queue: Adapter, jobs, attach_queue) -> OnCall:
    attached = attach_queue(f'read.invalid_payload = "{queue.invalid_payload}"')
    # However slow the machine is, only `let_settle` ends the settle time.
    attached.declare(f"[job_types.'{job_type_of(queue, jobs)}']\nsettle_time = '30m'")
    in_batches = getattr(request, "param", "") == "in batches"
    return OnCall(attached, jobs, version=queue.version_of, in_batches=in_batches)


def job_type_of(queue: Adapter, jobs: Mapping[str, str]) -> str:
    """The job type that all jobs of the contract have."""
    return queue.of(next(iter(jobs.values())), f"({queue.read['job_type']})::text")


def assert_runs_once_more(incident: Incident, on_call: OnCall, expected: set[str]) -> None:
    """Let two days pass, and assert that exactly these jobs have run once more than they had when the test began."""
    queue, jobs = incident.queue, on_call.jobs
    first_runs = {name: int(name != "scheduled") for name in jobs}
    for name in expected:
        incident.wait_for_runs(jobs[name], runs=first_runs[name] + 1)
    queue.wait_for_end(*(jobs[name] for name in expected))
    states = on_call.states()
    assert {name for name in expected if states[name] in ("succeeded", "gone")} == expected
    assert on_call.attached.alarms() == {}
    # A job that nobody has touched would rightly run by then.
    decided = [jobs[name] for name in jobs if states[name] not in ("queued", "claimed")]
    queue.let_pass("2 days", *decided)
    incident.drain()
    assert {name: queue.bank.runs[job] - first_runs[name] for name, job in jobs.items()} == {
        name: int(name in expected) for name in jobs
    }


def changed(on_call: OnCall) -> dict[str, str]:
    """The state of each item that is no longer in its first one."""
    return {name: state for name, state in on_call.states().items() if state != AT_FIRST[name]}


def take_stalled_and_let_settle(on_call: OnCall) -> set[str]:
    """Return the jobs that are then unknown. A quarantined job stays in its settle time, and so takes no verdict."""
    assert on_call.do("take", but="healthy") == STALLED & on_call.jobs.keys()
    for name in on_call.jobs.keys() - {"quarantined"}:
        on_call.attached.let_settle(only=on_call.jobs[name])
    return (STALLED | {"dead"}) & on_call.jobs.keys()


@main_cell
def test_each_job_shows_its_true_state_and_goes_its_way_if_nobody_acts(incident, queue, on_call) -> None:
    attached, jobs = on_call.attached, on_call.jobs
    assert changed(on_call) == {}
    answers = {name: attached.ada.get(attached.page(job)) for name, job in jobs.items()}
    steps = {name: re.findall(r'data-step="(\w+)"', answer.text)[0] for name, answer in answers.items()}
    stalled, held = incident.among(*STALLED), incident.among(*HELD)
    assert {name for name in jobs if steps[name] == "revoke"} == stalled
    expected = {"healthy": "its_worker", "dead": "settle_time", "quarantined": "settle_time"}
    assert {name: steps[name] for name in incident.among(*expected)}.items() <= expected.items()
    pages = {name: words(answer) for name, answer in answers.items()}
    assert all(re.search(r"(?i)\bpay\b", text) and CUSTOMER not in text for text in pages.values())
    assert ("HTTP 503" in pages.get("dead", "")) == ("error" in queue.read)
    assert {name for name in held if queue.row(attached, jobs[name]).lease_expires_at < queue.now()} == stalled
    assert not any(queue.row(attached, jobs[name]).is_claimable for name in jobs)
    groups = set(re.findall(r'href="(/inbox/items/[^"]+)"', attached.ada.get("/inbox/").text))
    in_inbox = "".join(attached.ada.get(group.replace("&amp;", "&")).text for group in groups)
    assert {name for name, job in jobs.items() if attached.page(job) in in_inbox} == incident.among("quarantined")

    retrying = attached.ada.get("/work/?retrying=yes").text
    assert {name for name, job in jobs.items() if attached.page(job) in retrying} - HELD == {"retrying"} & jobs.keys()
    if "retrying" in jobs:
        row = queue.row(attached, jobs["retrying"])
        assert row.failing_since <= queue.now() < row.due_at - 3000
        assert ("HTTP 503" if "error" in queue.read else "no error on record") in pages["retrying"]

    waiting = WAITING & jobs.keys()
    queue.let_pass("2 days", *(jobs[name] for name in waiting))
    if "healthy" in jobs:
        queue.bank.open(jobs["healthy"])
        queue.wait_for_end(jobs["healthy"])
    assert_runs_once_more(incident, on_call, waiting)
    assert changed(on_call).keys() == incident.among("healthy", *waiting)


@main_cell
@one_by_one_and_in_batches
def test_a_job_that_happened_succeeds_without_another_run(incident, queue, on_call) -> None:
    unknown = take_stalled_and_let_settle(on_call) | incident.among("quarantined")
    on_call.attached.let_settle()
    queue.bank.payments += [on_call.jobs[name] for name in unknown]
    assert on_call.do("happened") == unknown
    assert changed(on_call) == dict.fromkeys(unknown, "succeeded")
    profile = on_call.attached.table.profile
    states = {queue.of(on_call.jobs[name], f"({queue.read['state']})::text") for name in unknown}
    if profile.removes("succeed"):
        assert states == {None}
    else:
        assert {state == "succeeded" for state in states} == {"succeed" in profile.write}
    assert_runs_once_more(incident, on_call, set())


@one_by_one_and_long_in_batches
def test_a_job_that_is_closed_as_unresolved_never_runs_again(incident, on_call) -> None:
    assert on_call.do("take") == incident.among(*HELD)
    assert on_call.do("cannot tell") == set(), "a call may still be running"
    on_call.attached.let_settle()
    assert on_call.do("cannot tell") == incident.among(*STALLED, "dead"), "the lease of the healthy job has not run out"
    assert on_call.do("redrive") == set()
    assert changed(on_call) == dict.fromkeys(incident.among(*HELD), "unknown")
    assert_runs_once_more(incident, on_call, set())


@main_cell
@one_by_one_and_in_batches
def test_a_job_that_did_not_happen_runs_once_more(incident, on_call) -> None:
    waiting = WAITING & on_call.jobs.keys()
    assert on_call.do("cancel") == waiting
    unknown = waiting | take_stalled_and_let_settle(on_call)
    assert on_call.do("did not happen, run again", but="dead") == unknown - {"dead"}
    dead = incident.among("dead")
    on_call.jobs, jobs = {name: on_call.jobs[name] for name in dead}, on_call.jobs
    assert (on_call.do("did not happen"), on_call.do("redrive")) == (dead, dead)
    on_call.jobs = jobs
    assert_runs_once_more(incident, on_call, unknown)


@one_by_one_and_in_batches
def test_a_harmless_job_is_taken_and_run_again_or_run_now_by_one_user(incident, queue, on_call) -> None:
    attached = on_call.attached
    attached.loosen(job_type_of(queue, on_call.jobs), "harmless")
    retrying = {"retrying"} & on_call.jobs.keys()
    assert on_call.do("redrive") == incident.among("dead")
    on_call.jobs, jobs = {name: job for name, job in on_call.jobs.items() if name != "dead"}, on_call.jobs
    assert on_call.do("take, run again", but="healthy") == incident.among(*STALLED)
    on_call.jobs = {name: jobs[name] for name in retrying}  # a live worker may write to the rows that are due now
    assert not retrying or on_call.do("run now") == retrying
    on_call.jobs = jobs
    assert attached.ours.execute("SELECT FROM audit_entry WHERE second_person IS NOT NULL").rowcount == 0
    assert_runs_once_more(incident, on_call, incident.among("dead", *STALLED, *retrying))


@needs(*HELD)
@one_by_one_and_long_in_batches
def test_a_confirmed_exit_starts_the_settle_time_and_a_retry_waits_for_its_own(incident, queue, on_call) -> None:
    attached, retrying = on_call.attached, {"retrying"} & on_call.jobs.keys()
    assert on_call.do("run now") == set(), "its last call may still be running"
    assert on_call.do("take, it has exited") == HELD
    assert on_call.do("cannot tell") == set()
    settles_at = "SELECT max(settles_at(w, 0)) <= clock_timestamp() FROM work_item w WHERE operation_id = %s"
    assert attached.ours.execute(settles_at, [on_call.jobs["healthy"]]).fetchone() == (True,)
    attached.let_settle()
    assert on_call.do("run now") == retrying
    assert_runs_once_more(incident, on_call, retrying)


@main_cell
@one_by_one_and_in_batches
def test_a_cancelled_job_never_runs(incident, on_call) -> None:
    waiting = WAITING & on_call.jobs.keys()
    assert on_call.do("cancel") == waiting
    unknown = waiting | take_stalled_and_let_settle(on_call)
    assert on_call.do("did not happen, cancel", but="dead") == unknown - {"dead"}
    assert (on_call.do("did not happen"), on_call.do("cancel")) == (incident.among("dead"),) * 2
    assert changed(on_call) == dict.fromkeys(unknown, "failed_terminal")
    assert_runs_once_more(incident, on_call, set())


@one_by_one_and_long_in_batches
def test_a_reconcile_ends_the_job_that_paid_and_lets_the_others_run(incident, queue, on_call, monkeypatch) -> None:
    declare_lookup(on_call, queue.bank, job_type_of(queue, on_call.jobs), monkeypatch)
    unknown = take_stalled_and_let_settle(on_call)
    paid = incident.among("killed")
    queue.bank.payments += [on_call.jobs[name] for name in paid]
    assert on_call.do("reconcile") == unknown
    assert changed(on_call) == dict.fromkeys(paid, "succeeded") | dict.fromkeys(incident.among("frozen"), "unknown")
    assert on_call.do("redrive") == unknown - paid
    assert_runs_once_more(incident, on_call, unknown - paid)


@needs("quarantined")
@one_by_one_and_long_in_batches
def test_an_approved_job_runs_once_more(incident, on_call) -> None:
    assert on_call.do("approve") == set()
    on_call.attached.let_settle(only=on_call.jobs["quarantined"])
    assert on_call.do("did not happen, approve") == {"quarantined"}
    assert_runs_once_more(incident, on_call, {"quarantined"})


@needs("quarantined")
@one_by_one_and_long_in_batches
def test_a_rejected_job_is_unknown_until_it_is_cancelled_and_never_runs_again(incident, on_call) -> None:
    assert on_call.do("reject") == {"quarantined"}
    assert changed(on_call) == {"quarantined": "unknown"}
    on_call.jobs = {"quarantined": on_call.jobs["quarantined"]}
    on_call.attached.let_settle()
    assert on_call.do("did not happen") == {"quarantined"}
    assert (on_call.do("redrive"), on_call.do("cancel")) == (set(), {"quarantined"})
    assert changed(on_call) == {"quarantined": "failed_terminal"}
    assert_runs_once_more(incident, on_call, set())


def test_each_write_works_with_the_narrow_role_that_a_start_advises(incident, queue, jobs, attach) -> None:
    with narrowed(as_superuser(queue.team), *queue.options) as team:
        attached = attach(of=team, profile=queue.profile, may_update=False)
        on_call, waiting = OnCall(attached, jobs, version=queue.version_of, in_batches=False), WAITING & jobs.keys()
        assert on_call.do("cancel") == waiting
        unknown = waiting | take_stalled_and_let_settle(on_call)
        rerun = unknown - incident.among("killed")
        on_call.jobs = {name: jobs[name] for name in unknown - rerun}
        assert on_call.do("happened") == unknown - rerun
        on_call.jobs = {name: jobs[name] for name in rerun}
        assert (on_call.do("did not happen"), on_call.do("redrive")) == (rerun, rerun)
        on_call.jobs = jobs
        assert_runs_once_more(incident, on_call, rerun)


@needs("dead")
def test_a_redrive_grants_a_dead_job_one_run_even_if_that_fails_too(incident, queue, attach_queue) -> None:
    job = incident.dead_job({"later_runs": "fails"})
    attached = attach_queue()
    attached.redrive(job)
    incident.wait_for_runs(job, runs=2)
    queue.wait_for_end(job)
    attached.scan()
    row = queue.row(attached, job)  # a queue that stores each failure in a new row gets a new item
    of_row = "SELECT w.operation_id FROM work_item w JOIN mirrored_row m USING (item_id) WHERE m.row_key = %s"
    ((item,),) = attached.ours.execute(of_row, [row.key])
    assert (row.state, attached.items()[item], attached.alarms()) == ("dead", "unknown", {})
    attached.let_settle()
    assert attached.form(item, "redrive") is None, "the verdict was about the first run"
    queue.let_pass("2 days", job)
    incident.drain()
    assert queue.bank.runs[job] == 2


@main_cell
@needs("frozen")
def test_a_frozen_workers_late_write_is_rejected_as_declared_or_else_raises_an_alarm(incident, queue, attach_queue):
    attached, sleeper = attach_queue(), incident.sleeper
    late = [sleeper.succeeds, sleeper.fails]
    for job in late:
        attached.act(job, "revoke")
    versions = {job: queue.version_of(job) for job in late}
    sleeper.worker.wake()
    attached.scan()
    assert [job in queue.bank.payments for job in late] == [True, False], "nothing stops its calls"
    overwritten = {job for job in late if queue.version_of(job) != versions[job]}
    assert attached.alarms().keys() == overwritten
    assert not overwritten or attached.table.profile.late_writes == "accepted"


@main_cell
def test_the_pages_refuse_what_a_profile_declares_that_it_cannot_do(incident, queue, attach_queue) -> None:
    profile = read_profile(queue.name)[0]
    limited = {name for name in WRITE if name not in profile.write or WHY_NOT[name] in profile.read}
    if not incident.among(*HELD, *WAITING):
        limited.remove("park")  # each of its rows is parked already
    assert {limit.write for limit in queue.limits} == limited
    jobs = {limit.what: incident.job_with(limit) for limit in queue.limits}
    attached = attach_queue()
    for limit in queue.limits:
        if limit.state == "killed" and limit.write != "park":
            attached.act(jobs[limit.what], "revoke")
    attached.let_settle()
    for limit in queue.limits:
        job = jobs[limit.what]
        if limit.write == "requeue":
            attached.deny(job)
        assert limit.page_says in attached.text(attached.page(job))
        for in_batches in (False, True) if limit.write != "succeed" else ():
            on_call = OnCall(attached, {"job": job}, version=queue.version_of, in_batches=in_batches)
            assert on_call.do({"park": "take", "requeue": "redrive"}[limit.write]) == set()


@needs("dead")
def test_a_job_is_not_run_again_once_a_later_job_with_its_key_has_run(incident, queue, attach_queue) -> None:
    job = incident.dead_job(**queue.unique)
    attached = attach_queue()
    attached.let_settle()
    attached.deny(job)
    attached.send(attached.form(job, "redrive"))
    incident.wait_for_runs(later := queue.enqueue(**queue.unique))
    queue.wait_for_end(later)
    if "unique keys" in queue.lacks:
        assert attached.agree().status_code == 303, "a later job that is only alike stops nothing"
        return
    assert attached.agree().status_code in (409, 422)
    attached.ours.execute("UPDATE mirrored_row SET relabel_at = relabel_at - interval '1 minute'")
    attached.scan()
    assert attached.form(job, "redrive") is None
    incident.drain()
    assert queue.bank.runs[job] == 1


@each_adapter(without="giving up")
def test_the_redrive_of_a_job_that_its_queue_gave_up_on_asks_whether_it_still_runs(adapter, team, tmp_path, attach):
    with adapter.installed(team, tmp_path) as queue:
        grant_as_printed(team, queue.schema, *queue.options)
        jobs = queue.give_up()
        attached = attach(profile=queue.profile)
        attached.let_settle()
        for job in jobs:
            attached.deny(job)
            url, fields = attached.form(job, "redrive")
            assert "its handler may live on in a healthy worker" in attached.text(attached.page(job))
            assert attached.send((url, fields), worker_exited="").status_code == 422


@each_adapter()
def test_held_back_and_unreadable_jobs_are_counted_and_stop_no_start(adapter, team, tmp_path, attach) -> None:
    with adapter.installed(team, tmp_path) as queue:
        grant_as_printed(team, queue.schema, *queue.options)
        held = queue.hold_back()
        assert len(held) == (0 if "holding back" in queue.lacks else 1)
        queue.let_pass("16 minutes")
        payload, tenant = queue.unreadable
        sees_waiting, sees_dead = (state not in queue.lacks for state in ("scheduled", "dead"))
        bad = queue.enqueue(payload, later=True) if sees_waiting else queue.enqueue(FAILS | payload)
        good = queue.enqueue(FAILS | {"shop": "7"}, later=not sees_dead)
        queue.work_off(bad, good)
        assert [queue.bank.runs[job] for job in held] == [0] * len(held)
        profile = f'{queue.profile}read.tenant_id = "{tenant.format(queue.shop)}"'
        (file := tmp_path / "tenants.toml").write_text(profile)
        assert start(team, "--profile", str(file)).table.read_only == ""
        attached = attach(profile=profile)
        counted = dict(attached.ours.execute("SELECT flaw, items FROM mirror_count").fetchall())
        assert counted == {"unreadable": 1} | ({"held_back": 1} if held else {})
        assert attached.items()[good] == ("unknown" if sees_dead else "queued")
        assert attached.page(bad) in attached.ada.get("/unlisted/").text


@needs("dead")
def test_a_user_of_one_tenant_gets_nothing_of_another(incident, queue, attach_queue) -> None:
    north, south = (incident.dead_job({"shop": shop}) for shop in ("north", "south"))
    assert_apart(attach_queue(f'read.tenant_id = "{queue.shop}"'), north=north, south=south)


def test_jobs_are_found_by_id_and_payload_and_counted_by_their_own_times(incident, queue, attach_queue) -> None:
    payload = {"shop": "east", "to": "zoë@example.com"}
    done = [queue.enqueue(payload) for _ in range(3)]
    failed = [incident.dead_job(payload) for _ in incident.among("dead")]
    scheduled = [queue.enqueue(payload, later=True) for _ in incident.among("scheduled")]
    incident.wait_for_runs(*done)
    queue.wait_for_end(*done)
    queue.let_pass("10 minutes", *done, *failed)
    kept = [job for job in done if queue.of(job, "true")]
    assert kept == (done if queue.keeps_successes else [])
    attached = attach_queue(f'read.tenant_id = "{queue.shop}"')
    eve = attached.person("eve", "east")

    attached.count()
    if failed:
        ((*numbers, waiting, _),) = by_type(eve).values()
        assert (numbers[:2], waiting) == (["3+" if kept else NOT_KNOWN, "1+"], "0" if scheduled else NOT_KNOWN)
        assert kept or numbers[2] == NOT_KNOWN
    if failed and scheduled:  # a profile that sees a part of its queue has no such chart
        assert sum(filter(None, chart_values(eve, "done"))) == len(kept)

    found = in_payloads(eve, "ZOË@example")
    assert (hits(found).keys(), done[0] in attached.items()) == ({*kept, *failed, *scheduled}, False)
    page = words(eve.post(FIND, {"q": done[0]}, follow=True))
    assert ("Succeeded" if kept else "No job that you may see has this id") in page
    for job in kept[1:2]:
        assert "Succeeded" in words(open_hit(eve, found, job))


def test_the_real_command_leads_from_the_url_alone_to_one_more_run(incident, queue, jobs, tmp_path) -> None:
    (tmp_path / "ops").mkdir()
    job = jobs.get("killed") or jobs["dead"]
    with closing(Folder(tmp_path / "ops")) as folder:
        running = folder.attach("--url", queue.team.url, *queue.options, "--user=ada", "--user=ben")
        ada, ben, page = running.user("ada"), running.user("ben"), folder.page(job)
        if "killed" in jobs:
            ada.act(page, "revoke")
        folder.let_settle()
        ada.act(page, "verdict", verdict="did_not_happen", evidence="it is not on the statement")
        ada.act(page, "redrive", second=ben)
        state = ("SELECT state FROM work_item WHERE operation_id = %s", job)
        wait_until(lambda: folder.ask(*state)[0][0] in ("succeeded", "gone"), what="a scan sees the run")
    queue.wait_for_end(job)
    incident.drain()
    assert (queue.bank.runs[job], queue.bank.payments.count(job)) == (2, 1)
    assert f"It is a queue of {queue.name}." in running.said
    assert re.search("reruns.*deletes", running.said, re.DOTALL), "it says what the queue does to stuck jobs"
    assert not re.search("GRANT|Warning|Traceback", running.said)


@pytest.mark.every_commit
@pytest.mark.parametrize("adapter", ADAPTERS, ids=lambda adapter: f"{adapter.name}-{adapter.versions[0]}")
def test_a_queue_is_recognised_and_an_unknown_schema_is_read_only_until_the_profile_is_named(
    adapter: type[Adapter], team, tmp_path
) -> None:
    with adapter.installed(team, tmp_path) as queue:
        grant_as_printed(team, queue.schema, *queue.options)
        unnamed = () if "--profile" in queue.options else queue.options
        found = start(team, *unnamed).table
        assert (found.profile.source, bool(found.read_only)) == (queue.name, "--profile" in queue.options)
        team.run(queue.next_schema)
        assert start(team, *unnamed).table.read_only.startswith(UNKNOWN_SCHEMA)
        named = start(team, "--profile", queue.name).table
        assert (named.read_only, named.profile.late_writes) == ("", "accepted")


@pytest.mark.every_commit
def test_each_built_in_profile_has_an_adapter() -> None:
    assert sorted(library.name for library in LIBRARIES) == built_in_names()
