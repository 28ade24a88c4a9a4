"""Operations and tenants are erased from the command line as on the pages."""

import io
import re
from pathlib import Path
from typing import Any

import pytest
from django.core.management import call_command
from django.core.management.base import CommandError
from django.db import connections

from fencewatch.dashboard.people import tokens
from fencewatch.workitems.db.tenancy import label_tenant
from fencewatch.workitems.identifiers import show
from fencewatch.workitems.states import State
from tests.factories.administrators import tenant_digest
from tests.factories.items import add_job_type, enqueue, make_item
from tests.factories.people import add_person


@pytest.fixture
def people(tenants: tuple[str, str]) -> dict[str, str]:
    """A token for each of two auditors."""
    add_job_type()
    return {
        name: tokens.make(user=add_person(name, tenants[0], role="auditor"), label="test", days=1)
        for name in ("udo", "ute")
    }


def run(token: str, *arguments: str) -> str:
    out = io.StringIO()
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("FENCEWATCH_TOKEN", token)
        call_command("erase", *arguments, stdout=out)
    connections["default"].close()
    return out.getvalue()


def test_a_list_of_ids_is_counted_and_then_erased(
    people: dict[str, str], tenants: tuple[str, str], tmp_path: Path
) -> None:
    make_item(State.SUCCEEDED, tenants[0], "grace-1")
    ids = tmp_path / "ids.txt"
    ids.write_text("\ufeffgrace-1\nnobody\n")  # as some editors save it
    shown = run(people["udo"], "preview", "North", "--ids", str(ids))
    assert "the operations with 2 given ids" in shown
    assert re.search(r"^Tenant +tn_\S+ North$", shown, re.MULTILINE)
    assert "Found\n           1  operation\n" in shown
    (erasure,) = re.findall(r"erase start (\S+)", shown)
    assert "State         under way" in run(people["udo"], "start", erasure, "--reason", "request 17")
    assert "grace-1" not in run(people["ute"], "record", erasure)


def test_a_label_that_is_another_tenants_id_is_refused(tenants: tuple[str, str], superuser: Any) -> None:
    north, south = tenants
    label_tenant(tenant_id=north, label=south)  # as if the tenant with that id had appeared later
    token = tokens.make(user=add_person("ada", None, role="auditor"), label="test", days=1)
    digest = show(bytes(tenant_digest(north) or b""), prefix="tn")
    for name in (south, f"“{south}” "):
        with pytest.raises(CommandError, match=f"the label of {digest}, and the id of another tenant"):
            run(token, "preview", name, "--everything")
    assert superuser.execute("SELECT count(*) FROM erasure").fetchone() == (0,)
    for name in (digest, f"{south} ({digest})"):
        assert re.search(f"^Tenant +{digest}", run(token, "preview", name, "--everything"), re.MULTILINE)


def test_ids_that_nobody_has_lead_to_no_next_step(people: dict[str, str], tmp_path: Path) -> None:
    ids = tmp_path / "ids.txt"
    ids.write_text("nobody\n")
    shown = run(people["udo"], "preview", "North", "--ids", str(ids))
    assert "there is nothing to erase" in shown
    assert "erase start" not in shown


def test_a_tenant_takes_two_persons(people: dict[str, str], superuser: Any) -> None:
    (erasure,) = re.findall(r"erase start (\S+)", run(people["udo"], "preview", "North", "--everything"))
    assert "waits for a second approver" in run(people["udo"], "start", erasure, "--reason", "the contract ended")
    with pytest.raises(CommandError, match="You requested this yourself"):
        run(people["udo"], "agree", erasure, "--reason", "checked")
    assert superuser.execute("SELECT count(*) FROM audit_entry WHERE outcome = 'refused'").fetchone() == (1,)
    assert "Agreed by     ute" in run(people["ute"], "agree", erasure, "--reason", "checked")
    assert "cancelled; nothing was erased" in run(people["udo"], "cancel", erasure)
    with pytest.raises(CommandError, match="came first"):
        run(people["ute"], "cancel", erasure)


@pytest.mark.parametrize(
    ("tenant", "content", "fault"),
    [
        ("Nowhere", "a", "there is no such tenant. Give its label or its digest, not its id"),
        ("North", " \n", "the file has no id"),
        ("North", "a\0b", "Line 1: operation_id holds a NUL"),
    ],
)
def test_wrong_input_is_named(people: dict[str, str], tmp_path: Path, tenant: str, content: str, fault: str) -> None:
    ids = tmp_path / "ids.txt"
    ids.write_text(content)
    with pytest.raises(CommandError, match=fault):
        run(people["udo"], "preview", tenant, "--ids", str(ids))


def test_a_file_that_is_missing_is_not_called_wrong_text(people: dict[str, str], tmp_path: Path) -> None:
    with pytest.raises(CommandError, match="No such file"):
        run(people["udo"], "preview", "North", "--ids", str(tmp_path / "none.txt"))


@pytest.mark.parametrize(
    "content",
    ["loan-31\r\nloan-32\r\nloan-33\r\n".encode("utf-16"), b'"loan-31"\r\n"loan-32"\r\n"loan-33"\r\n'],
    ids=["UTF-16", "quoted"],
)
def test_a_list_from_a_shell_or_a_spreadsheet_is_read_from_a_file_and_from_standard_input(
    people: dict[str, str], tenants: tuple[str, str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch, content: bytes
) -> None:
    for number in (31, 32, 33):
        enqueue(tenants[0], f"loan-{number}")
    (tmp_path / "ids").write_bytes(content)
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(content)))
    for source in (str(tmp_path / "ids"), "-"):
        shown = run(people["udo"], "preview", "\u200eNorth\u00a0", "--ids", source)
        assert "Found\n           3  operations\n" in shown
        assert "not found" not in shown


def test_only_the_preview_names_the_ids_that_were_not_found(
    people: dict[str, str], tenants: tuple[str, str], tmp_path: Path, superuser: Any
) -> None:
    enqueue(tenants[0], "loan-31")
    (tmp_path / "ids").write_text("operation_id;\nloan-31;\nnobody\x1b[2J\n")
    shown = run(people["udo"], "preview", "North", "--ids", str(tmp_path / "ids"))
    assert "the operations with 2 given ids" in shown
    assert "  Line 1: operation_id; is taken for a heading" in shown
    assert "  Line 3: nobody<U+001B>[2J was not found.\n" in shown
    (erasure,) = re.findall(r"erase start (\S+)", shown)
    assert "nobody" not in run(people["udo"], "start", f"\u200b{erasure}", "--reason", "request 17")
    kept = superuser.execute("SELECT e::text FROM erasure e UNION ALL SELECT a::text FROM audit_entry a").fetchall()
    assert "nobody" not in str(kept)


def test_a_list_that_was_not_understood_is_not_called_empty(people: dict[str, str], tmp_path: Path) -> None:
    (tmp_path / "ids").write_text("loan-31,Grace\n")
    with pytest.raises(CommandError, match=r"no operation was found\. Line 1: It has several fields"):
        run(people["udo"], "preview", "North", "--ids", str(tmp_path / "ids"))


def test_an_id_that_is_a_hash_and_is_not_found_is_no_error(people: dict[str, str], tmp_path: Path) -> None:
    (tmp_path / "ids").write_text("5e" * 32)
    shown = run(people["udo"], "preview", "North", "--ids", str(tmp_path / "ids"))
    assert "It looks like a digest" in shown
    assert "there is nothing to erase" in shown


def test_a_file_without_an_end_is_refused(people: dict[str, str]) -> None:
    with pytest.raises(CommandError, match="the file of ids is larger than 5 MiB"):
        run(people["udo"], "preview", "North", "--ids", "/dev/zero")
