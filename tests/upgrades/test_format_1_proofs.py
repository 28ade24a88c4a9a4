"""Today's checker takes the proofs and exports of format 1. Its own code wrote the samples, by format_1_fill.py."""

import hashlib
import json
import sys
import zipfile
from collections.abc import Callable
from pathlib import Path

import pytest

from fencewatch.workitems.audit import check_audit

SAMPLES = Path(__file__).with_name("format_1_samples")
CHANGES = {
    "another value": ('"said_by": "', '"said_by": "not '),
    "another reason": ("policy", "whim"),
    "a name that no format has": ('"said_by"', '"approved_by"'),
}


@pytest.fixture
def check(monkeypatch: pytest.MonkeyPatch) -> Callable[[Path], int]:
    def run(file: Path) -> int:
        monkeypatch.setattr(sys, "argv", ["check_audit.py", str(file), "--keys", str(SAMPLES / "trusted.txt")])
        return check_audit.main()

    return run


def proof_with(folder: Path, old: str, new: str) -> Path:
    text = (SAMPLES / "proof.json").read_text()
    assert old in text
    (folder / "proof.json").write_text(text.replace(old, new))
    return folder / "proof.json"


def export_with(folder: Path, old: str, new: str) -> Path:
    """The export with other entries, and a manifest that fits them."""
    with zipfile.ZipFile(SAMPLES / "export.zip") as archive:
        files = {name: archive.read(name).decode() for name in archive.namelist()}
    assert old in files["entries.jsonl"]
    files["entries.jsonl"] = files["entries.jsonl"].replace(old, new)
    manifest = json.loads(files["manifest.json"])
    manifest["files"]["entries.jsonl"]["sha256"] = hashlib.sha256(files["entries.jsonl"].encode()).hexdigest()
    with zipfile.ZipFile(folder / "export.zip", "w") as archive:
        for name, text in (files | {"manifest.json": json.dumps(manifest)}).items():
            archive.writestr(name, text)
    return folder / "export.zip"


@pytest.mark.parametrize("name", ["proof.json", "export.zip"])
def test_they_verify(check: Callable[[Path], int], name: str) -> None:
    assert check(SAMPLES / name) == 0


@pytest.mark.parametrize("document", [proof_with, export_with])
def test_they_verify_with_the_name_of_format_2_too(
    check: Callable[[Path], int], document: Callable[..., Path], tmp_path: Path
) -> None:
    assert check(document(tmp_path, '"said_by"', '"os_user"')) == 0


@pytest.mark.parametrize("change", CHANGES)
@pytest.mark.parametrize("document", [proof_with, export_with])
def test_altered_ones_do_not(
    check: Callable[[Path], int], document: Callable[..., Path], change: str, tmp_path: Path
) -> None:
    assert check(document(tmp_path, *CHANGES[change])) == 1
