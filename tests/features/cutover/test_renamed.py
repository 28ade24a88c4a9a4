"""A renamed job stays on its side of the cut-over."""

from typing import Any

import pytest

from fencewatch.workitems.features.cutover.cut_over import switch_by_command
from fencewatch.workitems.jobs.registration import job_type_table
from tests.factories.deploys import release
from tests.features.cutover import shop

OLD, NEW = "billing.pay_back", "billing.refund"
pytestmark = pytest.mark.usefixtures("database")


def refund(work: Any, invoice_id: int) -> None:
    pass


def targets(superuser: Any) -> dict[str, str]:
    return dict(superuser.execute("SELECT name, target FROM job_type WHERE name LIKE 'billing.%'").fetchall())


def test_a_cut_over_job_stays_cut_over_and_switches_back_under_all_names(superuser: Any) -> None:
    job_type_table.sync(release(refund, OLD, instead_of=shop.refund))
    switch_by_command(OLD, to_old=False, anyway=True, reason="test")

    job_type_table.sync(release(refund, NEW, former_names=[OLD], instead_of=shop.refund))
    assert targets(superuser) == {OLD: "D", NEW: "D"}

    assert switch_by_command(NEW, to_old=True, anyway=True, reason="test") is None
    assert targets(superuser) == {OLD: "F", NEW: "F"}


def test_a_rename_is_no_way_round_the_cut_over(superuser: Any) -> None:
    job_type_table.sync(release(refund, OLD, instead_of=shop.refund))

    assert job_type_table.sync(release(refund, NEW, former_names=[OLD])).refused == [OLD, NEW]
    job_type_table.sync(release(refund, NEW, former_names=[OLD], instead_of=shop.refund))

    assert targets(superuser) == {OLD: "F", NEW: "F"}
