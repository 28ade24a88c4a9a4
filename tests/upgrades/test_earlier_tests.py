"""A project's test suite that passes with the release before the stand-in queue still passes, unchanged."""

import shutil

import pytest

from tests.fixtures.host import Host
from tests.fixtures.processes import ROOT
from tests.upgrades.releases import SCHEMAS, code_of

JOBS = """
    @job(harmless=True, owner="billing")
    def note(work, text): ...
"""
RUN = """
import sys; sys.path.insert(0, %r)
import fencewatch; print(fencewatch.__file__)
from django.core.management import execute_from_command_line
execute_from_command_line(["manage.py", "test", "billing.earlier", "--settings", "shop.settings"])
"""


@pytest.mark.long
def test_a_suite_that_relies_on_the_real_schema(host: Host) -> None:
    host.write_jobs(JOBS)
    shutil.copy(ROOT / "tests/features/testing/shop/earlier.py", host.folder / "billing")
    host.sql("GRANT pg_read_all_data TO shop; ALTER ROLE shop BYPASSRLS")  # to read the table of items
    package = str(code_of(SCHEMAS[6]) / "deploy/package")
    before = host.run("-c", RUN % package, PYTHONPATH=package)
    assert package in before
    assert "Ran 8 tests" in before
    assert "Ran 8 tests" in host.manage("test", "billing.earlier")
