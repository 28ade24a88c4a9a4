"""An invalid definition stops the start with one sentence that names the job type and the field."""

import dataclasses
from datetime import date, timedelta
from typing import Any

import pytest

from fencewatch import Api
from fencewatch.workitems.errors import BadJobType
from fencewatch.workitems.jobs import Target, Work, job_type
from fencewatch.workitems.jobs.registration.registry import isolated, job_types, load
from tests.factories.jobs import KEY, SCHEMA, TARGETS, answer_not_there, arguments, define, do_nothing


@pytest.mark.parametrize("target", TARGETS)
def test_a_valid_definition_of_each_target_is_registered(target: Target) -> None:
    job = define(target)

    assert job_types() == {"billing.refund": job}
    assert job.handler is do_nothing


def test_missing_arguments_get_their_defaults() -> None:
    required = {
        name: value
        for name, value in arguments(Target.A).items()
        if name in {"target", "side_effect", "owner", "lease", "max_attempts", "schema"}
    }
    job = job_type("billing.refund", **required)(do_nothing)

    assert (job.producer_team, job.system_owner) == ("billing", "billing")
    assert (job.progress, job.attempts_ceiling) == (job.lease, job.max_attempts)


async def _coroutine(work: Work) -> str:
    return "done"


def _two_arguments(work: Work, more: int) -> str:
    return "done"


def _generator(work: Work) -> Any:
    yield "done"


WRONG: list[tuple[str, Target, dict[str, Any]]] = [
    ("name", Target.A, {"name": "Billing Refund"}),
    ("name", Target.A, {"name": "a" * 101}),
    ("name", Target.A, {"name": "legacy"}),
    ("target", Target.A, {"target": "E"}),
    ("side_effect", Target.A, {"side_effect": "harmless"}),
    ("owner", Target.A, {"owner": "  "}),
    ("producer_team", Target.A, {"producer_team": ""}),
    ("system_owner", Target.A, {"system_owner": "two\nlines"}),
    ("runbook", Target.A, {"runbook": "wiki/refunds"}),
    ("runbook", Target.A, {"runbook": "javascript:alert(1)"}),
    ("runbook", Target.A, {"runbook": "https://wiki.example/a page"}),
    ("runbook", Target.A, {"runbook": "https://ops.example@elsewhere.example/"}),
    ("lease", Target.A, {"lease": 0}),
    ("lease", Target.A, {"lease": 86_401}),
    ("lease", Target.A, {"lease": True}),
    ("progress", Target.A, {"progress": 0}),
    ("progress", Target.A, {"progress": 86_401}),
    ("max_attempts", Target.A, {"max_attempts": 0}),
    ("attempts_ceiling", Target.A, {"attempts_ceiling": 2}),
    ("auto_redrives", Target.A, {"auto_redrives": -1}),
    ("backoff", Target.A, {"backoff": -1}),
    ("answer_valid", Target.A, {"answer_valid": 0}),
    ("settle", Target.A, {"settle": -1}),
    ("handler", Target.A, {"handler": _coroutine}),
    ("handler", Target.A, {"handler": _two_arguments}),
    ("handler", Target.A, {"handler": _generator}),
    ("handler", Target.A, {"handler": "nothing"}),
    ("reconcile", Target.A, {"reconcile": answer_not_there}),
    ("reconcile", Target.B, {"reconcile": None}),
    ("reconcile", Target.C, {"reconcile": None}),
    ("reconcile", Target.B, {"reconcile": _two_arguments}),
    ("no_reconciler_because", Target.B, {"no_reconciler_because": "there is one"}),
    ("no_reconciler_because", Target.B, {"reconcile": None, "no_reconciler_because": "x" * 201}),
    ("reconcile", Target.D, {"reconcile": answer_not_there}),
    ("max_attempts", Target.D, {"max_attempts": 2, "attempts_ceiling": 2}),
    ("auto_redrives", Target.D, {"auto_redrives": 1}),
    ("key", Target.C, {"key": None}),
    ("key", Target.B, {"key": KEY}),
    ("key.window", Target.C, {"key": dataclasses.replace(KEY, window=timedelta(0))}),
    ("key.scope", Target.C, {"key": dataclasses.replace(KEY, scope="")}),
    ("key.verified_by", Target.C, {"key": dataclasses.replace(KEY, verified_by=" ")}),
    ("key.verified_on", Target.C, {"key": dataclasses.replace(KEY, verified_on=date(2098, 1, 1))}),
    ("key.expires_on", Target.C, {"key": dataclasses.replace(KEY, expires_on=KEY.verified_on)}),
    ("schema", Target.A, {"schema": {}}),
    ("schema", Target.A, {"schema": {"1": {}}}),
    ("schema", Target.A, {"schema": {0: {}}}),
    ("schema", Target.A, {"schema": {1: {"type": "money"}}}),
    ("schema", Target.A, {"schema": {1: {"$ref": "https://example.org/schema"}}}),
    ("schema", Target.A, {"schema": {1: {"properties": {"iban": {"type": "string", "format": "iban"}}}}}),
    ("schema", Target.A, {"schema": {1: {"properties": {"rule": {"type": "string", "format": "regex"}}}}}),
    ("schema", Target.A, {"schema": {1: {"type": "object", "unevaluatedProperties": False}}}),
]


@pytest.mark.parametrize(("field", "target", "overrides"), WRONG)
def test_an_invalid_definition_is_refused_with_name_and_field(
    field: str, target: Target, overrides: dict[str, Any]
) -> None:
    options = dict(overrides)
    name, handler = options.pop("name", "billing.refund"), options.pop("handler", do_nothing)

    with pytest.raises(BadJobType) as refused:
        job_type(name, **arguments(target, **options))(handler)

    sentence = str(refused.value)
    assert sentence.startswith(f"{name}: {field} ")
    assert sentence.endswith(".")
    assert "\n" not in sentence
    assert job_types() == {}


def test_a_name_can_be_used_only_once() -> None:
    define(Target.A)

    with pytest.raises(BadJobType, match=r"^billing\.refund: name is taken"):
        define(Target.B)


def test_a_target_may_have_no_reconciler_with_a_reason() -> None:
    job = define(Target.B, reconcile=None, no_reconciler_because="the store has no consistent read")

    assert job.row["reconciles"] is False


def _fingerprint(**overrides: Any) -> str:
    with isolated():
        return define(Target.C, overrides.pop("handler", do_nothing), **overrides).fingerprint


def test_the_fingerprint_does_not_depend_on_the_handlers_code() -> None:
    assert _fingerprint() == _fingerprint(handler=lambda work: "other code")


@pytest.mark.parametrize(
    "overrides",
    [
        {"lease": 61},
        {"owner": "somebody else"},
        {"schema": {**SCHEMA, 2: {"type": "object"}}},
        {"key": dataclasses.replace(KEY, window=timedelta(hours=1))},
        {"reconcile": None, "no_reconciler_because": "none"},
    ],
)
def test_every_argument_changes_the_fingerprint(overrides: dict[str, Any]) -> None:
    assert _fingerprint(**overrides) != _fingerprint()


def test_the_way_to_call_an_api_changes_the_fingerprint_and_its_address_does_not() -> None:
    """A drill in staging counts for the same fingerprint only."""
    drilled = _fingerprint(api=Api("https://sandbox.example"))
    assert _fingerprint(api=Api("https://live.example")) == drilled
    assert _fingerprint(api=Api("https://sandbox.example", key_header="X-Wrong")) != drilled
    assert _fingerprint(api=Api("https://sandbox.example", look_up="/wrong/{key}")) != drilled


def test_a_missing_module_is_named_in_the_error() -> None:
    with pytest.raises(BadJobType, match=r"names no\.such\.module, which cannot be imported"):
        load(["no.such.module"])


def test_a_job_type_can_be_called_like_its_handler() -> None:
    job = define(Target.A, lambda work: "called")

    assert job(None) == "called"  # type: ignore[arg-type]


@pytest.mark.parametrize("target", TARGETS)
def test_every_job_type_has_a_reconciler_or_a_reason(target: Target) -> None:
    row = define(target).row

    assert row["reconciles"] == (target in (Target.B, Target.C))
    assert bool(row["no_reconciler_because"]) != row["reconciles"]
