"""schemathesis finds no server error and no breach of the OpenAPI document, in any operation."""

import json
import subprocess
from collections import Counter, defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from fencewatch.dashboard.api.endpoints import ENDPOINTS
from fencewatch.workitems.db.tenancy import add_membership
from fencewatch.workitems.jobs.http import webhook_tokens
from fencewatch.workitems.states import State
from fencewatch.workitems.verbs import ITEM_VERBS, ON_REQUESTS, TAKES_TWO
from tests.factories.actions import WHY
from tests.factories.api_client import Api, api_of
from tests.factories.api_items import body_for, ready_for
from tests.factories.items import JOB_TYPE, add_job_type, make_item
from tests.factories.people import add_person
from tests.fixtures.processes import ROOT

pytestmark = pytest.mark.programs

FUZZER = ROOT / ".venv-fuzzer/bin/schemathesis"
FOR_TWO, PLAIN = "test.two_abandon", "test.plain"
CONFIGURATION = """
[checks]
positive_data_acceptance.enabled = false  # an action with valid input may be refused
ignored_auth.enabled = false  # its wrong tokens would meet their rate limit
negative_data_rejection.expected-statuses = ["4xx", "503"]  # its default lacks 414
not_a_server_error.expected-statuses = ["2xx", "4xx", "503"]  # the test looks at each 503
"""
# The operation, who may do it, its path parameters and its body.
type Good = tuple[str, Api, dict[str, Any], dict[str, Any] | None]


class World:
    """Users and job types, and for each operation a request that succeeds."""

    def __init__(self, tenant: str, superuser: Any) -> None:
        add_job_type(settle_seconds=0)
        for verb in TAKES_TWO:
            add_job_type(f"test.two_{verb}", settle_seconds=0, second_person=[verb])
        add_job_type(PLAIN)
        self.tenant, self.superuser, self.user = tenant, superuser, add_person("olga", None)
        for role in ("approver", "auditor"):
            add_membership(user_id=self.user.pk, tenant_id=None, role=role)
        self.api, self.other = api_of(self.user), api_of(add_person("otto", tenant))
        self.maker = api_of(add_person("mia", tenant))  # a user's new batches push the older previews out
        self.gateway = Api(webhook_tokens.add(tenant_ids=[tenant], job_types=[JOB_TYPE], label="test", days=1).secret)

    def requests(self, turn: int) -> Iterator[Good]:
        """One request for each operation, about objects of its own."""
        for part in (self._on_items, self._for_two, self._on_batches, self._others):
            yield from part(turn)

    def _on_items(self, turn: int) -> Iterator[Good]:
        for verb in ITEM_VERBS:
            digest = ready_for(verb, self.user, self.tenant, f"{verb}-{turn}")
            yield f"{verb}_item", self.api, {"digest": digest}, body_for(verb, self.api, digest)
            yield "get_item", self.api, {"digest": digest}, None
        digest = make_item(State.SUCCEEDED, self.tenant, f"twice-{turn}").op_digest.hex()
        self.superuser.execute(
            "INSERT INTO double_effect (op_digest, tenant_digest, job_type, effects)"
            " SELECT op_digest, tenant_digest, job_type, 2 FROM work_item WHERE op_digest = %s",
            [bytes.fromhex(digest)],
        )
        yield "close_double_item", self.api, {"digest": digest}, self.api.seen(digest) | {"effects": 2}
        yield "find_items", self.api, {}, {"q": f"twice-{turn}"}

    def _for_two(self, turn: int) -> Iterator[Good]:
        for verb in TAKES_TWO:
            digest = ready_for(verb, self.user, self.tenant, f"request-{verb}-{turn}", job_type=f"test.two_{verb}")
            yield f"request_{verb}", self.api, {"digest": digest}, body_for(verb, self.api, digest)
        for decision in (verb.code for verb in ON_REQUESTS):
            digest = ready_for("abandon", self.user, self.tenant, f"{decision}-{turn}", job_type=FOR_TWO)
            sender = self.api if decision == "withdraw" else self.other
            path = {"request_id": sender.post(f"items/{digest}/abandon/request", sender.seen(digest)).json()["request"]}
            yield f"{decision}_request", self.api, path, {"reason": WHY}
            yield "get_request", self.api, path, None

    def _on_batches(self, turn: int) -> Iterator[Good]:
        before = {"start": [], "agree_to": ["start"], "pause": ["start"], "resume": ["start", "pause"], "cancel": []}
        before["decline"] = ["start"]
        for word, steps in before.items():
            maker, job_type = (self.other, FOR_TWO) if word in ("agree_to", "decline") else (self.api, JOB_TYPE)
            maker = self.other if word == "cancel" else maker
            digest = ready_for("abandon", self.user, self.tenant, f"batch-{word}-{turn}", job_type=job_type)
            item = {"digest": digest, "state": "unknown", "fence": self.api.seen(digest)["fence"]}
            (batch,) = maker.post("batches", {"verb": "abandon", "items": [item]}).json()["batches"]
            seen, path = {"hash": batch["hash"], "reason": WHY}, {"batch_id": batch["batch"]}
            for step in steps:
                assert (
                    maker.post(f"batches/{batch['batch']}/{step}", seen if step == "start" else {}).status_code == 200
                )
            body = seen if word in ("start", "agree_to", "decline") else {}
            yield f"{word}_batch", maker if word == "cancel" else self.api, path, body
            if word != "cancel":
                yield from ((name, self.api, path, None) for name in ("get_batch", "list_batch_items"))
        make_item(State.QUEUED, self.tenant, f"queued-{turn}", job_type=PLAIN)
        yield "create_batch", self.maker, {}, {"verb": "abandon", "filter": {"type": [PLAIN]}}

    def _others(self, turn: int) -> Iterator[Good]:
        free, held = (add_job_type(f"test.{name}{turn}") for name in ("free", "held"))
        hold = {"held_until": None, "reason": WHY, "hours": 1}
        yield "hold", self.api, {}, hold | {"job_type": free}
        until = self.api.post("holds", hold | {"job_type": held}).json()["hold"]["held_until"]
        yield "release_hold", self.api, {}, {"job_type": held, "held_until": until, "reason": WHY}
        make_item(State.UNKNOWN, self.tenant, f"{JOB_TYPE}/{turn}")
        report = {"job_type": JOB_TYPE, "result": "succeeded", "key": str(turn), "tenant": self.tenant}
        yield "settle", self.gateway, {}, report
        make_item(State.FAILED_TERMINAL, self.tenant, f"failed-{turn}", job_type=free)
        (cause,) = (one["cause"] for one in self.api.get("causes").json()["causes"] if one["job_type"] == free)
        yield "get_cause", self.api, {"cause": cause}, None
        yield "get_audit_entry", self.api, {"entry": self.api.get("audit-entries").json()["entries"][0]["entry"]}, None
        for name in ("items", "causes", "tenants", "audit_entries", "requests", "batches", "holds"):
            yield f"list_{name}", self.api, {}, None


@pytest.mark.parametrize(
    ("turns", "options"),
    [
        pytest.param(1, "--phases fuzzing --mode positive --max-examples 3", id="short"),
        pytest.param(4, "--phases examples,coverage,fuzzing --max-examples 50", id="long", marks=pytest.mark.long),
    ],
)
def test_no_request_breaks_the_server_or_its_schema(
    turns: int, options: str, tenants: tuple[str, str], superuser: Any, start_pages: Any, tmp_path: Path
) -> None:
    if not FUZZER.exists():
        pytest.skip("The fuzzer is not installed. `make test-system` installs it.")
    world, plan = World(tenants[0], superuser), defaultdict(list)
    for name, api, path, body in (good for turn in range(turns) for good in world.requests(turn)):
        plan[name].append({"token": api.token, "path": path, "body": body})
    assert set(plan) == set(ENDPOINTS), "give each operation a request in `World`"
    (tmp_path / "plan.json").write_text(json.dumps(plan))
    (tmp_path / "schemathesis.toml").write_text(CONFIGURATION)
    pages = start_pages(FENCEWATCH_API_REQUESTS_PER_MINUTE="1000000")

    always = (
        "--seed 1 --generation-database none --generation-with-security-parameters false --suppress-health-check all"
        " --max-redirects 0 --request-timeout 180 --no-shrink --no-color --warnings off"
    )
    environment = {
        "SCHEMATHESIS_HOOKS": str(Path(__file__).with_name("fuzzer_hooks.py")),
        "PYTHONPYCACHEPREFIX": str(FUZZER.parents[1] / "bytecode"),
        "PYTHONHASHSEED": "0",
        "PYTHONUTF8": "1",
    }
    command = [FUZZER, "run", f"{pages.url}/api/v1/openapi.json", *options.split(), *always.split()]
    ran = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
    assert ran.returncode == 0, ran.stdout + ran.stderr

    answers = [json.loads(line) for line in (tmp_path / "answers.jsonl").read_text().splitlines()]
    print(len(answers), "requests:", Counter((status, code) for _, status, code in answers).most_common())
    assert {name for name, status, _ in answers if status == 200} == set(ENDPOINTS) - {
        "confirm_exit_item",
        "run_elsewhere_item",
        "request_run_elsewhere",
    }  # for mirrors
    assert {code for _, status, code in answers if status >= 500} <= {"too_slow", "busy"}  # on a busy machine
