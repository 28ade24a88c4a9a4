"""The public surface loses nothing. `make manifest` writes what it gains into the snapshot."""

import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from tests.docs.pages import ROOT
from tests.docs.surface import outputs, sql
from tests.docs.surface.comparison import SNAPSHOT, check
from tests.fixtures.brokers import Valkey
from tests.fixtures.cluster import Database


@pytest.mark.programs
@pytest.mark.usefixtures("own_job_types")
def test_all_that_the_documents_call_public_is_still_there(
    database: Database, tenants: tuple[str, str], foreign: Any, valkey: Valkey, tmp_path: Path
) -> None:
    command = [sys.executable, "-m", "tests.docs.surface"]
    printed = subprocess.run(command, cwd=ROOT, env=database.environment, capture_output=True, text=True, check=False)
    assert printed.returncode == 0, printed.stderr
    lines = {*printed.stdout.splitlines(), *sql.lines(foreign), *outputs.lines(tenants[0], valkey, tmp_path)}
    check(SNAPSHOT, lines, write=bool(os.environ.get("FENCEWATCH_TEST_WRITE_MANIFEST")))

    with_json = {line.removeprefix("command ").removesuffix(": --json") for line in lines if line.endswith(": --json")}
    seen = {line.removeprefix("json ").partition(": ")[0] for line in lines if line.startswith("json ")}
    assert with_json
    assert with_json - seen == set(), "run these commands in tests/docs/surface/outputs.py"
