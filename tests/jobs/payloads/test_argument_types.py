"""UUID, Decimal, date and aware datetime arguments arrive as such, where the annotations say so."""

import json
import re
import subprocess
import sys
from datetime import UTC, date, datetime
from decimal import Decimal
from functools import partial
from typing import Annotated, NewType, Optional
from uuid import UUID
from zoneinfo import ZoneInfo

import pytest
from django.test import override_settings

from fencewatch import Conflict, job
from fencewatch.workitems.errors import BadItem
from fencewatch.workitems.jobs.producer import tenant_is
from fencewatch.workitems.jobs.registration.job_type_table import sync
from fencewatch.workitems.jobs.registration.registry import job_types
from fencewatch.workitems.worker.runner import run_one
from tests.factories.jobs import make_due
from tests.factories.payment_provider import provider, reply
from tests.fixtures.processes import ROOT

ID = UUID("0f8fad5b-d9cb-469f-a165-70867728950e")
NOON = datetime(2026, 3, 1, 12, 0, 0, 5, tzinfo=UTC)
IN_BERLIN = NOON.astimezone(ZoneInfo("Europe/Berlin"))
InvoiceId = NewType("InvoiceId", UUID)
type Prices = dict[str, list[Decimal]]
type Tree = UUID | list[Tree]


def job_taking(annotation, got=None):
    def take(work, value):
        got.append(value)

    take.__annotations__ = {"work": "NotImported", "value": annotation}
    made = job(harmless=True, owner="billing")(take)
    sync(job_types())
    return made


@pytest.mark.parametrize(
    ("annotation", "sent", "arrives"),
    [
        (UUID, ID, ID),
        (Decimal, Decimal("10.50"), Decimal("10.50")),
        (Decimal, Decimal("1E+400"), Decimal("1E+400")),
        (date, date(2026, 3, 1), date(2026, 3, 1)),
        (datetime, IN_BERLIN, NOON),
        (UUID | None, None, None),
        (Optional["Decimal"], Decimal(3), Decimal(3)),
        (date | datetime, NOON, NOON),
        (datetime | date, NOON.date(), NOON.date()),
        (date | Decimal, Decimal(20260301), Decimal(20260301)),
        (Decimal | int, 3, 3),
        (list[UUID], (ID, ID), [ID, ID]),
        (Prices, {"eur": [Decimal("0.10")]}, {"eur": [Decimal("0.10")]}),
        (Tree, [ID, [ID]], [ID, [ID]]),
        (Annotated[InvoiceId, "the invoice"], ID, ID),
        ("uuid.UUID | None", ID, ID),  # as with an import under TYPE_CHECKING
        (UUID, str(ID).upper(), ID),
        (date, "monday", "monday"),
        (str, str(ID), str(ID)),
        (UUID | str, str(ID), str(ID)),
    ],
)
def test_a_value_arrives_with_its_type(tenants, annotation, sent, arrives):
    made = job_taking(annotation, got := [])
    made.enqueue(tenant=tenants[0], key="1", value=sent)
    run_one(made.definition)
    assert repr(got) == repr([arrives])


@pytest.mark.parametrize(
    ("annotation", "sent", "reason"),
    [
        (object, ID, "Annotate"),
        (str, Decimal(1), "Annotate"),
        (list, [ID], "list"),
        (date, NOON, "datetime"),
        (datetime, NOON.date(), "date"),
        (datetime, NOON.replace(tzinfo=None), "without a time zone"),
        (datetime, datetime.min.replace(tzinfo=ZoneInfo("Asia/Tokyo")), "years"),
        (Decimal, Decimal("NaN"), "finite"),
        (UUID | str, ID, "allows str"),
    ],
)
def test_a_value_that_would_not_arrive_as_it_is_is_refused_by_name(tenants, annotation, sent, reason):
    with pytest.raises(BadItem, match=f"the argument value of .*take.*{reason}"):
        job_taking(annotation).enqueue(tenant=tenants[0], key="1", value=sent)


def test_defaults_and_further_keywords_have_their_types(tenants):
    got = []

    @job(harmless=True, owner="billing")
    async def take(work, note, fee: Decimal = Decimal("0.30"), **ids: UUID):
        got.append((note, fee, ids))

    sync(job_types())
    answers = [
        take.enqueue(tenant=tenants[0], key="1", note=str(ID), invoice=ID, **more).outcome
        for more in ({}, {"fee": Decimal("0.30")})
    ]
    run_one(take.definition)
    assert (answers, got) == (["enqueued", "replay"], [(str(ID), Decimal("0.30"), {"invoice": ID})])


@pytest.mark.parametrize(
    ("annotation", "first", "same", "other"),
    [(UUID, str(ID), ID, UUID(int=1)), (datetime, NOON, IN_BERLIN, NOON.replace(microsecond=6))],
)
def test_the_same_value_is_a_replay(tenants, annotation, first, same, other):
    made = job_taking(annotation)
    assert [made.enqueue(tenant=tenants[0], key="1", value=one).outcome for one in (first, same)] == [
        "enqueued",
        "replay",
    ]
    with pytest.raises(Conflict):
        made.enqueue(tenant=tenants[0], key="1", value=other)


TYPED = """
from datetime import datetime
from uuid import UUID

from fencewatch import AsyncWork, Job, Work, job


@job(owner="billing")
def refund(work: Work, invoice: UUID, notify: bool = False) -> None: ...


@job(owner="billing")
async def mail(work: AsyncWork, to: str) -> None: ...


async def view(pk: UUID, now: datetime) -> Job:
    refund.enqueue(key="a", invoice=pk)
    refund.enqueue(key="a", tenant="north", at=now, invoice=pk, notify=True)
    await mail.aenqueue(key="a", to="zoe")
    refund.using(priority=1).enqueue(key="a", invoice=pk)
    refund.using(priority=1).enqueue(key="a", invoice=7)  # type: ignore[arg-type]
    refund.using(priority="high")  # type: ignore[arg-type]
    refund.enqueue(key="a", invoice=7)  # type: ignore[arg-type]
    refund.enqueue(key="a")  # type: ignore[call-arg]
    refund.enqueue(key="a", invoice=pk, notfy=True)  # type: ignore[call-arg]
    refund.enqueue(invoice=pk)  # type: ignore[call-arg]
    await mail.aenqueue(key="a", to=7)  # type: ignore[arg-type]
    return refund
"""


@pytest.mark.long
@pytest.mark.programs
def test_a_type_checker_knows_the_arguments_of_enqueue(tmp_path):
    """Strict mypy also reports each `type: ignore` whose line has no such error."""
    (file := tmp_path / "typed_jobs.py").write_text(TYPED)
    done = subprocess.run([sys.executable, "-m", "mypy", file], cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.stdout.startswith("Success"), done.stdout + done.stderr


def test_the_example_of_the_guide_runs_later_with_its_headers(tenants, superuser):
    code = "".join(re.findall(r"```python\n(.*?)```", (ROOT / "docs/guides/enqueueing.md").read_text(), re.DOTALL))
    assert re.findall(r"https?://[^\"]+", code) == ["https://payments.example"]
    example, sent = {"__name__": "billing.jobs"}, []

    def answer(handler, bank, key, content):
        sent.append((handler.headers["Authorization"], json.loads(content)))
        reply(handler, 200, {"id": "pay_1"})

    with provider() as bank, override_settings(BANK_TOKEN="s3cret"), tenant_is(tenants[0]):
        exec(code.replace("https://payments.example", bank.url), example)  # noqa: S102
        sync(job_types())
        answers = [example["close_day"](ID, 1050, date(2026, 3, 1)).outcome for _ in range(2)]
        assert (answers, run_one(example["pay_seller"].definition)) == (["enqueued", "replay"], None)
        make_due(superuser)
        bank.answers.append(answer)
        run_one(example["pay_seller"].definition)
        example["close_day"](ID, 990, date(2026, 3, 2))
        said = [example["hold_payout"](ID, date(2026, 3, day)) for day in (1, 2)]
    assert ["is cancelled" in one for one in said] == [False, True]
    assert sent == [("Bearer s3cret", {"to": ID.hex, "amount": 1050, "text": "Sales of 01 Mar"})]


def test_the_log_masks_a_typed_argument_as_python_shows_it(tenants, caplog):
    def greet(work, customer: UUID, born: list[date]):
        raise LookupError(customer.hex, born)

    made = job(harmless=True, owner="billing")(greet)
    sync(job_types())
    made.enqueue(tenant=tenants[0], key="1", customer=ID, born=[date(1987, 3, 1)])
    run_one(made.definition)
    (message,) = (text for text in caplog.messages if "LookupError" in text)
    assert "LookupError: ('[masked]', [datetime.date([masked])])" in message


def test_a_partial_has_the_annotations_of_its_function(tenants):
    def take(got, work, value: "InvoiceId"):  # noqa: UP037 - users quote too
        got.append(value)

    got = []
    made = job(harmless=True, owner="billing", name="shop.take")(partial(take, got))
    sync(job_types())
    made.enqueue(tenant=tenants[0], key="1", value=ID)
    run_one(made.definition)
    assert got == [ID]
