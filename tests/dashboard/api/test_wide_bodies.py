"""Wide request bodies are refused before they are parsed, and the widest valid ones pass."""

import json
import tracemalloc
from collections.abc import Iterator
from typing import Any

import pytest
from django.test import Client, RequestFactory

from fencewatch.dashboard.api import bodies
from fencewatch.dashboard.api.problems import Problem
from fencewatch.dashboard.processes.request_buffer import MAX_API_BYTES
from fencewatch.workitems.jobs.payloads import LIMIT_BYTES
from fencewatch.workitems.queries.common.scope import CAP
from tests.factories.api_client import Api, api_of, problem
from tests.factories.people import add_person

ITEM = {"digest": "0" * 64, "state": "unknown", "fence": "4294967303"}


def keys(count: int) -> dict[str, int]:
    return {f"{number:x}": 0 for number in range(count)}


def compact(body: Any) -> bytes:
    return json.dumps(body, separators=(",", ":")).encode()


def read(body: bytes) -> dict[str, Any]:
    return bodies.read(RequestFactory().post("/", body, "application/json"))


@pytest.fixture
def api(people: tuple[str, str]) -> Api:
    made = api_of(add_person("olga", people[0]))
    made.post("batches", {})  # imports and caches do not count
    return made


@pytest.fixture
def traced(api: Api) -> Iterator[None]:
    tracemalloc.start()
    yield
    tracemalloc.stop()


def answer_and_peak(api: Api, body: bytes) -> tuple[tuple[int, str], int]:
    """The problem for a new batch with this body, and the most memory that the request took, in bytes."""
    tracemalloc.clear_traces()
    return problem(api.post("batches", body)), tracemalloc.get_traced_memory()[1]


@pytest.mark.usefixtures("traced")
def test_a_wide_body_takes_about_the_memory_of_its_bytes(api: Api) -> None:
    for body in (
        compact(keys(400_000)),
        compact({"filter": keys(400_000)}),
        compact({"filter": {"state": [0] * 1_000_000}}),
        compact({"items": [{}] * 1_000_000}),
        compact({"items": [keys(90)] * 5_000}),
        compact({"items": [[[[[[[[[[]]]]]]]]]] * 40_000}),
    ):
        answer, peak = answer_and_peak(api, body)
        assert answer == (422, "invalid_request"), body[:30]
        assert peak < 3 * MAX_API_BYTES, body[:30]  # the test client's copy counts too


@pytest.mark.usefixtures("traced")
def test_a_list_is_validated_only_up_to_its_first_wrong_element(api: Api) -> None:
    for part in ({"items": [keys(3)] * CAP}, *({"filter": {name: [0] * 49_000}} for name in ("state", "type"))):
        answer, peak = answer_and_peak(api, compact({"verb": "redrive"} | part))
        assert answer == (422, "invalid_request")
        assert peak < 3 * MAX_API_BYTES


def test_the_largest_batch_reaches_its_endpoint(api: Api) -> None:
    body = json.dumps({"verb": "redrive", "items": [ITEM] * CAP}, indent=4).encode()
    assert problem(api.post("batches", body)) == (404, "no_such_item")


def test_unknown_members_within_the_limit_are_named(api: Api) -> None:
    refused = api.post("items/find", {"q": "a"} | keys(bodies.MAX_MEMBERS - 1))
    assert (problem(refused), refused.json()["errors"][0]["at"]) == ((422, "invalid_request"), "body.0")


@pytest.mark.parametrize("element", ["0", "[]", '"\\\\"', '{"\\"":","}'])
def test_brackets_and_commas_in_a_payload_do_not_count(element: str) -> None:
    body = {"payload": f"[{','.join([element] * (LIMIT_BYTES // (len(element) + 1) - 1))}]"}
    assert read(compact(body)) == body


def test_the_limits_are_exact() -> None:
    for at_limit, beyond in (
        (keys(bodies.MAX_MEMBERS), keys(bodies.MAX_MEMBERS + 1)),
        ({"a\\": [0] * (bodies.MAX_VALUES - 1)}, {"a\\": [0] * bodies.MAX_VALUES}),
    ):
        assert read(compact(at_limit)) == at_limit
        with pytest.raises(Problem, match="invalid_request"):
            read(compact(beyond))


@pytest.mark.parametrize("body", [b"", b",", b"]]", b'{"a', b'{"a\\', b'{"a": [1,', b"{}" + b"," * 60_000])
def test_broken_json_is_still_malformed(body: bytes) -> None:
    request = RequestFactory().post("/", body, "application/json", CONTENT_TYPE="application/json")
    with pytest.raises(Problem, match="malformed_json"):
        bodies.read(request)


def test_a_form_with_too_many_fields_is_refused(database: Any) -> None:
    assert Client().post("/sign-in/", "&".join(keys(1_001)), "application/x-www-form-urlencoded").status_code == 400
