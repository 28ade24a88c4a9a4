"""Payload stores: a payload belongs to its tenant, never changes, and is not "missing" if the store does not answer."""

import hashlib
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Event, Thread
from typing import Any

import pytest
from django.test import override_settings
from hypothesis import given
from hypothesis import strategies as st

from fencewatch.workitems import protocol
from fencewatch.workitems.errors import BadIdentifier, BadItem
from fencewatch.workitems.jobs import Target, Work
from fencewatch.workitems.jobs.payloads import LIMIT_BYTES
from fencewatch.workitems.jobs.s3_payloads import S3Payloads, key_of, s3
from fencewatch.workitems.jobs.stores import (
    PayloadStore,
    PostgresPayloads,
    StoreUnreachable,
    payload_store,
    store,
)
from fencewatch.workitems.worker.runner import ClaimOutcome
from tests.factories.jobs import BODY, define_and_sync, enqueue, make_due, run_once, state_and_outcome
from tests.fixtures.aws import ACCESS
from tests.fixtures.processes import wait_until

pytestmark = [
    pytest.mark.xdist_group("aws"),  # one runner, because importing the server takes more than a second
    pytest.mark.usefixtures("descriptions_are_read_once"),
]


type Overwrite = Callable[[str, str, bytes], None]


@pytest.fixture(params=["postgresql", "s3"])
def payloads(request: pytest.FixtureRequest, database: Any) -> PayloadStore:
    return request.getfixturevalue("bucket") if request.param == "s3" else PostgresPayloads()


@pytest.fixture
def overwrite(payloads: PayloadStore, superuser: Any) -> Overwrite:
    """Replace a payload without any checks, as somebody with the store's keys could."""

    def put(tenant_id: str, payload_ref: str, body: bytes) -> None:
        if isinstance(payloads, S3Payloads):
            key = key_of(payloads.prefix, tenant_id=tenant_id, payload_ref=payload_ref)
            payloads.client.put_object(Bucket=payloads.bucket, Key=key, Body=body)
        else:
            superuser.execute(
                "INSERT INTO payload (tenant_id, payload_ref, body) VALUES (%s, %s, %s)"
                " ON CONFLICT (tenant_id, payload_ref) DO UPDATE SET body = excluded.body",
                [tenant_id, payload_ref, body],
            )

    return put


@pytest.fixture
def server() -> Iterator[tuple[str, list[str], list[Callable[[BaseHTTPRequestHandler], None]]]]:
    """A server that records requests and answers as planned. The last plan is used again and again."""
    seen: list[str] = []
    plans: list[Callable[[BaseHTTPRequestHandler], None]] = []

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            seen.append(self.command)
            (plans[0] if len(plans) == 1 else plans.pop(0))(self)

        def do_PUT(self) -> None:
            self.do_GET()

        def log_message(self, *_: object) -> None:
            pass

    running = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    running.daemon_threads = True
    thread = Thread(target=running.serve_forever, kwargs={"poll_interval": 0.05}, daemon=True)
    thread.start()
    yield f"http://127.0.0.1:{running.server_port}", seen, plans
    running.shutdown()
    running.server_close()
    thread.join()


def answer_with(status: int, code: str) -> Callable[[BaseHTTPRequestHandler], None]:
    def answer(handler: BaseHTTPRequestHandler) -> None:
        body = f"<Error><Code>{code}</Code><Message>secret</Message></Error>".encode()
        handler.send_response(status)
        handler.send_header("Content-Length", str(len(body)))
        handler.end_headers()
        handler.wfile.write(body)

    return answer


# ---------------------------------------------------------------------------------------------------------------------
# Both stores
# ---------------------------------------------------------------------------------------------------------------------
def test_a_payload_is_found_by_tenant_and_reference_only(payloads: PayloadStore, tenants: tuple[str, str]) -> None:
    north, south = tenants
    digest = payloads.put(tenant_id=north, payload_ref="same", body=b"north's")
    payloads.put(tenant_id=south, payload_ref="same", body=b"south's")

    assert digest == hashlib.sha256(b"north's").digest()
    assert payloads.get(tenant_id=north, payload_ref="same") == b"north's"
    assert payloads.get(tenant_id=south, payload_ref="same") == b"south's"
    assert payloads.get(tenant_id=south, payload_ref="other") is None
    assert payloads.exists(tenant_id=south, payload_ref="same")
    assert not payloads.exists(tenant_id=south, payload_ref="other")


def test_a_payload_is_never_edited(payloads: PayloadStore, tenants: tuple[str, str]) -> None:
    for _ in range(2):
        payloads.put(tenant_id=tenants[0], payload_ref="ref", body=b"first")

    with pytest.raises(BadItem, match="never edited"):
        payloads.put(tenant_id=tenants[0], payload_ref="ref", body=b"second")

    assert payloads.get(tenant_id=tenants[0], payload_ref="ref") == b"first"


def test_a_payload_over_the_limit_is_neither_stored_nor_read_completely(
    payloads: PayloadStore, overwrite: Overwrite, tenants: tuple[str, str]
) -> None:
    with pytest.raises(BadItem, match="the limit is 1,048,576"):
        payloads.put(tenant_id=tenants[0], payload_ref="ref", body=b"x" * (LIMIT_BYTES + 1))
    overwrite(tenants[0], "ref", b"x" * 3_000_000)

    assert len(payloads.get(tenant_id=tenants[0], payload_ref="ref") or b"") == LIMIT_BYTES + 1


def test_an_empty_payload_exists(payloads: PayloadStore, tenants: tuple[str, str]) -> None:
    payloads.put(tenant_id=tenants[0], payload_ref="ref", body=b"")

    assert payloads.exists(tenant_id=tenants[0], payload_ref="ref")
    assert payloads.get(tenant_id=tenants[0], payload_ref="ref") == b""


@pytest.mark.parametrize("reference", ["", "nul \x00", "half \ud800", "x" * 2_001])
def test_an_invalid_reference_is_refused(payloads: PayloadStore, tenants: tuple[str, str], reference: str) -> None:
    with pytest.raises(BadIdentifier):
        payloads.put(tenant_id=tenants[0], payload_ref=reference, body=b"{}")


def test_a_payload_that_was_replaced_after_the_enqueue_does_not_run(
    payloads: PayloadStore, overwrite: Overwrite, tenants: tuple[str, str]
) -> None:
    called: list[Work] = []
    job = define_and_sync(Target.B, lambda work: called.append(work) or "done")
    for tenant in tenants:
        payloads.put(tenant_id=tenant, payload_ref="payload of op-1", body=BODY)
        enqueue(tenant, job=job, keep=False)
    overwrite(tenants[0], "payload of op-1", BODY.replace(b"250", b"999"))

    assert {run_once(job, store=payloads) for _ in tenants} == {ClaimOutcome.QUARANTINED, ClaimOutcome.COMPLETED}

    assert state_and_outcome(tenants[0]) == ("quarantined", "hash_mismatch")
    assert state_and_outcome(tenants[1]) == ("succeeded", "done")
    assert [work.tenant_id for work in called] == [tenants[1]]


def test_a_reference_to_another_tenants_payload_finds_nothing(payloads: PayloadStore, tenants: tuple[str, str]) -> None:
    north, south = tenants
    job = define_and_sync(Target.A)
    payloads.put(tenant_id=north, payload_ref="payload of op-1", body=BODY)
    enqueue(south, job=job, keep=False)

    assert run_once(job, store=payloads) == ClaimOutcome.QUARANTINED
    assert state_and_outcome(south) == ("quarantined", "payload_missing")


# ---------------------------------------------------------------------------------------------------------------------
# The bucket
# ---------------------------------------------------------------------------------------------------------------------
def test_a_producer_in_another_language_can_compute_the_objects_key() -> None:
    assert (
        key_of("fencewatch/payloads", tenant_id="north", payload_ref="payouts/1")
        == (
            "fencewatch/payloads/dc365e79d41cfae1c3c0d969319ae62165b81b1815a86c32bbc6c64cbdf2311b"  # printf %s north | sha256sum
            "/eb7934fe4ecc548745aabf837d58a26247a975420fdfdce52547864bc4feceb7"
        )
    )


TEXT = st.text(st.characters(exclude_categories=["Cs"], exclude_characters="\x00"), min_size=1, max_size=30)
NASTY = st.one_of(
    TEXT, st.sampled_from(["..", ".", "/", "../north", "north/..", "%2e%2e", "a/b", "a", "b", "\u00e9", "e\u0301"])
)


@given(one=st.tuples(NASTY, NASTY), other=st.tuples(NASTY, NASTY))
def test_two_payloads_never_share_a_key_and_none_leaves_its_tenants_prefix(
    one: tuple[str, str], other: tuple[str, str]
) -> None:
    keys = [key_of("p/q", tenant_id=tenant, payload_ref=reference) for tenant, reference in (one, other)]

    assert (keys[0] == keys[1]) == (one == other)
    assert (keys[0].split("/")[2] == keys[1].split("/")[2]) == (one[0] == other[0])
    assert all(key.split("/")[:2] == ["p", "q"] and len(key.split("/")) == 4 for key in keys)


@given(tenant=TEXT, part=TEXT, size=st.integers(1_900, 2_000))
def test_the_longest_reference_fits_into_a_key(tenant: str, part: str, size: int) -> None:
    reference = (part * size)[:size].encode()[:2_550].decode(errors="ignore")
    assert len(key_of("p" * 894, tenant_id=tenant, payload_ref=reference).encode()) == 1_024


def test_the_payload_of_a_replacement_is_stored_in_postgresql(bucket: S3Payloads, tenants: tuple[str, str]) -> None:
    digest = bucket.put(tenant_id=tenants[0], payload_ref="replacement/1", body=BODY)

    assert digest == hashlib.sha256(BODY).digest()
    assert PostgresPayloads().get(tenant_id=tenants[0], payload_ref="replacement/1") == BODY
    assert bucket.get(tenant_id=tenants[0], payload_ref="replacement/1") == BODY
    assert bucket.exists(tenant_id=tenants[0], payload_ref="replacement/1")
    assert bucket.client.list_objects_v2(Bucket=bucket.bucket)["KeyCount"] == 0


@pytest.mark.parametrize(
    ("status", "code"),
    [(500, "InternalError"), (503, "SlowDown"), (403, "AccessDenied"), (404, "NoSuchBucket"), (409, "Conflict")],
)
def test_an_error_of_the_bucket_is_not_a_missing_payload(
    server: tuple[str, list[str], list[Any]], tenants: tuple[str, str], status: int, code: str
) -> None:
    url, seen, plans = server
    plans.append(answer_with(status, code))
    payloads = S3Payloads(bucket="payloads", client=s3(endpoint=url, **ACCESS))
    requests: dict[str, Callable[[], object]] = {
        "GET": lambda: payloads.get(tenant_id=tenants[0], payload_ref="secret"),
        "PUT": lambda: payloads.put(tenant_id=tenants[0], payload_ref="secret", body=b"{}"),
    }
    for method, request in requests.items():
        seen.clear()
        with pytest.raises(StoreUnreachable, match=code) as raised:
            request()
        assert seen == [method]
        assert "secret" not in str(raised.value)
    with pytest.raises(StoreUnreachable):
        payloads.exists(tenant_id=tenants[0], payload_ref="secret")


def test_a_silent_server_is_given_up_after_one_request(server: tuple[str, list[str], list[Any]]) -> None:
    url, seen, plans = server
    over = Event()
    plans.append(lambda _: over.wait(20))
    payloads = S3Payloads(bucket="payloads", client=s3(endpoint=url, read_timeout=0.2, **ACCESS))
    with pytest.raises(StoreUnreachable, match="ReadTimeoutError") as raised:
        payloads.get(tenant_id="north", payload_ref="ref")
    over.set()
    wait_until(lambda: seen, what="the server has read the request")
    assert seen == ["GET"]
    assert raised.value.__cause__ is None
    assert raised.value.__suppress_context__  # the library's message quotes the object's address


def test_an_incomplete_body_is_not_a_payload(server: tuple[str, list[str], list[Any]]) -> None:
    def breaks_off(handler: BaseHTTPRequestHandler) -> None:
        handler.send_response(200)
        handler.send_header("Content-Length", "100")
        handler.end_headers()
        handler.wfile.write(b'{"version": 1}')

    url, seen, plans = server
    plans.append(breaks_off)
    payloads = S3Payloads(bucket="payloads", client=s3(endpoint=url, **ACCESS))
    with pytest.raises(StoreUnreachable):
        payloads.get(tenant_id="north", payload_ref="ref")
    assert seen == ["GET"]


def test_contradicting_answers_of_the_bucket_are_an_error(
    server: tuple[str, list[str], list[Any]], tenants: tuple[str, str]
) -> None:
    url, seen, plans = server
    plans += [answer_with(412, "PreconditionFailed"), answer_with(404, "NoSuchKey")]
    payloads = S3Payloads(bucket="payloads", client=s3(endpoint=url, **ACCESS))
    with pytest.raises(StoreUnreachable, match="ask again"):
        payloads.put(tenant_id=tenants[0], payload_ref="ref", body=b"{}")
    assert seen == ["PUT", "GET"]


def test_an_item_waits_while_its_payload_store_does_not_answer(
    server: tuple[str, list[str], list[Any]], bucket: S3Payloads, tenants: tuple[str, str], superuser: Any
) -> None:
    url, seen, plans = server
    plans.append(answer_with(403, "AccessDenied"))
    job = define_and_sync(Target.B, backoff=0)
    bucket.put(tenant_id=tenants[0], payload_ref="payload of op-1", body=BODY)
    enqueue(tenants[0], job=job, keep=False)

    away = S3Payloads(bucket="payloads", client=s3(endpoint=url, **ACCESS))
    assert run_once(job, store=away) == ClaimOutcome.AWAY
    assert state_and_outcome(tenants[0])[0] == "queued"
    assert seen == ["GET"]
    make_due(superuser)
    assert run_once(job, store=bucket) == ClaimOutcome.COMPLETED


def test_workers_and_producers_use_the_store_that_the_settings_name(
    bucket: S3Payloads, aws_url: str, tenants: tuple[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, value in ACCESS.items():
        monkeypatch.setenv({"region_name": "AWS_DEFAULT_REGION"}.get(name, name.upper()), value)
    assert payload_store("worker") == PostgresPayloads("worker")
    job = define_and_sync(Target.B)
    with override_settings(PAYLOADS=f"s3://{bucket.bucket}/{bucket.prefix}", PAYLOADS_ENDPOINT=aws_url):
        assert payload_store("reconciler") == S3Payloads(
            bucket=bucket.bucket, prefix=bucket.prefix, using="reconciler", endpoint=aws_url
        )
        digest = store(tenant_id=tenants[0], payload_ref="ref", body=BODY)
        protocol.enqueue(
            tenant_id=tenants[0], operation_id="op-1", payload_hash=digest, payload_ref="ref", job_type=job.name
        )
        assert run_once(job) == ClaimOutcome.COMPLETED
    assert bucket.get(tenant_id=tenants[0], payload_ref="ref") == BODY
    assert not PostgresPayloads().exists(tenant_id=tenants[0], payload_ref="ref")
