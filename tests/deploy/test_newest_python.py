"""Parts of the suite on the newest Python."""

import pytest

from tests.deploy.sources import TOOLS, run_tests
from tests.fixtures.newest_python import environment_with
from tests.fixtures.processes import ROOT

pytestmark = [pytest.mark.long, pytest.mark.programs]


@pytest.mark.parametrize("part", ["tests/jobs/analysis", "tests/worker"])
def test_the_code_that_reads_and_runs_users_functions_works_on_the_newest_python(tmp_path, part):
    """It depends on the interpreter's bytecode, annotations, threads and signals."""
    extras = ("--requirement", ROOT / "pyproject.toml", "--extra", "demo", "--extra", "traces")
    programs = environment_with(tmp_path, *extras, *TOOLS, "sentry-sdk", "stripe")
    (site,) = tmp_path.glob("venv/lib/*/site-packages")
    (site / "fencewatch.pth").write_text(f"{ROOT}/deploy/package\n")
    run_tests(programs / "python", (part,))
