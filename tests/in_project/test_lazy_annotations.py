"""Jobs with annotations that Python evaluates only when something reads them."""

import json
import re

from tests.fixtures.host import Host
from tests.fixtures.processes import ROOT

SETTINGS = """
    FENCEWATCH = {"TENANT": "billing.jobs.current_tenant"}
    TASKS = {"default": {"BACKEND": "fencewatch.tasks.Backend"}}
"""
QUOTED = "from __future__ import annotations\n"
JOBS = """
import dataclasses, functools, typing, uuid
from datetime import date
from typing import TYPE_CHECKING, Annotated, NewType, Optional, TypedDict

import httpx, pydantic
from django.tasks import task

from billing.records import record
from fencewatch import Api, Limit, SideEffect, Target, Terminal, cannot_tell, job, job_type
from fencewatch.tasks import job_options

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from decimal import Decimal
    from uuid import UUID

    from nowhere import Answer, Context, Never, Work

type Unknowable = Never
harmless = functools.partial(job, owner="billing", harmless=True)

def current_tenant(request: Never) -> Never: ...

def passes_on(function):
    @functools.wraps(function)
    def wrapper(*args: Never, **kwargs: Never) -> Never:
        return function(*args, **kwargs)
    return wrapper

@harmless(limits=[Limit(running=1, by="seller")])
@passes_on
def converted(
    work: Work, seller: UUID, later: Seller, days: Sequence[date], prices: Mapping[str, Decimal],
    noted: Annotated[UUID, "x"], maybe: Optional[Decimal], either: date | UUID, nested: list[Sequence[date]],
    count: int = 1, **others: date,
) -> Never:
    values = seller, later, days[0], prices["a"], noted, maybe, either, nested[0][0], others["more"]
    record("converted", types=[type(value).__name__ for value in values])

@harmless()
async def unconverted(
    work: Work, never: Never, union: date | Never, keys: dict[Never, date], noted: Annotated[date, Never(1)],
    alias: Unknowable, line: Line, address: Address, order: Order,
) -> None:
    record("unconverted", values=[never, union, keys["a"], noted, alias, line, address, order])

@harmless()
def missing_attribute(work: typing.Missing, day: date):
    record("missing", type=type(day).__name__)

@harmless(cron="0 0 29 2 *", cron_arguments={"days": 3})
def periodic(work: Work, days: int, seller: Seller | None = None):
    record("periodic", type=type(seller).__name__)

class Lookup:
    def __call__(self, work: Work) -> Answer:
        return cannot_tell()

@job_type("billing.long", target=Target.B, side_effect=SideEffect.IRREVERSIBLE, owner="billing", lease=30,
          max_attempts=3, reconcile=Lookup(), schema={1: {"type": "object"}})
def long_form(work: Work) -> Never: ...

def key_of(number: Never) -> Never:
    return number

@task(takes_context=True)
@job_options(harmless=True, owner="billing", key=key_of, limits=[Limit(running=1, by="number")])
def a_task(context: Context, number: Never) -> Line:
    record("task", key=context.work.key)

def look_up(work: Work) -> Answer: ...
def classify(response: Never) -> Never: ...
calling = functools.partial(job, owner="billing", api=Api("http://127.0.0.1:9", look_up=look_up, classify=classify))

@calling()  # these are analysed, and never run
def annotates_a_client(work: Work):
    def amount(client: httpx.Client | Never = None) -> Never:
        return 1
    work.post("/", json=amount())

@calling()
def uses_a_client_in_the_arguments(work: Work, lines):
    work.post("/", json=[any(one for one in lines), tuple(one for one in lines), str(1), httpx.get("/")])

@calling()
def uses_a_client_afterwards(work: Work, lines):
    work.post("/", json=all(one for one in lines))
    httpx.get("/")

@calling()
def ignores_the_reply(work: Work, lines):
    work.post("/", json=tuple(one for one in lines), **({} if lines else {"params": str(1)}))
    raise Terminal("no")

@calling()
async def judges_the_reply(work: Work, lines):
    if await work.post("/", json=any(one for one in lines)):
        raise Terminal("no")

@calling()
def uses_an_sdk(work: Work, lines):
    from httpx import post
    def send(key: Never) -> httpx.Request:
        return post("/", headers={"key": key})
    work.call_sdk(send)

def define():
    from datetime import date as Day

    def local(work: Work, day: Day): ...
    return local

Seller = NewType("Seller", uuid.UUID)

@dataclasses.dataclass
class Line:
    price: Never

class Address(TypedDict):
    city: Never

class Order(pydantic.BaseModel):
    day: date
"""
PRODUCER = """
    import json, sys
    from decimal import Decimal
    from unittest import TestCase
    from fencewatch.workitems.errors import BadItem
    from fencewatch.workitems.jobs.payloads.argument_types import to_json
    from fencewatch.workitems.jobs.registration.registry import job_types

    one, day, price, text = uuid.UUID(int=1), date(2026, 3, 1), Decimal("1.50"), "2026-03-01"
    converted.enqueue(key="1", seller=one, later=one, days=[day], prices={"a": price}, noted=one, maybe=price,
                      either=one, nested=[[day]], more=day)
    plain = dict.fromkeys(["never", "union", "noted", "alias", "line", "address", "order"], text) | {"keys": {"a": text}}
    unconverted.enqueue(key="1", **plain)
    for name in plain:
        TestCase().assertRaisesRegex(BadItem, f"argument {name} ", unconverted.enqueue, key="2", **plain | {name: day})
    missing_attribute.enqueue(key="1", day=day)
    periodic.enqueue(key="1", days=1, seller=one)
    a_task.enqueue(7)

    found = {name: [one.fingerprint, dict(one.schema), dict(one.defaults)] for name, one in job_types().items()}
    for name, one in job_types().items():
        found[name] += [dataclasses.asdict(one.reach) | {"functions": None}] if one.api else []
    if "annotations" not in globals():  # in quotes, a local name is unknown
        assert to_json(define(), {"day": day}, job="") == {"day": text}
    record("definitions", found=json.dumps(found, default=sorted))
"""


def test_lazy_annotations_mean_the_same_as_quoted_ones(host: Host) -> None:
    host.append("shop/settings.py", SETTINGS)
    host.write("billing/jobs.py", QUOTED + JOBS)
    host.as_view(PRODUCER)

    host.write("billing/jobs.py", JOBS)
    host.as_view(PRODUCER)  # another payload would raise Conflict
    quoted, lazy = host.records("definitions")
    assert json.loads(lazy["found"]) == json.loads(quoted["found"])

    host.start_worker()
    assert host.final_states() == {"succeeded": 5}, host.log
    types = ["UUID", "UUID", "date", "Decimal", "UUID", "Decimal", "UUID", "date", "date"]
    assert host.records("converted") == [{"types": types}]
    assert host.records("unconverted") == [{"values": ["2026-03-01"] * 8}]
    assert host.records("missing") == [{"type": "date"}]
    assert host.records("periodic") == [{"type": "UUID"}]
    assert host.records("task") == [{"key": "7"}]


def test_only_one_module_reads_signatures() -> None:
    reads = re.compile(r"inspect(\.| import .*)(signature|getfullargspec|get_annotations)\b")
    found = [file for file in ROOT.glob("workitems/**/*.py") if reads.search(file.read_text())]
    assert found == [ROOT / "workitems/jobs/signatures.py"]
