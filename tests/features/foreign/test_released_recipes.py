"""The lookups that the manual of format 5 printed keep their true verdicts, if a success is left for their trial."""

import subprocess

import pytest

from tests.factories.guide_reader import blocks
from tests.factories.lookups import DAY, DOUBT, NO, YES, Provider, Table, row
from tests.fixtures.processes import ROOT

pytestmark = pytest.mark.programs

FORMAT_5 = "035e50c7"
SUCCESSES = {"an older": [row("op-0", age=DAY)], "a later": [row("op-0", age=1)], "none": []}
VERDICTS = {"an older": [YES, NO, NO], "a later": [YES, DOUBT, DOUBT], "none": [DOUBT] * 3}  # paid, failed, absent


@pytest.fixture
def recipe(read, monkeypatch, system):
    def recipe(page, number):
        text = subprocess.check_output(["git", "show", f"{FORMAT_5}:docs/{page}"], cwd=ROOT, text=True)
        printed = [block for block in blocks(text, "toml") if ".reconcile]" in block][number]
        for name, value in {"PAY_TOKEN": "t", "STRIPE_KEY": "k"}.items():
            monkeypatch.setenv(name, value)
        return read(printed.replace("https://api.stripe.com", "${SYSTEM}").replace("https://pay.example", "${SYSTEM}"))[
            0
        ]

    return recipe


def verdicts(job, successes, *operations):
    return [job.look_up.ask(row(one, attempts=3), Table(successes)).verdict for one in operations]


@pytest.mark.parametrize("when", SUCCESSES)
def test_the_list_of_stripes_refunds(recipe, system, when):
    provider, job = Provider(system), recipe("start/attach.md", 0)
    for operation, status in (("op-0", "succeeded"), ("paid", "succeeded"), ("failed", "failed")):
        provider.refund(operation, status=status)
    assert (verdicts(job, SUCCESSES[when], "paid", "failed", "absent"), job.notes) == (VERDICTS[when], [])


@pytest.mark.parametrize("when", SUCCESSES)
def test_a_refund_by_its_address(recipe, shop, system, when):
    def answer(path, _):
        status = {"op-0": "paid", "paid": "paid", "failed": "failed"}.get(path.rpartition("/")[2])
        return (200, {"id": "re_1", "status": status}) if status else (404, {"error": "no such refund"})

    system.answer_to, job = answer, recipe("migrate/job-types-file.md", 0)
    assert (verdicts(job, SUCCESSES[when], "paid", "failed", "absent"), job.notes) == (VERDICTS[when], [])


@pytest.mark.parametrize("when", SUCCESSES)
def test_a_booking_by_a_query(recipe, shop, when):
    shop.execute("CREATE TABLE booking (tenant, id, stage) AS SELECT 'north', unnest('{op-0,paid}'::text[]), 'booked'")
    assert verdicts(recipe("migrate/job-types-file.md", 1), SUCCESSES[when], "paid", "absent") == VERDICTS[when][:2]
