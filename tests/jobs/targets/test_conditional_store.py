"""Type B: the store refuses writes with a lower fence, and a reconcile raises the stored fence before it reads."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import boto3
import pytest
from botocore.config import Config

from fencewatch.workitems import protocol
from fencewatch.workitems.errors import InputRefused, OwnershipLost, Terminal
from fencewatch.workitems.jobs import Answer, JobType, Target, Work, did_not_happen, happened
from fencewatch.workitems.jobs.stores import PostgresPayloads
from fencewatch.workitems.jobs.targets.conditional_store import dynamodb
from fencewatch.workitems.jobs.work import BadHandler
from fencewatch.workitems.worker.runner import ClaimOutcome, run_one
from tests.factories.conditional_store import Ledger, client_of, new_ledger
from tests.factories.items import guard_off, let_leases_run_out, row
from tests.factories.jobs import define_and_sync, enqueue, make_due, notes, run_once, state_and_outcome
from tests.factories.payment_provider import TROUBLE, Provider, answer, hang_up, provider, timeout_for
from tests.fixtures.processes import wait_until

pytestmark = [pytest.mark.xdist_group("aws"), pytest.mark.usefixtures("descriptions_are_read_once")]


@pytest.fixture
def ledger(aws_url: str) -> Iterator[Ledger]:
    with new_ledger(aws_url) as ready:
        yield ready


@pytest.fixture
def job(ledger: Ledger, database: Any) -> JobType:
    return define_and_sync(Target.B, ledger.post, reconcile=ledger.ask)


def test_two_tenants_with_one_operation_id_each_have_their_entry(
    tenants: tuple[str, str], ledger: Ledger, job: JobType
) -> None:
    for tenant in tenants:
        enqueue(tenant, job=job)

    assert [run_once(job) for _ in tenants] == [ClaimOutcome.COMPLETED] * 2
    assert len(ledger.client.scan(TableName=ledger.table)["Items"]) == 2
    assert [state_and_outcome(tenant) for tenant in tenants] == [("succeeded", "posted")] * 2


def test_a_record_of_another_operation_is_doubt(
    tenants: tuple[str, str], ledger: Ledger, database: Any, superuser: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """
    The fences of two items cannot be compared, so the record of the first operation is no answer about the second.
    """
    monkeypatch.setattr(ledger, "key", lambda work: {"pk": {"S": f"{work.tenant_id}/invoice-7"}})

    def post(work: Work) -> str:
        if work.operation_id == "op-2" and work.claim.attempts == 1:
            work.begin()
            raise RuntimeError("never arrived")
        return ledger.post(work)

    job = define_and_sync(Target.B, post, reconcile=ledger.ask)
    for operation in ("op-1", "op-2"):
        enqueue(tenants[0], operation, job=job)
        run_one(job)
    let_leases_run_out(superuser)
    run_one(job)
    assert state_and_outcome(tenants[0], "op-1") == ("succeeded", "posted")
    assert state_and_outcome(tenants[0], "op-2")[0] == "unknown"
    assert notes(superuser)[-1][1] == "cannot_tell"


@pytest.mark.parametrize("takes_over", [False, True])
def test_a_record_of_a_foreign_worker_is_doubt_and_is_not_overwritten(
    tenants: tuple[str, str], superuser: Any, ledger: Ledger, monkeypatch: pytest.MonkeyPatch, takes_over: bool
) -> None:
    """A foreign worker wrote the record under the same key, without the columns that Fencewatch adds."""
    key = {"pk": {"S": "op-1"}}
    monkeypatch.setattr(ledger, "key", lambda work: key)
    theirs = {**key, "fence": {"N": "7"}, "by": {"S": "an older worker"}}
    ledger.client.put_item(TableName=ledger.table, Item=theirs)
    job = define_and_sync(Target.B, ledger.post, reconcile=ledger.ask)
    enqueue(tenants[0], job=job)
    if takes_over:
        protocol.begin(protocol.claim(job_type=job.name, worker="earlier")[0])
        let_leases_run_out(superuser)
    run_one(job)
    assert state_and_outcome(tenants[0])[0] == "unknown"
    assert ledger.client.scan(TableName=ledger.table)["Items"] == [theirs]


def test_the_store_refuses_a_worker_that_slept_between_its_stamp_and_its_write(
    tenants: tuple[str, str], ledger: Ledger, job: JobType, superuser: Any
) -> None:
    enqueue(tenants[0], job=job)
    second: list[ClaimOutcome] = []

    def another_takes_over() -> None:
        let_leases_run_out(superuser)
        second.append(run_once(job, worker="second"))

    ledger.before_the_write.append(another_takes_over)

    assert run_once(job, worker="first") == ClaimOutcome.LOST

    assert second == [ClaimOutcome.COMPLETED]
    assert ledger.written == ["written"]
    assert state_and_outcome(tenants[0]) == ("succeeded", "posted")
    assert notes(superuser) == [
        ("reconcile", "did_not_happen", {"asked": "by record", "raised_to": row(tenants[0])["fence"]})
    ]


def test_a_takeover_after_the_effect_reconciles_and_does_not_repeat_it(
    tenants: tuple[str, str], ledger: Ledger, job: JobType, superuser: Any
) -> None:
    enqueue(tenants[0], job=job)

    def dies() -> None:
        raise KeyboardInterrupt

    ledger.after_the_write.append(dies)
    with pytest.raises(KeyboardInterrupt):
        run_one(job, worker="first")
    assert row(tenants[0])["state"] == "claimed"
    let_leases_run_out(superuser)

    assert run_once(job, worker="second") == ClaimOutcome.COMPLETED

    assert ledger.written == ["written"]
    found = row(tenants[0])
    assert notes(superuser) == [("reconcile", "happened", {"asked": "by record", "written_under": found["fence"] - 1})]
    assert found["attempts"] == 2


class AlreadyBegun(Work):
    """A worker that has stamped `begin` long ago and whose request is on its way."""

    def begin(self) -> None:
        pass


def test_a_late_write_between_the_look_and_the_second_write_is_refused(
    tenants: tuple[str, str], ledger: Ledger, job: JobType, superuser: Any
) -> None:
    """After a plain read that found nothing, both writes would have succeeded."""
    enqueue(tenants[0], job=job)
    (claim,) = protocol.claim(job_type=job.name, worker="first")
    protocol.begin(claim)
    let_leases_run_out(superuser)

    def the_late_write_arrives() -> None:
        with pytest.raises(OwnershipLost):
            ledger.post(AlreadyBegun(claim, job, store=PostgresPayloads()))

    ledger.before_the_write.append(the_late_write_arrives)

    assert run_once(job, worker="second") == ClaimOutcome.COMPLETED
    assert ledger.written == ["written"]


def test_an_exception_before_the_stamp_releases_the_item(
    tenants: tuple[str, str], ledger: Ledger, superuser: Any
) -> None:
    failing = [True]

    def fails_once(work: Work) -> str:
        if failing.pop() if failing else False:
            raise ConnectionError
        return ledger.post(work)

    job = define_and_sync(Target.B, fails_once, reconcile=ledger.ask)
    enqueue(tenants[0], job=job)

    assert run_once(job) == ClaimOutcome.RELEASED
    assert row(tenants[0])["effect_at"] is None
    assert run_one(job) is None, "a released item waits for its backoff"
    make_due(superuser)
    assert run_once(job) == ClaimOutcome.COMPLETED
    assert notes(superuser) == []


def test_an_exception_after_the_effect_is_reconciled_under_the_same_claim(
    tenants: tuple[str, str], ledger: Ledger, job: JobType, superuser: Any
) -> None:
    enqueue(tenants[0], job=job)

    def breaks() -> None:
        raise ConnectionResetError

    ledger.after_the_write.append(breaks)

    assert run_once(job) == ClaimOutcome.COMPLETED
    assert ledger.written == ["written"]
    found = row(tenants[0])
    assert notes(superuser) == [("reconcile", "happened", {"asked": "by record", "written_under": found["fence"]})]
    assert found["attempts"] == 1


def test_an_effect_that_has_not_arrived_is_left_to_the_next_claim(
    tenants: tuple[str, str], ledger: Ledger, job: JobType, superuser: Any
) -> None:
    """The worker's own write may still be on its way, and the store would accept it under the same fence."""
    enqueue(tenants[0], job=job)

    def breaks() -> None:
        raise ConnectionResetError

    ledger.before_the_write.append(breaks)

    assert run_once(job) == ClaimOutcome.RELEASED
    assert row(tenants[0])["state"] == "queued"
    make_due(superuser)
    assert run_once(job) == ClaimOutcome.COMPLETED
    assert ledger.written == ["written"]


def test_a_store_that_cannot_be_asked_parks_the_item(tenants: tuple[str, str], superuser: Any) -> None:
    with provider() as broken:
        broken.answers = [hang_up, hang_up]
        ledger = Ledger(client_of(broken.url), "ledger")
        job = define_and_sync(Target.B, ledger.post, reconcile=ledger.ask)
        enqueue(tenants[0], job=job)

        assert run_once(job) == ClaimOutcome.PARKED
        ledger.client.close()

    assert state_and_outcome(tenants[0]) == ("unknown", "ambiguous:ConnectionClosedError")
    assert [(verb, code) for verb, code, _ in notes(superuser)] == [("reconcile", "cannot_tell")]
    assert len(broken.requests) == 2, "one write and one look-up, none of them repeated"


def test_a_record_is_written_once_even_under_one_fence(
    tenants: tuple[str, str], ledger: Ledger, database: Any, superuser: Any
) -> None:
    """A handler that sends its write again gets no second effect."""

    def posts_twice(work: Work) -> str:
        ledger.post(work)
        return ledger.post(work)

    job = define_and_sync(Target.B, posts_twice, reconcile=ledger.ask)
    enqueue(tenants[0], job=job)

    assert run_once(job) == ClaimOutcome.COMPLETED
    assert ledger.written == ["written"]
    assert [code for _, code, _ in notes(superuser)] == ["happened"], (
        "the second write was in doubt, so the store was asked"
    )


def clear_for_next_claim(superuser: Any) -> None:
    """Put the item back in the queue, cleared for one attempt, as after an answer that nothing happened."""
    with guard_off(superuser):
        superuser.execute(
            "UPDATE work_item SET state = 'queued', lease_owner = NULL, lease_expires_at = NULL,"
            " cleared_for_attempt = attempts + 1, available_at = clock_timestamp() - interval '1 second'"
        )


@pytest.fixture
def job_without_reconciler(ledger: Ledger, database: Any) -> JobType:
    """A job type without a reconciler. A person's verdict clears the next claim, but the store learns nothing of it."""
    because = "the ledger is read by people only"
    return define_and_sync(Target.B, ledger.post, name="billing.note", reconcile=None, no_reconciler_because=because)


def start_late_write(job: JobType, tenant: str, superuser: Any) -> Work:
    """
    Let a worker stamp `begin`, clear the item for the next worker, and return the first worker's work for a late write.
    """
    enqueue(tenant, job=job)
    (claim,) = protocol.claim(job_type=job.name, worker="first")
    protocol.begin(claim)
    clear_for_next_claim(superuser)
    return AlreadyBegun(claim, job, store=PostgresPayloads())


def test_a_late_write_before_the_redriven_one_is_the_only_effect(
    tenants: tuple[str, str], ledger: Ledger, job_without_reconciler: JobType, superuser: Any
) -> None:
    """The store accepts the late write, because it has seen no higher fence. So it must refuse the redriven one."""
    late = start_late_write(job_without_reconciler, tenants[0], superuser)
    ledger.before_the_write.append(lambda: ledger.post(late))

    assert run_once(job_without_reconciler, worker="second") == ClaimOutcome.PARKED

    assert ledger.written == ["written"]
    assert state_and_outcome(tenants[0]) == ("unknown", "ambiguous:already_written")


def test_a_late_write_after_the_redriven_one_is_refused(
    tenants: tuple[str, str], ledger: Ledger, job_without_reconciler: JobType, superuser: Any
) -> None:
    late = start_late_write(job_without_reconciler, tenants[0], superuser)
    assert run_once(job_without_reconciler, worker="second") == ClaimOutcome.COMPLETED

    with pytest.raises(OwnershipLost):
        ledger.post(late)
    assert ledger.written == ["written"]


def test_a_reconciler_that_only_reads_allows_no_second_effect(
    tenants: tuple[str, str], ledger: Ledger, database: Any, superuser: Any
) -> None:
    def only_looks(work: Work) -> Answer:
        found = ledger.client.get_item(TableName=ledger.table, Key=ledger.key(work), ConsistentRead=True)
        return happened("found_posted") if "Item" in found else did_not_happen()

    job = define_and_sync(Target.B, ledger.post, reconcile=only_looks)
    late = start_late_write(job, tenants[0], superuser)
    ledger.before_the_write.append(lambda: ledger.post(late))

    assert run_once(job, worker="second") == ClaimOutcome.COMPLETED
    assert ledger.written == ["written"]
    assert state_and_outcome(tenants[0]) == ("succeeded", "found_posted")


def refuses(work: Work) -> str:
    raise Terminal("account_closed")


def does_not_understand(work: Work) -> str:
    raise InputRefused("no_such_account")


@pytest.mark.parametrize("handler", [refuses, does_not_understand])
def test_after_a_persons_verdict_an_item_does_not_fail_while_a_write_may_still_arrive(
    tenants: tuple[str, str], ledger: Ledger, job_without_reconciler: JobType, superuser: Any, handler: Any
) -> None:
    late = start_late_write(job_without_reconciler, tenants[0], superuser)
    object.__setattr__(job_without_reconciler, "handler", handler)

    assert run_once(job_without_reconciler, worker="second") == ClaimOutcome.PARKED

    ledger.post(late)
    assert ledger.written == ["written"]
    assert state_and_outcome(tenants[0])[0] == "unknown"


@pytest.mark.parametrize(
    ("handler", "ends"),
    [(refuses, ("failed_terminal", "account_closed")), (does_not_understand, ("quarantined", "handler_refused"))],
)
@pytest.mark.parametrize("clears", [let_leases_run_out, clear_for_next_claim])
def test_after_a_reconcile_an_item_may_fail_because_earlier_writes_are_refused(
    tenants: tuple[str, str],
    ledger: Ledger,
    job: JobType,
    superuser: Any,
    handler: Any,
    ends: tuple[str, str],
    clears: Any,
) -> None:
    """This holds for a claim that reconciled first, and for one that an earlier reconcile cleared."""
    enqueue(tenants[0], job=job)
    (claim,) = protocol.claim(job_type=job.name, worker="first")
    protocol.begin(claim)
    if clears is clear_for_next_claim:  # the fence of a reconcile is higher than that of every earlier claim
        ledger.ask(Work(claim._replace(fence=claim.fence + 1), job, store=PostgresPayloads()))
        with guard_off(superuser):
            superuser.execute("UPDATE work_item SET fence = fence + 1")
    clears(superuser)
    object.__setattr__(job, "handler", handler)

    run_one(job, worker="second")

    assert state_and_outcome(tenants[0]) == ends
    with pytest.raises(OwnershipLost):
        ledger.post(AlreadyBegun(claim, job, store=PostgresPayloads()))
    assert ledger.written == []


def test_an_invalid_request_fails_the_item(
    tenants: tuple[str, str], ledger: Ledger, job: JobType, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ledger, "key", lambda work: {"pk": {"S": ""}})  # the store refuses an empty key
    enqueue(tenants[0], job=job)

    assert run_once(job) == ClaimOutcome.FAILED
    assert state_and_outcome(tenants[0]) == ("failed_terminal", "refused_ValidationException")
    assert ledger.written == []


@pytest.mark.parametrize(
    ("status", "code"),
    [
        (400, "ThrottlingException"),
        (400, "ProvisionedThroughputExceededException"),
        (400, "RequestLimitExceeded"),
        (400, "AccessDeniedException"),
        (400, "ExpiredTokenException"),
        (400, "ResourceNotFoundException"),
        (500, "InternalServerError"),
        (503, "ServiceUnavailable"),
        (500, "ValidationException"),
    ],
)
def test_any_other_error_of_the_store_is_doubt(tenants: tuple[str, str], database: Any, status: int, code: str) -> None:
    with provider() as broken:
        broken.answers = [answer(status, {"__type": f"com.amazonaws.dynamodb#{code}"})] * 2
        assert run_at(broken, tenants[0]) == ("unknown", f"ambiguous:{code}")
        assert len(broken.requests) == 2, "one write and one look"


def run_at(broken: Provider, tenant: str, *, client: Any = None) -> tuple[str, str | None]:
    ledger = Ledger(client or client_of(broken.url), "ledger")
    job = define_and_sync(Target.B, ledger.post, reconcile=ledger.ask)
    enqueue(tenant, job=job)
    run_one(job)
    ledger.client.close()
    return state_and_outcome(tenant)


@pytest.mark.parametrize("mode", ["legacy", "standard", "adaptive"])
@pytest.mark.parametrize("trouble", TROUBLE)
def test_the_client_sends_each_request_once_in_every_mode(
    tenants: tuple[str, str], database: Any, trouble: str, mode: str
) -> None:
    config = Config(retries={"total_max_attempts": 1, "mode": mode}, read_timeout=timeout_for(trouble))  # type: ignore[arg-type]
    with provider() as broken:
        broken.answers = [TROUBLE[trouble]] * 2
        assert run_at(broken, tenants[0], client=other_client(broken.url, config))[0] == "unknown"
        wait_until(lambda: len(broken.requests) >= 2, what="the store has read the requests")
    assert len(broken.requests) == 2, "one write and one look"


def test_the_environment_cannot_make_our_client_repeat_requests(
    tenants: tuple[str, str], database: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("AWS_MAX_ATTEMPTS", "9")
    monkeypatch.setenv("AWS_RETRY_MODE", "adaptive")
    with provider() as broken:
        broken.answers = [answer(503)] * 2
        assert run_at(broken, tenants[0])[0] == "unknown"
    assert len(broken.requests) == 2


def other_client(url: str, config: Config | None = None) -> Any:
    keys = {"aws_access_key_id": "test", "aws_secret_access_key": "test"}
    return boto3.session.Session().client("dynamodb", region_name="eu-west-1", endpoint_url=url, config=config, **keys)


REPEATING: dict[str, tuple[Config | None, dict[str, str]]] = {
    "default": (None, {}),
    "legacy": (Config(retries={"mode": "legacy"}), {}),
    "standard": (Config(retries={"mode": "standard"}), {}),
    "adaptive": (Config(retries={"mode": "adaptive"}), {}),
    "one more": (Config(retries={"max_attempts": 1}), {}),
    "two in all": (Config(retries={"total_max_attempts": 2, "mode": "standard"}), {}),
    "the environment": (None, {"AWS_MAX_ATTEMPTS": "3"}),
    "the environment's mode": (None, {"AWS_RETRY_MODE": "legacy"}),
    "a profile": (None, {"AWS_CONFIG_FILE": "profile"}),
}


@pytest.mark.parametrize("setting", REPEATING)
def test_a_client_that_may_repeat_requests_is_refused_before_the_stamp(
    tenants: tuple[str, str],
    database: Any,
    superuser: Any,
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
    setting: str,
) -> None:
    config, variables = REPEATING[setting]
    (tmp_path / "profile").write_text("[default]\nmax_attempts = 4\n")
    for name, value in variables.items():
        monkeypatch.setenv(name, str(tmp_path / value) if value == "profile" else value)
    with provider() as counted:
        ledger = Ledger(other_client(counted.url, config), "ledger")
        job = define_and_sync(Target.B, ledger.post, reconcile=ledger.ask)
        enqueue(tenants[0], job=job)

        assert run_once(job) == ClaimOutcome.RELEASED
        assert row(tenants[0])["effect_at"] is None
        make_due(superuser)
        (claim,) = protocol.claim(job_type=job.name, worker="w")
        with pytest.raises(BadHandler, match="may send again"):
            ledger.ask(Work(claim, job, store=PostgresPayloads()))
    assert counted.requests == []


def test_a_client_is_accepted_if_the_environment_forbids_repeats(
    tenants: tuple[str, str], database: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("AWS_MAX_ATTEMPTS", "1")
    with provider() as broken:
        broken.answers = [answer(503)] * 2
        assert run_at(broken, tenants[0], client=other_client(broken.url))[0] == "unknown"
    assert len(broken.requests) == 2


def test_a_fence_does_not_hold_in_a_region_that_it_has_not_reached(
    tenants: tuple[str, str], ledger: Ledger, aws_url: str, database: Any
) -> None:
    """The limit of global tables that docs/guides/job-types.md states. The second table is a replica that lags."""
    access = {"endpoint": aws_url, "access_key": "test", "secret_key": "test"}
    replica = Ledger(dynamodb(region="us-east-1", **access), ledger.table)
    described = ledger.client.describe_table(TableName=ledger.table)["Table"]
    keys = {name: described[name] for name in ("TableName", "KeySchema", "AttributeDefinitions")}
    replica.client.create_table(**keys, BillingMode="PAY_PER_REQUEST")

    def post(work: Work) -> str:
        ledger.post(work)
        return replica.post(work)

    job = define_and_sync(Target.B, post, reconcile=ledger.ask)
    enqueue(tenants[0], job=job)
    run_once(job)
    assert (len(ledger.written), len(replica.written)) == (1, 1)
