"""`fencewatch work find` and `export-ids`, and the digests and fences that `work` prints and takes."""

import io
import json
import re
from pathlib import Path
from typing import Any

import pytest
from django.core.management import CommandError, call_command

from fencewatch.dashboard.people import tokens
from fencewatch.workitems.identifiers import show
from fencewatch.workitems.protocol import Claim
from tests.factories.items import parked
from tests.factories.people import add_person


@pytest.fixture
def claim(tenants: tuple[str, str], monkeypatch: pytest.MonkeyPatch) -> Claim:
    monkeypatch.setenv("FENCEWATCH_TOKEN", tokens.make(user=add_person("ada", tenants[0]), label="test", days=1))
    return parked(tenants[0])


def work(*arguments: Any) -> str:
    call_command("work", *map(str, arguments), stdout=(said := io.StringIO()))
    return said.getvalue()


def test_an_exported_key_finds_its_item(claim: Claim, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = tmp_path / "ids.json"
    assert work("export-ids", path, "--state", "unknown", "--reason", "a ticket") == "Exported 1 item.\n"
    (row,) = json.loads(path.read_text())["items"]
    assert (row["idempotency_key"], path.stat().st_mode & 0o777) == (claim.idempotency_key, 0o600)
    for pasted in (row["idempotency_key"], f"{row['item']}.", f"<https://example.com/work/{row['digest']}/>"):
        monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(f"{pasted}\n".encode())))
        assert work("find").startswith(f"{row['digest']}  {row['item']}")
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(b"no such key")))
    with pytest.raises(SystemExit, match="6"):
        work("find")


def test_a_refused_export_leaves_no_file_and_replaces_none(claim: Claim, tmp_path: Path) -> None:
    (kept := tmp_path / "kept.csv").write_text("mine")
    for name, reason, why in (("kept.csv", "x", "exists"), ("a.txt", "x", "must end in"), ("a.csv", " ", "a reason")):
        with pytest.raises(CommandError, match=why):
            work("export-ids", tmp_path / name, "--reason", reason)
    assert (list(tmp_path.iterdir()), kept.read_text()) == ([kept], "mine")


def test_the_fence_that_is_printed_can_be_given_back(claim: Claim) -> None:
    link = f"https://example.com/work/{claim.op_digest.hex()}/"
    shown = work("show", link)
    assert show(claim.op_digest) in shown
    (fence,) = re.findall(r"fence (\d+:\d+)", shown)
    assert work("reconcile", link, "--fence", fence, "--reason", "why").startswith("Applied.")
