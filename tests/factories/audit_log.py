"""Entries of the audit log, and changes that a superuser makes to them without the guards."""

import subprocess
import sys
from contextlib import redirect_stdout
from io import StringIO
from pathlib import Path
from typing import Any
from unittest.mock import patch

from django.core.management import call_command
from django.db import connections

from fencewatch.workitems.audit import check_audit
from fencewatch.workitems.db.tenancy import give_right, take_right
from fencewatch.workitems.features.audit import seals, tasks
from tests.fixtures.processes import ROOT

TABLES = ("audit_entry", "audit_text", "audit_seal", "audit_leaf")


def add_entries(count: int = 1) -> None:
    """Write `count` entries, by giving a right and taking it again."""
    for number in range(count):
        change = take_right if number % 2 else give_right
        change(role="viewer", verb="test_verb", reason=f"because of {number}")


def write_entries(count: int = 1) -> None:
    """Write `count` entries of the verb `test`."""
    with connections["owner"].cursor() as cursor:
        cursor.execute(
            "SELECT fencewatch.enter('test', 'applied', why => 'x' || n) FROM generate_series(1, %s) n", [count]
        )


def seal_and_publish() -> None:
    """One round of the keeper."""
    seals.seal()
    tasks.publish()


def notes_in(folder: Path) -> dict[int, str]:
    """The published notes, by the number of their seal."""
    return {int(path.stem.removeprefix("seal-")): path.read_text() for path in folder.rglob("seal-*.note")}


def run_checker(file: Path, *options: str) -> tuple[int, str]:
    """Run check_audit.py without anything else of this project. Returns its exit code and its output."""
    command = [sys.executable, "-I", str(ROOT / "workitems/audit/check_audit.py"), str(file), *options]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.stderr == ""
    return done.returncode, done.stdout.strip()


def verdict_of(file: Path, *options: str) -> tuple[int, str]:
    """Run the `main` of check_audit.py in this process. Returns its exit code and its output."""
    with patch.object(sys, "argv", ["check_audit.py", str(file), *options]), redirect_stdout(StringIO()) as output:
        return check_audit.main(), output.getvalue()


def run_command(*arguments: str) -> str:
    """Run `fencewatch audit` with these arguments. Returns its output."""
    output = StringIO()
    call_command("audit", *arguments, stdout=output, stderr=output)
    return output.getvalue()


def as_superuser_without_guards(superuser: Any, *statements: str) -> None:
    """Run the statements while the guards are off."""
    tables = (*TABLES, "audit_unsealed")
    superuser.execute(
        "; ".join(
            [
                *(f"ALTER TABLE {table} DISABLE TRIGGER ALL" for table in tables),
                *statements,
                *(f"ALTER TABLE {table} ENABLE TRIGGER ALL" for table in tables),
                *(f"ALTER TABLE {table} ENABLE ALWAYS TRIGGER append_only" for table in TABLES),
                *(f"ALTER TABLE {table} ENABLE ALWAYS TRIGGER never_truncated" for table in tables),
                "ALTER TABLE audit_entry ENABLE ALWAYS TRIGGER await_seal",
            ]
        )
    )


def cut_off_tail(superuser: Any) -> None:
    """Delete the third seal and every entry after the fourth."""
    as_superuser_without_guards(
        superuser,
        "DELETE FROM audit_leaf WHERE seal_id = 3",
        "DELETE FROM audit_seal WHERE seal_id = 3",
        "DELETE FROM audit_text WHERE entry_id > 4",
        "DELETE FROM audit_entry WHERE entry_id > 4",
    )
